/** The numbers of sites with which secure aggregation and client sampling work. They also decide a default. */

import { MAX_WEIGHT_RATIO } from '../../exchange/outer/example-weights.ts';
import { selectedPerRound, targetUpdates } from '../../exchange/outer/sampling.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { MAX_COMPLETE_SITES, MAX_SUM_SITES } from '../../exchange/protocol/secure-sum.ts';
import type { Rule } from '../../util/setting-error.ts';

const weightRatio = (siteWeights: Job['outer']['siteWeights'] = {}): number => {
  const weights = [1, ...Object.values(siteWeights)];
  return Math.max(...weights) / Math.min(...weights);
};

/** The numbers of islands and the weights with which a masked sum hides each update. */
export function secureRules(job: Job): readonly Rule[] {
  const { outer, islands } = job;
  const { secureAggregation, sampling, siteWeights } = outer;
  const kind = runKindOf(job);
  if (secureAggregation === undefined) return [];
  const { minSites, committee } = secureAggregation;
  const maxSites = committee === 'all' ? MAX_COMPLETE_SITES : MAX_SUM_SITES;
  return [
    {
      broken: islands < minSites || (sampling === undefined && islands > maxSites),
      keys: ['outer.secureAggregation'],
      what: `outer.secureAggregation${committee === 'all' ? ' with committee all' : ''} needs ${minSites} to ${maxSites} islands, but there are ${islands}.`,
      remedy:
        islands < minSites
          ? `Invite more sites, and set islands to at least ${minSites}.`
          : islands <= MAX_SUM_SITES
            ? 'Remove outer.secureAggregation.committee. A subset of the islands then holds the shares, and all islands check what is revealed.'
            : 'Select a subset for each round with outer.sampling.',
    },
    {
      broken: weightRatio(siteWeights) > MAX_WEIGHT_RATIO && sampling?.by !== 'weight',
      keys: ['outer.siteWeights', 'outer.secureAggregation'],
      what: `outer.siteWeights differ by a factor of up to ${Number(weightRatio(siteWeights).toPrecision(3))}, so outer.secureAggregation cannot hide a heavy site among light ones.`,
      remedy: `Choose weights within a factor of ${MAX_WEIGHT_RATIO}. Sites that are not listed have weight 1.`,
    },
    {
      broken: kind.name === 'external' && kind.tokensPerStep === undefined,
      keys: ['outer.secureAggregation', 'model.tokensPerStep'],
      what: "outer.secureAggregation needs an upper bound on an island's weight, but model.tokensPerStep is missing.",
      remedy: 'Set it to the maximum number of tokens or examples per step.',
    },
  ];
}

export function samplingLimits({ outer, islands }: Job): readonly Rule[] {
  const { sampling, siteWeights, secureAggregation } = outer;
  if (sampling === undefined) return [];
  const setting = `outer.sampling.${sampling.sites === undefined ? `fraction ${sampling.share}` : `sites ${sampling.sites}`}`;
  const wanted = targetUpdates(sampling, islands);
  const picked = selectedPerRound(sampling, islands);
  const maxSites = secureAggregation?.committee === 'all' ? MAX_COMPLETE_SITES : MAX_SUM_SITES;
  return [
    {
      broken: (sampling.sites ?? 0) > islands,
      keys: ['outer.sampling'],
      what: `${setting} is more than the ${islands} islands of the run.`,
      remedy: `Choose at most ${islands}, or remove outer.sampling so that all islands train every round.`,
    },
    {
      broken: sampling.by === 'weight' && siteWeights === undefined,
      keys: ['outer.sampling.by', 'outer.siteWeights'],
      what: 'outer.sampling.by weight samples islands by outer.siteWeights, which is not set.',
      remedy: 'Add outer.siteWeights, such as { north: 2 }, or remove `by`.',
    },
    {
      broken: secureAggregation !== undefined && wanted < secureAggregation.minSites,
      keys: ['outer.sampling', 'outer.secureAggregation.minSites'],
      what: `${setting} lets ${wanted} islands train per round, but outer.secureAggregation.minSites is ${secureAggregation?.minSites}.`,
      remedy: 'Let more islands train each round, or lower minSites.',
    },
    {
      broken: secureAggregation !== undefined && picked > maxSites,
      keys: ['outer.sampling', 'outer.secureAggregation'],
      what: `${setting} selects ${picked} islands per round, but outer.secureAggregation can sum at most ${maxSites}.`,
      remedy: 'Let fewer islands train each round.',
    },
  ];
}
