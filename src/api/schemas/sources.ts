import { z } from 'zod';
import { amount, count, known } from './fields.ts';

/** The usage of one source of a data mixture. Tokens and epochs rest on its size as measured at the start. */
const sourceUsageSchema = z.object({
  name: z.string(),
  tokens: count,
  /** This source's share of the tokens of all sources. */
  share: amount,
  epochs: amount,
});
export type SourceUsage = z.output<typeof sourceUsageSchema>;

export const sourceResultSchema = sourceUsageSchema.extend({
  /** As the islands measured it. */
  validationLoss: z.object({ before: known, after: known }),
  /** The source's fixed weight in the run's validation loss. */
  validationWeight: amount,
});
export type SourceResult = z.output<typeof sourceResultSchema>;
