import { z } from 'zod';
import { amount, count, known } from './fields.ts';

/** The share of correct items from 0 to 1, and its standard error, which is null for a single item. */
const estimate = z.object({ value: amount, stderr: known });

/** One metric of a task that the run file names. A score is null if it could not be computed. */
export const taskScoreSchema = z.object({
  task: z.string(),
  /** `acc`, `acc_norm` or `exact_match`, as in lm-eval. A named filter follows after a comma. */
  metric: z.string(),
  items: count,
  fewshot: count,
  /** Whether prompts were formatted with the chat template. */
  chat: z.boolean(),
  before: estimate.nullable(),
  after: estimate.nullable(),
});
export type TaskScore = z.output<typeof taskScoreSchema>;
