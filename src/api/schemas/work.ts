import { z } from 'zod';
import { amount, count, known, unit } from './fields.ts';

export const MAX_LISTED_ISLANDS = 100;

const merged = {
  steps: count,
  tokens: count,
  /** Null if the host cannot count the data. */
  epochs: known,
};

/** The work that is in a run's model: merged, and not undone by a rollback. Steps are summed over islands. */
export const workSchema = z.object({
  ...merged,
  /** The unit of `tokens`. */
  unit,
  /** Null if the run has no fixed amount of work. */
  plannedSteps: known,
  plannedEpochs: known,
  /** Whether the size of an epoch is extrapolated from a part of the data. */
  isEpochEstimated: z.boolean(),
  /** Whether the run has ended with fewer steps or less of its data than planned, and not by one of its stop rules. */
  isShort: z.boolean(),
  /**
   * Set where a record may have been skipped or repeated: bounds of the share of the data that was trained on.
   * - `fixed-shards`: `max` assumes equal shards, and `min` is 0, because single records are not tracked.
   * - `unassigned-steps`: some islands read their own `--data`, or run an older version.
   * - `loss-spike`: a rollback skipped batches.
   */
  coverage: z
    .object({ cause: z.enum(['fixed-shards', 'unassigned-steps', 'loss-spike']), min: amount, max: amount })
    .nullable(),
  /** Set if `checkpoints.keepBest` has saved the model of an earlier step of the run, which lacks the later work. */
  savedStep: count.optional(),
  /** The 100 islands with the most steps, in that order. */
  islands: z.array(z.object({ island: z.string(), ...merged })).max(MAX_LISTED_ISLANDS),
});
export type Work = z.output<typeof workSchema>;

/** The merged steps of all islands together, of the run's total. A single machine's steps count before their merge. */
export const progressSchema = z.object({
  steps: count,
  /** Null without a step limit. */
  totalSteps: known,
});
export type Progress = z.output<typeof progressSchema>;
