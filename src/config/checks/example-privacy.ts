import type { Job } from '../../protocol/run-file/run-file.ts';
import type { Rule } from './rule.ts';

/** What contradicts `inner.differentialPrivacy`, the protection of single examples. */
export function examplePrivacyRules({ inner, outer, model, data }: Job): readonly Rule[] {
  if (inner.differentialPrivacy === undefined) return [];
  return [
    {
      broken: model.architecture === 'external',
      what: 'inner.differentialPrivacy clips the gradient of each example, and with model.architecture external the islands have training loops of their own.',
      remedy: 'Leave it out, and use Opacus in the loop; or have Heliotrope train one of its own models.',
    },
    {
      broken: outer.secureAggregation !== undefined && inner.differentialPrivacy.noise !== undefined,
      what: 'With inner.differentialPrivacy.noise a site may have spent its ε before the run ends, and one that trains no more hides no update of the others.',
      remedy: 'Leave noise out: each site then makes as much as lasts for the run.',
    },
    {
      broken: 'packing' in data && data.packing,
      what: 'inner.differentialPrivacy protects examples, and with data.packing documents are laid end to end: no row is one of them.',
      remedy: 'Set data.packing to false: a document is then an example, cut to the context.',
    },
    {
      broken: inner.precision !== 'float32',
      what: `inner.differentialPrivacy has to know how long each gradient is, and inner.precision ${inner.precision} is too coarse for that.`,
      remedy: 'Leave inner.precision out.',
    },
  ];
}

/** Told before the run starts. How much noise an island makes follows from how many examples it has: it says that itself. */
export function examplePrivacyNotices({ inner }: Job): readonly string[] {
  if (inner.differentialPrivacy === undefined) return [];
  const { epsilon, delta } = inner.differentialPrivacy;
  return [
    `differential privacy of each example: ε ${epsilon} at δ ${delta} at most; an island that gets there trains no more on its data. The fewer examples one has, the more noise it makes`,
  ];
}
