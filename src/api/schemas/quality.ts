import { z } from 'zod';
import { count, known } from './fields.ts';
import { sourceResultSchema } from './sources.ts';

/** GET /v1/runs/{run}/quality: the model on held-out data, before and after training. */
export const runQualitySchema = z.object({
  /** By ascending step, without steps that were undone. Empty in reinforcement learning. */
  validations: z.array(
    z.object({ step: count, loss: z.number(), sourceLosses: z.record(z.string(), z.number()).optional() }),
  ),
  /** The sources of a data mixture, and the steps at which its phases begin. */
  sources: z.array(sourceResultSchema).optional(),
  phaseSteps: z.array(count).optional(),
  /** `after` belongs to the saved model, or to the latest validation while the run trains. */
  scores: z.array(
    z.object({ metric: z.enum(['loss', 'perplexity', 'accuracy', 'reward']), before: known, after: known }),
  ),
  /** The texts of the initial and the trained model. Both begin with the prompt. */
  sample: z.object({ before: z.string(), after: z.string(), prompt: z.string().optional() }).nullable(),
});
export type RunQuality = z.output<typeof runQualitySchema>;
