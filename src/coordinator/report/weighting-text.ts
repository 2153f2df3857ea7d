import { maxWeightRatioOf } from '../../exchange/outer/example-weights.ts';
import { NON_ROBUST_RULES } from '../../exchange/outer/up-codecs.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';

type Weighted = Pick<Job, 'inner' | 'outer'>;

/** How a run weights its sites in a merge, and why, as a clause. */
export function weightingText({ inner, outer }: Weighted): string {
  const { secureAggregation } = outer;
  if (outer.differentialPrivacy !== undefined)
    return 'sites count equally, because site-level differential privacy gives each the same bound';
  if (outer.weightByExamples) {
    const sent = 'sites count in proportion to their training examples, whose number each sends to the host';
    return secureAggregation === undefined
      ? sent
      : `${sent}; so that the mean hides each update, no site counts more than ${maxWeightRatioOf(secureAggregation)} times another (outer.secureAggregation.maxWeightRatio), and all sites receive the number that gets the full weight`;
  }
  if (['median', 'trimmed-mean', 'krum', 'multi-krum'].includes(outer.averaging))
    return `sites count equally, because outer.averaging ${outer.averaging} uses no weights`;
  if (outer.sampling?.by === 'weight')
    return 'sampled sites count equally, because outer.siteWeights sets how often each is sampled';
  if (outer.siteWeights !== undefined) return 'sites count by outer.siteWeights, whatever the size of their data';
  const equally = 'sites that train equally much count equally, whatever the size of their data';
  if (inner.differentialPrivacy !== undefined)
    return `${equally}, because that size is outside the privacy budget; outer.siteWeights can set agreed weights`;
  return NON_ROBUST_RULES.has(outer.averaging)
    ? `${equally}; outer.weightByExamples changes that`
    : `${equally}, because a site could defeat outer.averaging ${outer.averaging} by overstating it`;
}

/** Tells the host of a federation how its sites are weighted. Other runs give their islands equal shards. */
export function weightingNotices(job: Job): readonly string[] {
  const { name } = runKindOf(job);
  const isFederation = name === 'external' ? /^(fed|scaffold)/.test(job.outer.strategy) : job.data.private;
  return name !== 'analytics' && (isFederation || job.outer.weightByExamples || job.outer.siteWeights !== undefined)
    ? [`In each merge, ${weightingText(job)}.`]
    : [];
}

/** Warns of names in `outer.siteWeights` that no island has, which may be misspelled. */
export function unusedWeightNotices({ outer }: Weighted, islands: readonly string[]): readonly string[] {
  const unused = Object.keys(outer.siteWeights ?? {}).filter((name) => !islands.includes(name));
  const listed = (names: readonly string[]): string => names.slice(0, 10).join(', ') + (names.length > 10 ? ', …' : '');
  return unused.length === 0
    ? []
    : [
        `outer.siteWeights names ${listed(unused)}, but only these islands have joined so far: ${listed(islands)}. If no other will join, check the spelling: an island that is not named has weight 1.`,
      ];
}
