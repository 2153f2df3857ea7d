import { z } from 'zod';
import { jobSchema } from './community.ts';
import { reportedEmissionsSchema } from './emissions.ts';
import { amount, count, known } from './fields.ts';

/** Hyperparameter sweeps on a community server. A sweep is submitted with the request of a job. */

const sweepTrialSchema = jobSchema.extend({
  /** The swept keys with this trial's values. */
  values: z.record(z.string(), z.unknown()),
});
export type SweepTrial = z.output<typeof sweepTrialSchema>;

export const sweepViewSchema = z.object({
  id: z.string(),
  name: z.string(),
  tenant: z.string(),
  createdAtS: amount,
  /** Null until every trial has ended. */
  endedAtS: known,
  earlyStopping: z.boolean(),
  /** Why the validation losses do not rank the trials; null if they do. */
  incomparable: z.string().nullable(),
  /** With differential privacy: the sum of the ε of all trials, also of deleted ones. Their δ add up too. */
  epsilon: z.number().nullish(),
  /** The ID of the succeeded trial with the lowest validation loss. If the sweep has ended without one, of any trial. */
  best: z.string().nullable(),
  /** Sums over the trials. The budget is null if jobs are free of charge. */
  budgetMicro: z.int().nullable(),
  spentMicro: z.int(),
  energyWh: known,
  /** The lowest quality among the trials that used energy. */
  energyQuality: jobSchema.shape.energyQuality,
  gCO2e: known,
  emissions: reportedEmissionsSchema.optional(),
  trials: z.array(sweepTrialSchema),
});
export type Sweep = z.output<typeof sweepViewSchema>;

/** GET /v1/sweeps, newest first. */
export const sweepListSchema = z.object({ sweeps: z.array(sweepViewSchema), hasMore: z.boolean() });
export type SweepList = z.output<typeof sweepListSchema>;

/** GET /v1/sweeps/{sweep}/curves: each trial's validations, by ascending step. */
export const sweepCurvesSchema = z.object({
  curves: z.array(
    z.object({ job: z.string(), points: z.array(z.object({ step: count, validationLoss: z.number() })) }),
  ),
});
export type SweepCurves = z.output<typeof sweepCurvesSchema>;

export const totalEpsilonText = (epsilon: number): string =>
  `The trials train on the same data, so together they spend up to ε ${Number(epsilon.toPrecision(4))}.`;
