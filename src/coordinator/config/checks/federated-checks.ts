import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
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
