import type { Job } from '../../protocol/run-file/run-file.ts';
import type { Rule } from './rule.ts';

/** Settings that conflict with example-level differential privacy (`inner.differentialPrivacy`). */
export function examplePrivacyRules({ inner, outer, model, data }: Job): readonly Rule[] {
  if (inner.differentialPrivacy === undefined) return [];
  return [
    {
      broken: model.architecture === 'external',
      what: 'inner.differentialPrivacy clips the gradient of each example, but with model.architecture external the islands run their own training loops.',
      remedy: "Remove it and use Opacus in your loop, or train one of Heliotrope's built-in models.",
    },
    {
      broken: outer.secureAggregation !== undefined && inner.differentialPrivacy.noise !== undefined,
      what: "With inner.differentialPrivacy.noise a site may spend its ε before the run ends. It then stops training and no longer hides the other sites' updates in the secure sum.",
      remedy: 'Remove noise, so that each site calibrates it to last for the whole run.',
    },
    {
      broken: 'packing' in data && data.packing,
      what: 'inner.differentialPrivacy protects examples, but data.packing concatenates documents, so a row is not one example.',
      remedy: 'Set data.packing to false. Each document is then one example, truncated to the context.',
    },
    {
      broken: inner.precision !== 'float32',
      what: `inner.differentialPrivacy needs accurate gradient norms, and inner.precision ${inner.precision} is too coarse for that.`,
      remedy: 'Remove inner.precision.',
    },
  ];
}

/** Notice at the start of a run. Each island reports its own noise level, which depends on its number of examples. */
export function examplePrivacyNotices({ inner }: Job): readonly string[] {
  if (inner.differentialPrivacy === undefined) return [];
  const { epsilon, delta } = inner.differentialPrivacy;
  return [
    `example-level differential privacy: at most ε ${epsilon} at δ ${delta}; an island that reaches this budget stops training. Islands with fewer examples add more noise`,
  ];
}
