import { z } from 'zod';
import { roleSchema } from '../../exchange/protocol/rl.ts';
import { amount, count, known } from './fields.ts';

/** GET /v1/runs/{run}/rl. Null unless the run is reinforcement learning. */
export const rlViewSchema = z.object({
  maxStaleness: count,
  /** Training steps in columns, oldest first. In a long run, each row is the mean of several steps. */
  steps: z.object({
    step: z.array(amount),
    reward: z.array(amount),
    completionTokens: z.array(amount),
    /** In policy versions. */
    staleness: z.array(amount),
    /** KL divergence per token from the base model, and between the sampling policy and the learner's, in nats. */
    kl: z.array(known),
    samplerKl: z.array(amount),
  }),
  heldOut: z.object({ step: z.array(count), reward: z.array(amount) }),
  /** Held-out prompts from the latest validation, with the completion from the first one if it is known. */
  samples: z.array(
    z.object({ prompt: z.string(), completion: z.string(), reward: amount, before: z.string().nullable() }),
  ),
  roles: z.array(
    z.object({ role: roleSchema, islands: count, working: count, tokens: count, energyWh: amount, gCO2e: amount }),
  ),
});
export type RlView = z.output<typeof rlViewSchema>;
