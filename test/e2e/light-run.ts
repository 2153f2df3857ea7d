import { tinyRun } from './command.ts';

/**
 * Like {@link tinyRun}, for tests that take many steps and do not assert how well the model learns. A step has a quarter
 * of the tokens, and no periodic checkpoint starts a process to sample text.
 */
export const lightRun = (folder: string, name: string, more: Readonly<Record<string, unknown>> = {}): string =>
  tinyRun(folder, name, {
    context: 16,
    evaluation: { tokens: 256 },
    checkpoints: { everyMerges: 1_000 },
    sample: { tokens: 4 },
    ...more,
  });
