import { selectedPerRound, targetUpdates } from '../../outer/sampling.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { MAX_COMPLETE_SITES, MAX_SUM_SITES } from '../../protocol/secure-sum.ts';
import type { Rule } from './rule.ts';

/** Settings that conflict with SCAFFOLD or with personal layers. */

/** Islands infer the mean gradient from the change between merges, so the outer step must be the plain mean. */
export function scaffoldRules({ outer, inner, model }: Job): readonly Rule[] {
  if (outer.strategy !== 'scaffold') return [];
  const remove = (key: string): string => `Remove outer.${key}, or choose another strategy.`;
  const late = (['overlapSteps', 'exactOverlap', 'localShare', 'carryOver', 'oneStepDelay', 'maxStaleness'] as const)
    .filter((key) => Number(outer[key]) > 0)
    .at(0);
  return [
    {
      broken: model.architecture === 'external',
      what: 'outer.strategy scaffold corrects each inner step, but with model.architecture external the islands run their own training loops.',
      remedy: 'Choose outer.strategy fedavg.',
    },
    {
      broken: inner.optimizer !== 'sgd' || inner.sgdMomentum > 0,
      what: `outer.strategy scaffold estimates an island's mean gradient from plain SGD steps, but inner.optimizer is ${inner.optimizer}${inner.optimizer === 'sgd' ? ` with a momentum of ${inner.sgdMomentum}` : ''}.`,
      remedy:
        'Remove inner.optimizer and inner.sgdMomentum, or choose outer.strategy fedprox, which works with any optimizer.',
    },
    {
      broken:
        outer.rate !== 1 ||
        outer.momentum > 0 ||
        !['nesterov', 'delayed-nesterov', 'momentum'].includes(outer.optimizer),
      what: `outer.strategy scaffold needs the plain mean of the updates, but outer.optimizer ${outer.optimizer} with rate ${outer.rate} and momentum ${outer.momentum} takes a different step.`,
      remedy: 'Remove outer.optimizer, outer.rate and outer.momentum.',
    },
    {
      broken: outer.averaging !== 'mean',
      what: `outer.strategy scaffold needs the plain mean of the updates, but outer.averaging is ${outer.averaging}.`,
      remedy: remove('averaging'),
    },
    {
      broken: outer.upCodec !== 'f32' || outer.downCodec !== 'f32',
      what: `outer.strategy scaffold would mistake the rounding error of ${outer.upCodec === 'f32' ? `outer.downCodec ${outer.downCodec}` : `outer.upCodec ${outer.upCodec}`} for part of the gradient.`,
      remedy: 'Remove outer.upCodec and outer.downCodec.',
    },
    {
      broken: outer.fragments > 1,
      what: `outer.strategy scaffold needs rounds of the whole model, but outer.fragments is ${outer.fragments}.`,
      remedy: remove('fragments'),
    },
    {
      broken: outer.pull === 'due' || outer.stepsBySpeed || late !== undefined,
      what: `outer.strategy scaffold needs all islands to take the same number of steps from the same model, but outer.${outer.pull === 'due' ? 'pull is due' : `${outer.stepsBySpeed ? 'stepsBySpeed' : late} is set`}.`,
      remedy: remove(outer.pull === 'due' ? 'pull' : outer.stepsBySpeed ? 'stepsBySpeed' : (late ?? '')),
    },
    {
      broken: outer.proximal > 0,
      what: `outer.strategy scaffold already corrects drift, and would mistake the term of outer.proximal ${outer.proximal} for part of the gradient.`,
      remedy: remove('proximal'),
    },
  ];
}

export function personalRules({ model, data, outer }: Job): readonly Rule[] {
  if (model.personal === undefined) return [];
  return [
    {
      broken: !data.private,
      what: `model.personal ${model.personal} adapts to each site's own data, but here all islands train on shards of the same data.`,
      remedy: 'Set data.private to true and have each site join with `--data`, or remove model.personal.',
    },
    {
      broken: outer.proximal > 0,
      what: `outer.proximal ${outer.proximal} pulls toward the global model, but with model.personal there is no global ${model.personal}.`,
      remedy: 'Remove one of them.',
    },
  ];
}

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
