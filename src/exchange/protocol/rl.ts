import { z } from 'zod';
import { contentHash } from './hash.ts';
import { SIGNATURE_PATTERN, updateText } from './identity.ts';

/**
 * The messages of a reinforcement learning run (capability `rl`). An idle island sends `rl-request`. A rollout island
 * is answered with `rl-prompts`, and uploads one `rl-rollouts` per prompt. A learner is answered with `rl-batch`, and
 * reports `rl-verdicts`.
 *
 * A policy version is the version of the run's only fragment. Both roles receive it as an ordinary `merged` transfer.
 */

export const roleSchema = z.enum(['learner', 'rollout']);
export type Role = z.output<typeof roleSchema>;

/** A group is uploaded in one control message, at up to 16 bytes per token. */
export const MAX_GROUP_TOKENS = 32_000;
/** A learner's batch is sent in one control message. */
export const MAX_BATCH_TOKENS = 800_000;
export const MAX_GROUP_SIZE = 64;
export const MAX_GROUPS_PER_REQUEST = 256;

const counter = z.int().min(0);
/** A message has up to 250,000 numbers. `parseMessage` then stops at the first invalid one. */
const ABORT = { abort: true } as const;
const tokens = z.array(
  z
    .int()
    .min(0, ABORT)
    .max(2 ** 31, ABORT),
);

const completionSchema = z.object({
  /** The sampled tokens. The last is a stop token, unless the completion was cut off at `maxTokens`. */
  tokens: tokens.min(1).max(MAX_GROUP_TOKENS),
  /** For each token, log softmax(logits / temperature) under the sampling policy; greedy decoding uses temperature 1. */
  logProbs: z.array(z.number().min(-1e4, ABORT).max(0, ABORT)).max(MAX_GROUP_TOKENS),
});
export type Completion = z.output<typeof completionSchema>;

/** Island → host. It replaces an open request, and is ignored while the island has unfinished work. */
export const rlRequestSchema = z.object({
  kind: z.literal('rl-request'),
  /** The policy version that the island has loaded. */
  version: counter,
  /** How many groups the island can take. A learner that has finished its round sends 0, and gets only checks. */
  groups: counter.max(65_536),
});

/** Host → rollout island. */
export const rlPromptsSchema = z.object({
  kind: z.literal('rl-prompts'),
  /** `seed` seeds the sampling of this prompt's group. */
  prompts: z
    .array(z.object({ id: counter, tokens: tokens.min(1), seed: counter.max(2 ** 32 - 1) }))
    .min(1)
    .max(MAX_GROUPS_PER_REQUEST * MAX_GROUP_SIZE),
  /** Completions per prompt: `rl.groupSize`, or 1 for held-out prompts. */
  completions: z.int().min(1).max(MAX_GROUP_SIZE),
  /** 0 means greedy decoding, as for held-out prompts. There is no top-k or top-p. */
  temperature: z.number().min(0),
  maxTokens: z.int().min(1).max(MAX_GROUP_TOKENS),
  stopTokens: tokens.max(64),
});
export type RlPrompts = z.output<typeof rlPromptsSchema>;

/** Rollout island → host: the completions of one prompt, all sampled from `version`. */
export const rlRolloutsSchema = z.object({
  kind: z.literal('rl-rollouts'),
  id: counter,
  version: counter,
  /** Whether the island's base weights are quantized, so that its log-probabilities differ more from a learner's. */
  quantized: z.boolean(),
  completions: z.array(completionSchema).min(1).max(MAX_GROUP_SIZE),
  /** Signs the `text` of {@link rolloutClaim}. */
  signature: z.string().regex(SIGNATURE_PATTERN),
});
export type RlRollouts = z.output<typeof rlRolloutsSchema>;

const scoredGroupSchema = z.object({
  id: counter,
  /** The policy version that sampled the group: at most `rl.maxStaleness` before the learner's. */
  version: counter,
  quantized: z.boolean(),
  prompt: tokens.min(1),
  completions: z.array(completionSchema.extend({ reward: z.number() })).min(1),
});
export type ScoredGroup = z.output<typeof scoredGroupSchema>;

/** Host → learner. A batch is sent once, and never again. */
export const rlBatchSchema = z.object({
  kind: z.literal('rl-batch'),
  /**
   * train: check the groups, and take one step on those that pass.
   * check: only check that these are greedy completions of the learner's current version. All rewards are 0.
   */
  purpose: z.enum(['train', 'check']),
  groups: z.array(scoredGroupSchema).min(1),
});
export type RlBatch = z.output<typeof rlBatchSchema>;

const verdictSchema = z.object({
  id: counter,
  accepted: z.boolean(),
  /** The learner lacks the version that sampled the group, as after a restart. Its island is not to blame. */
  unchecked: z.boolean().optional(),
  /** Why the group was rejected. */
  reason: z.string().max(300).optional(),
});
export type Verdict = z.output<typeof verdictSchema>;

const stepStatisticsSchema = z.object({
  /** Mean KL divergence per token from the base model, in nats; null if the learner did not compute it. */
  kl: z.number().nullable(),
  /** Mean KL divergence per token between the sampling policy and the learner's, in nats. */
  samplerKl: z.number(),
  /** The share of tokens whose probability ratio was clipped. */
  clippedShare: z.number().min(0).max(1),
});
export type StepStatistics = z.output<typeof stepStatisticsSchema>;

/** Learner → host: one verdict for each group of the last batch. `statistics` is present if a step was taken. */
export const rlVerdictsSchema = z.object({
  kind: z.literal('rl-verdicts'),
  verdicts: z.array(verdictSchema).max(65_536),
  statistics: stepStatisticsSchema.optional(),
});
export type RlVerdicts = z.output<typeof rlVerdictsSchema>;

/** Rounds log-probabilities to four decimals for the upload. */
export const forUpload = ({ tokens, logProbs }: Completion): Completion => ({
  tokens,
  logProbs: logProbs.map((logProb) => Math.min(0, Math.max(-1e4, Math.round(logProb * 1e4) / 1e4))),
});

export const countTokens = (completions: readonly Pick<Completion, 'tokens'>[]): number =>
  completions.reduce((sum, completion) => sum + completion.tokens.length, 0);

/**
 * The claim that an island signs for a group. It has the form of an update's claim, so that rollouts earn ordinary
 * receipts.
 */
export async function rolloutClaim(
  run: string,
  { id, version, completions }: Pick<RlRollouts, 'id' | 'version' | 'completions'>,
) {
  const json = JSON.stringify(completions.map((completion) => [completion.tokens, completion.logProbs]));
  const hash = await contentHash(new TextEncoder().encode(json));
  const claimed = { steps: 0, tokens: countTokens(completions), form: 'rollouts', codec: 'json' };
  return { hash, claimed, text: updateText(run, { fragment: 0, version, round: id, ...claimed }, hash) };
}
