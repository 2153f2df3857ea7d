import { roundsOfOne, wantedOf } from '../outer/sampling.ts';
import { roundsIn } from '../outer/settings.ts';
import { epsilonOf } from '../privacy/differential/accountant.ts';
import { withinError } from '../privacy/differential/clip.ts';
import type { Job } from '../protocol/run-file/run-file.ts';

/** Of the share of updates within the clip. */
const WORST_SEEN = 0.2;

/**
 * What differential privacy promises, and what it costs: told before a run starts, a sentence each.
 *
 * @param trained parameters that are trained
 */
export function privacyNotices({ outer, islands, stop }: Job, trained: number): readonly string[] {
  const { differentialPrivacy, secureAggregation } = outer;
  if (differentialPrivacy === undefined || secureAggregation === undefined) return [];
  const { epsilon, delta, clip, noise } = differentialPrivacy;
  const merges = roundsIn(stop.steps, outer);
  const { sampling } = outer;
  const sums = sampling === undefined ? merges : roundsOfOne(sampling, islands, merges);
  const spent = Math.min(epsilon, epsilonOf(differentialPrivacy, sums));
  // Each island makes its part for a sum of the fewest; the mean has the noise of all, over their number.
  const sites = sampling === undefined ? islands : wantedOf(sampling, islands);
  const times = noise * Math.sqrt(trained / (sites * secureAggregation.minSites));
  return [
    `differential privacy: after ${merges} merges${sums < merges ? `, of which an island is in ${sums} at most,` : ''} ε is ${spent.toFixed(2)} at δ ${delta}, for all data of an island together; the run ends before ε ${epsilon}`,
    ...(differentialPrivacy.adaptiveClip && withinError(noise, sites, secureAggregation.minSites) > WORST_SEEN
      ? [
          `outer.differentialPrivacy.adaptiveClip asks how many updates are within the clip, and with ${sites} sites noise drowns the answer: it takes some 30 a round.`,
        ]
      : []),
    ...(times > 1
      ? [
          `the noise of a merge is about ${times.toPrecision(2)} times as long as an update may be (outer.differentialPrivacy.clip ${clip}): the model may learn little. More islands, fewer trained parameters (model.lora) or fewer merges help.`,
        ]
      : []),
  ];
}
