/**
 * How sites train a pretrained classifier. A local Adam normalizes each site's gradient, so a class that most sites lack
 * is outvoted, and nothing is learned. With plain SGD, the mean update is the gradient of the pooled data, and the host's
 * Adam trains as one machine would (FedAdam; docs/results/classifiers.md).
 */

import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import type { RunFile } from '../../../exchange/protocol/run-file/run-file.ts';
import { isResolved } from '../../../exchange/protocol/run-file/run-file.ts';
import { because, type Choices } from './choice.ts';
import { classifierRate, trainsClassifier } from './classifier-defaults.ts';
import { ownSetting } from './round-features.ts';

/** Each merge is one step of Adam. */
const MIN_MERGES = 150;
const MAX_INNER_STEPS = 10;
const MERGES_PER_VALIDATION = 15;
/** Small enough that a site barely moves within a round. The host's Adam removes the scale. */
const SITE_RATE = 0.02;

/** The first key with which the run file chooses another way to train. */
function ownRuleOf(file: RunFile): string | undefined {
  const { inner, outer } = file;
  if (outer.strategy !== 'auto') return `outer.strategy ${outer.strategy}`;
  if (inner.optimizer !== undefined) return `inner.optimizer ${inner.optimizer}`;
  if (inner.rate !== undefined) return `inner.learningRate ${inner.rate}`;
  return ownSetting(file, {}, ['optimizer', 'differentialPrivacy']);
}

/** @param file with its length */
export function classifierFederationDefaults(file: RunFile): Choices {
  if (!trainsClassifier(file) || file.data?.private !== true || isResolved(file)) return [];
  const own = ownRuleOf(file);
  if (own !== undefined) {
    const remedy = file.inner.rate === undefined ? '' : " To change FedAdam's rate, set outer.learningRate instead.";
    const notice = `${own} turns off the default FedAdam. If the sites have different classes, the model may learn little.${remedy}`;
    return [because(notice, 'outer', {}, notice)];
  }
  const { steps } = file.stop;
  const innerSteps = isEndless(steps)
    ? MAX_INNER_STEPS
    : Math.min(MAX_INNER_STEPS, Math.floor(steps / MIN_MERGES) || 1);
  const reason = 'FedAdam on plain gradients learns from sites with different classes';
  const isPlain = file.outer.secureAggregation === undefined;
  return [
    because(reason, 'inner', { optimizer: 'sgd', rate: SITE_RATE, sgdMomentum: 0, weightDecay: 0 }),
    file.inner.differentialPrivacy === undefined && because(reason, 'inner', { clipNorm: 100 }),
    because(reason, 'outer', { strategy: 'fedadam', rate: classifierRate('adamw', file), adaptivity: 1e-7 }),
    because('short rounds, as each merge is one step of Adam', 'outer', { innerSteps }),
    because('8 bits need a quarter of the bytes', 'outer', { downCodec: 'int8', ...(isPlain && { upCodec: 'int8' }) }),
    ...['evaluation', 'checkpoints'].map((section) =>
      because('rounds are short', section, {
        everyMerges: Math.ceil(MERGES_PER_VALIDATION / Math.sqrt(file.outer.innerSteps ?? innerSteps)),
      }),
    ),
  ];
}
