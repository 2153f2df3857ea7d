import { selectedPerRound, targetUpdates } from '../../outer/sampling.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { MAX_COMPLETE_SITES, MAX_SUM_SITES } from '../../protocol/secure-sum.ts';
import type { Rule } from './rule.ts';

/** Settings that conflict with client sampling (`outer.sampling`). */
export function samplingRules({ outer, islands }: Job): readonly Rule[] {
  const { sampling, siteWeights, secureAggregation } = outer;
  if (sampling === undefined) return [];
  const setting = `outer.sampling.${sampling.sites === undefined ? `share ${sampling.share}` : `sites ${sampling.sites}`}`;
  const wanted = targetUpdates(sampling, islands);
  const picked = selectedPerRound(sampling, islands);
  const maxSites = secureAggregation?.committee === 'all' ? MAX_COMPLETE_SITES : MAX_SUM_SITES;
  const conflict = asynchronousSetting(outer);
  return [
    {
      broken: conflict !== undefined,
      what: `outer.sampling needs synchronous rounds of the whole model, which outer.${conflict} rules out.`,
      remedy: 'Choose a strategy with rounds, such as fedavg or diloco.',
    },
    {
      broken: (sampling.sites ?? 0) > islands,
      what: `${setting} is more than the ${islands} islands of the run.`,
      remedy: `Choose at most ${islands}, or remove outer.sampling so that all islands train every round.`,
    },
    {
      broken: sampling.by === 'weight' && siteWeights === undefined,
      what: 'outer.sampling.by weight samples islands by outer.siteWeights, which is not set.',
      remedy: 'Add outer.siteWeights, such as { north: 2 }, or remove `by`.',
    },
    {
      broken: secureAggregation !== undefined && wanted < secureAggregation.minSites,
      what: `${setting} lets ${wanted} islands train per round, but outer.secureAggregation.minSites is ${secureAggregation?.minSites}.`,
      remedy: 'Let more islands train each round, or lower minSites.',
    },
    {
      broken: secureAggregation !== undefined && picked > maxSites,
      what: `${setting} selects ${picked} islands per round, but outer.secureAggregation can sum at most ${maxSites}.`,
      remedy: 'Let fewer islands train each round.',
    },
  ];
}

/** The first setting that lets islands be in different rounds. */
function asynchronousSetting(outer: Job['outer']): string | undefined {
  const { fragments, pull, quorum, overlapSteps, oneStepDelay, exactOverlap, carryOver, maxStaleness } = outer;
  if (fragments > 1) return `fragments ${fragments}`;
  if (pull === 'due') return 'pull due';
  if (quorum !== 'all') return `quorum ${quorum}`;
  if (overlapSteps > 0) return `overlapSteps ${overlapSteps}`;
  if (maxStaleness > 0) return `maxStaleness ${maxStaleness}`;
  const flags = { oneStepDelay, exactOverlap, carryOver };
  return Object.entries(flags).find(([, isSet]) => isSet)?.[0];
}
