import { selectedPerRound, targetUpdates } from '../../outer/sampling.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { MAX_COMPLETE_SITES, MAX_SUM_SITES } from '../../protocol/secure-sum.ts';
import type { Rule } from './rule.ts';

/** The values that SCAFFOLD, personal layers and client sampling need of other settings. */

/** Islands infer the mean gradient from the change between merges, so the outer step must be the plain mean. */
export function scaffoldRequirements({ outer, inner }: Job): readonly Rule[] {
  if (outer.strategy !== 'scaffold') return [];
  return [
    {
      broken: inner.optimizer !== 'sgd' || inner.sgdMomentum > 0,
      keys: ['outer.strategy', 'inner.optimizer'],
      what: `outer.strategy scaffold estimates an island's mean gradient from plain SGD steps, but inner.optimizer is ${inner.optimizer}${inner.optimizer === 'sgd' ? ` with a momentum of ${inner.sgdMomentum}` : ''}.`,
      remedy:
        'Remove inner.optimizer and inner.sgdMomentum, or choose outer.strategy fedprox, which works with any optimizer.',
    },
    {
      broken:
        outer.rate !== 1 ||
        outer.momentum > 0 ||
        !['nesterov', 'delayed-nesterov', 'momentum'].includes(outer.optimizer),
      keys: ['outer.strategy', 'outer.optimizer'],
      what: `outer.strategy scaffold needs the plain mean of the updates, but outer.optimizer ${outer.optimizer} with learningRate ${outer.rate} and momentum ${outer.momentum} takes a different step.`,
      remedy: 'Remove outer.optimizer, outer.learningRate and outer.momentum.',
    },
  ];
}

export function personalRequirements({ model, data }: Job): readonly Rule[] {
  if (model.personal === undefined) return [];
  return [
    {
      broken: !data.private,
      keys: ['model.personal'],
      what: `model.personal ${model.personal} adapts to each site's own data, but here all islands train on shards of the same data.`,
      remedy: 'Set data.private to true and have each site join with `--data`, or remove model.personal.',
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
