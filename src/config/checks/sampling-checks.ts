import { pickedOf, wantedOf } from '../../outer/sampling.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { MAX_COMPLETE_SITES, MAX_SUM_SITES } from '../../protocol/secure-sum.ts';
import type { Rule } from './rule.ts';

/** What cannot go together with rounds that some of the islands train. */
export function samplingRules({ outer, islands }: Job): readonly Rule[] {
  const { sampling, siteWeights, secureAggregation } = outer;
  if (sampling === undefined) return [];
  const asked = `outer.sampling.${sampling.sites === undefined ? `share ${sampling.share}` : `sites ${sampling.sites}`}`;
  const wanted = wantedOf(sampling, islands);
  const picked = pickedOf(sampling, islands);
  const most = secureAggregation?.committee === 'all' ? MAX_COMPLETE_SITES : MAX_SUM_SITES;
  const without = withoutRounds(outer);
  return [
    {
      broken: without !== undefined,
      what: `outer.sampling is for rounds of the whole model, after which others train, and outer.${without} is not.`,
      remedy: 'Choose a strategy with rounds, such as fedavg or diloco.',
    },
    {
      broken: (sampling.sites ?? 0) > islands,
      what: `${asked} is more than the ${islands} islands of the run.`,
      remedy: `Choose at most ${islands}, or leave outer.sampling out: then all train each round.`,
    },
    {
      broken: sampling.by === 'weight' && siteWeights === undefined,
      what: 'outer.sampling.by weight picks islands by outer.siteWeights, and there are none.',
      remedy: 'Add outer.siteWeights, such as { north: 2 }, or leave `by` out.',
    },
    {
      broken: secureAggregation !== undefined && wanted < secureAggregation.minSites,
      what: `${asked} lets ${wanted} islands train a round, and outer.secureAggregation.minSites is ${secureAggregation?.minSites}.`,
      remedy: 'Let more islands train each round, or lower minSites.',
    },
    {
      broken: secureAggregation !== undefined && picked > most,
      what: `${asked} picks ${picked} islands a round, and outer.secureAggregation adds up ${most} at most.`,
      remedy: 'Let fewer islands train each round.',
    },
  ];
}

/** The first setting with which islands are not all at the same round. */
function withoutRounds(outer: Job['outer']): string | undefined {
  const { fragments, pull, quorum, overlapSteps, oneStepDelay, exactOverlap, carryOver, maxStaleness } = outer;
  if (fragments > 1) return `fragments ${fragments}`;
  if (pull === 'due') return 'pull due';
  if (quorum !== 'all') return `quorum ${quorum}`;
  if (overlapSteps > 0) return `overlapSteps ${overlapSteps}`;
  if (maxStaleness > 0) return `maxStaleness ${maxStaleness}`;
  const flags = { oneStepDelay, exactOverlap, carryOver };
  return Object.entries(flags).find(([, isSet]) => isSet)?.[0];
}
