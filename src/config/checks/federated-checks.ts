import type { Job } from '../../protocol/run-file/run-file.ts';
import type { Rule } from './rule.ts';

/** Contradictions of a run file that `outer-checks.ts` refuses: what SCAFFOLD and parts of a model that stay on their islands cannot go together with. */

/** Islands see the mean of all gradients in how the model moves from one merge to the next: it has to move along that mean, and nothing else. */
export function scaffoldRules({ outer, inner, model }: Job): readonly Rule[] {
  if (outer.strategy !== 'scaffold') return [];
  const leftOut = (key: string): string => `Leave outer.${key} out, or choose another strategy.`;
  const late = (['overlapSteps', 'exactOverlap', 'localShare', 'carryOver', 'oneStepDelay', 'maxStaleness'] as const)
    .filter((key) => Number(outer[key]) > 0)
    .at(0);
  return [
    {
      broken: model.architecture === 'external',
      what: 'outer.strategy scaffold corrects each inner step, and with model.architecture external those are the affair of its islands.',
      remedy: 'Choose outer.strategy fedavg.',
    },
    {
      broken: inner.optimizer !== 'sgd' || inner.sgdMomentum > 0,
      what: `outer.strategy scaffold learns an island's mean gradient from where its plain steps lead, and inner.optimizer is ${inner.optimizer}${inner.optimizer === 'sgd' ? ` with a momentum of ${inner.sgdMomentum}` : ''}.`,
      remedy: 'Leave inner.optimizer and inner.sgdMomentum out, or choose outer.strategy fedprox, which takes any.',
    },
    {
      broken:
        outer.rate !== 1 ||
        outer.momentum > 0 ||
        !['nesterov', 'delayed-nesterov', 'momentum'].includes(outer.optimizer),
      what: `outer.strategy scaffold needs the plain mean of its islands, and outer.optimizer ${outer.optimizer} with rate ${outer.rate} and momentum ${outer.momentum} makes another step of it.`,
      remedy: 'Leave outer.optimizer, outer.rate and outer.momentum out.',
    },
    {
      broken: outer.averaging !== 'mean',
      what: `outer.strategy scaffold needs the plain mean of its islands, and outer.averaging is ${outer.averaging}.`,
      remedy: leftOut('averaging'),
    },
    {
      broken: outer.upCodec !== 'f32' || outer.downCodec !== 'f32',
      what: `outer.strategy scaffold would take what ${outer.upCodec === 'f32' ? `outer.downCodec ${outer.downCodec}` : `outer.upCodec ${outer.upCodec}`} rounds for a part of the gradient.`,
      remedy: 'Leave outer.upCodec and outer.downCodec out.',
    },
    {
      broken: outer.fragments > 1,
      what: `outer.strategy scaffold is for rounds of the whole model, and outer.fragments is ${outer.fragments}.`,
      remedy: leftOut('fragments'),
    },
    {
      broken: outer.pull === 'due' || outer.stepsBySpeed || late !== undefined,
      what: `outer.strategy scaffold is for islands that take as many steps from the same model, and outer.${outer.pull === 'due' ? 'pull is due' : `${outer.stepsBySpeed ? 'stepsBySpeed' : late} is set`}.`,
      remedy: leftOut(outer.pull === 'due' ? 'pull' : outer.stepsBySpeed ? 'stepsBySpeed' : (late ?? '')),
    },
    {
      broken: outer.proximal > 0,
      what: `outer.strategy scaffold keeps islands from drifting apart, and so does outer.proximal ${outer.proximal}, which it would take for a part of the gradient.`,
      remedy: leftOut('proximal'),
    },
  ];
}

export function personalRules({ model, data, outer }: Job): readonly Rule[] {
  if (model.personal === undefined) return [];
  return [
    {
      broken: !data.private,
      what: `model.personal ${model.personal} fits each site to data of its own, and here all islands have parts of the same data.`,
      remedy: 'Set data.private to true, and let each site join with `--data`; or leave model.personal out.',
    },
    {
      broken: outer.proximal > 0,
      what: `outer.proximal ${outer.proximal} pulls towards the global model, which has no ${model.personal} of its own with model.personal.`,
      remedy: 'Leave one of them out.',
    },
  ];
}
