import { DEFAULT_GROUP_SIZE, DEFAULT_MAX_TOKENS } from '../../../exchange/protocol/run-file/rl.ts';
import { isMapping } from './table-defaults.ts';

const MAX_SAMPLE_TOKENS = 256;
const GROUPS_PER_STEP = 4;

/**
 * Adds defaults to an unvalidated run file that has `rl`; others are unchanged. `data-parallel` merges float32
 * parameters after every step, so a run with one learner takes plain GRPO steps.
 */
export function withRlDefaults(file: unknown): unknown {
  if (!isMapping(file) || !isMapping(file.rl)) return file;
  const { groupSize = DEFAULT_GROUP_SIZE, learners = 1, maxTokens = DEFAULT_MAX_TOKENS } = file.rl;
  const under = (key: string, defaults: object): object => {
    const given = file[key] ?? {};
    return isMapping(given) ? { [key]: { ...defaults, ...given } } : {};
  };
  const { base, lora } = isMapping(file.model) ? file.model : { base: file.model, lora: {} };
  const isAdamW = !isMapping(file.inner) || (file.inner.optimizer ?? 'adamw') === 'adamw';
  const rate = base === undefined || !isAdamW ? {} : { rate: lora === undefined ? 1e-6 : 1e-4 };
  return {
    ...(Number.isInteger(groupSize) ? { batch: GROUPS_PER_STEP * (groupSize as number) } : {}),
    ...(Number.isInteger(learners) ? { islands: (learners as number) + 2 } : {}),
    ...file,
    ...under('inner', {
      optimizer: 'adamw',
      ...rate,
      betas: [0.9, 0.999],
      weightDecay: 0,
      schedule: 'constant',
      warmUpSteps: 0,
    }),
    ...under('outer', { strategy: 'data-parallel', tailAverage: 0 }),
    ...under('sample', Number.isInteger(maxTokens) ? { tokens: Math.min(maxTokens as number, MAX_SAMPLE_TOKENS) } : {}),
    ...under('evaluation', { everyMerges: 10 }),
    ...under('checkpoints', { everyMerges: 10 }),
  };
}
