import { codecFor } from '../../exchange/outer/codecs/index.ts';
import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import { maxRoundsPerIsland, targetUpdates } from '../../exchange/outer/sampling.ts';
import { mergedCodec, roundsIn } from '../../exchange/outer/settings.ts';
import { bytesPerRound } from '../../exchange/outer/shared-momentum.ts';
import { epsilonOf } from '../../exchange/privacy/differential/accountant.ts';
import { withinError } from '../../exchange/privacy/differential/adaptive-clip.ts';
import { epsilonText } from '../../exchange/privacy/ledger/totals.ts';
import { bitRate } from '../../exchange/protocol/link-quality.ts';
import { ON_WIRE } from '../../exchange/protocol/link-share.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { count, duration } from '../../util/format.ts';

/** Adaptive clipping estimates the share of unclipped updates. With a larger error, that estimate is useless. */
const MAX_QUANTILE_ERROR = 0.2;

/** The number of sums, up to `planned`, that the budget allows. */
function sumsWithinBudget(privacy: NonNullable<Job['outer']['differentialPrivacy']>, planned: number): number {
  let [low, high] = [0, planned];
  while (low < high) {
    const middle = low + Math.ceil((high - low) / 2);
    if (epsilonOf(privacy, middle) <= privacy.epsilon) low = middle;
    else high = middle - 1;
  }
  return low;
}

/** Startup notices on the guarantee and cost of differential privacy. @param trained trained parameter count */
export function privacyNotices({ outer, islands, stop }: Job, trained: number): readonly string[] {
  const { differentialPrivacy, secureAggregation } = outer;
  if (differentialPrivacy === undefined || secureAggregation === undefined) return [];
  const { epsilon, delta, clip, noise } = differentialPrivacy;
  const { sampling } = outer;
  const planned = roundsIn(stop.steps, outer);
  const merges = sampling === undefined ? sumsWithinBudget(differentialPrivacy, planned) : planned;
  const sums = sampling === undefined ? merges : maxRoundsPerIsland(sampling, islands, merges);
  const spent = Math.min(epsilon, epsilonOf(differentialPrivacy, sums));
  // Each island adds enough noise for a sum of `minSites`. The mean has the noise of all islands, divided by their
  // number.
  const sites = sampling === undefined ? islands : targetUpdates(sampling, islands);
  const times = noise * Math.sqrt(trained / (sites * secureAggregation.minSites));
  return [
    `differential privacy: after ${merges}${merges < planned ? ` of the ${planned} planned` : ''} merges${sums < merges ? `, at most ${sums} per island,` : ''} ε is ${epsilonText(spent)} at δ ${delta}, for each island's whole data set; the run ends before ε ${epsilon}`,
    ...(differentialPrivacy.adaptiveClip && withinError(noise, sites, secureAggregation.minSites) > MAX_QUANTILE_ERROR
      ? [
          `outer.differentialPrivacy.adaptiveClip estimates how many updates are within the clipping norm, but with ${sites} sites the noise drowns that estimate. It needs about 30 sites per round.`,
        ]
      : []),
    ...(times > 1
      ? [
          `the noise of a merge has about ${times.toPrecision(2)} times the maximum norm of an update (outer.differentialPrivacy.clip ${clip}): the model may learn little. Use more islands, fewer trained parameters (model.lora) or fewer merges.`,
        ]
      : []),
  ];
}

/** Reports how long a broadcast takes under the host's upload limit. @param bitsPerS null if there is no limit */
export function linkNotices(
  { outer, islands }: Job,
  fragments: readonly Fragment[],
  bitsPerS: number | null,
): readonly string[] {
  if (bitsPerS === null) return [];
  const codec = mergedCodec(outer);
  const bytes = bytesPerRound(outer, fragments, (fragment) => codecFor(codec, fragment).mostBytes);
  const seconds = (8 * ON_WIRE * bytes * islands) / bitsPerS;
  return [
    `Uploads are limited to ${bitRate(bitsPerS)}: a merged model takes ${duration(seconds)} to reach ${count(islands, 'island')}.`,
  ];
}
