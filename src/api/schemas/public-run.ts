import { z } from 'zod';
import { QUALITIES } from '../../energy/figure.ts';
import { emissionsMethodSchema } from './emissions.ts';
import { amount, count, known, unit } from './fields.ts';
import { RUN_STATES } from './runs.ts';
import { simulationSchema } from './simulation-label.ts';
import { progressSchema } from './work.ts';

/**
 * GET /v1/public/{run}: all that a visitor without a token learns about a run. This is an allow-list: a field is either
 * a number, a fixed word, or text that its author wrote for publication.
 */
export const publicRunSchema = z.object({
  name: z.string(),
  goal: z.string().nullable(),
  /** How to ask for an invitation. */
  join: z.string().nullable(),
  state: z.enum(RUN_STATES),
  /** Null while a run that has not ended has no host. */
  parameters: known,
  /** The Hub name of the base model. */
  base: z.string().nullable(),
  runStep: count,
  /** Null without a fixed number of steps. */
  steps: known,
  progress: progressSchema.optional(),
  /** Merged, and not undone by a rollback. Null if the host does not count them. */
  tokens: known,
  /** The share of the run that is done, by the stop condition that is nearest. Null if it is unknown. */
  done: known,
  unit,
  tokensPerS: known,
  startedAtS: known,
  endsAtS: known,
  trainingIslands: count,
  validationLoss: known,
  /** Set if one island alone has measured `validationLoss`. */
  isLossUnconfirmed: z.literal(true).optional(),
  /** The validations that led to the current model, at most 300. Those that a rollback discarded are left out. */
  curve: z.object({ step: z.array(count), loss: z.array(z.number()) }),
  /** The latest ten. */
  rollbacks: z.array(z.object({ fromStep: count, toStep: count })),
  energy: z
    .object({ wh: amount, gCO2e: amount, method: emissionsMethodSchema, solarWh: amount, quality: z.enum(QUALITIES) })
    .nullable(),
  /** Says whether `energy` comes from the machines' logs or from CPU time. */
  energyBasis: z.string().optional(),
  /** A text of the finished model, if the page offers that model for download. Its prompt is left out. */
  sample: z.string().optional(),
  simulation: simulationSchema.nullable(),
  /** The largest first. Islands with the same name and region count as one. The name is null without consent. */
  contributors: z.array(z.object({ name: z.string().nullable(), region: z.string().nullable(), tokens: count })),
  /** The tokens of the islands that are not listed. */
  otherTokens: count,
  offersCheckpoints: z.boolean(),
  /** A tar archive of a model folder. `path` is relative to the host. */
  checkpoint: z.object({ path: z.string(), runStep: count, atS: known, bytes: count, isFinal: z.boolean() }).nullable(),
  /** The repository on the Hugging Face Hub, if `publish.hub.public` is set. */
  hubRepo: z.string().nullable(),
});
export type PublicRun = z.output<typeof publicRunSchema>;
