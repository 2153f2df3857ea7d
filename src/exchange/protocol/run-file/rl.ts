import { z } from 'zod';
import { MAX_GROUP_SIZE } from '../rl.ts';

/** The `rl` section of a run file: reinforcement learning with GRPO (arXiv 2402.03300) and verifiable rewards. */

export const DEFAULT_GROUP_SIZE = 8;
export const DEFAULT_MAX_TOKENS = 64;

const count = (max: number) => z.int().min(1).max(max);
const field = z.string().min(1).max(256);
const pattern = z.string().min(1).max(2_000);

const timeoutS = z.number().min(0.01).max(3_600).default(10).describe('Time limit per completion, in seconds.');
const extract = pattern
  .optional()
  .describe('A regular expression. Only the first group of its last match is compared.');

const rewardKinds = z.discriminatedUnion('kind', [
  z.strictObject({
    kind: z.literal('exact').describe('1 if the response, or its marked answer, equals the answer.'),
    extract,
    ignoreCase: z.boolean().default(false).describe('Ignore upper and lower case.'),
  }),
  z.strictObject({
    kind: z.literal('numeric').describe('1 if the marked value, or else the last number, equals the answer.'),
    extract,
    tolerance: z.number().min(0).default(0).describe('Allowed absolute difference.'),
  }),
  z.strictObject({
    kind: z.literal('regex').describe('1 if the completion matches a regular expression.'),
    pattern: pattern.optional().describe("The expression. Default: each prompt's answer."),
    ignoreCase: z.boolean().default(false).describe('Ignore upper and lower case.'),
  }),
  z.strictObject({
    kind: z.literal('json').describe('1 if the completion is JSON that satisfies a schema.'),
    schema: z.record(z.string(), z.unknown()).optional().describe("A JSON Schema. Default: each prompt's answer."),
  }),
  z.strictObject({
    kind: z.literal('function').describe('Calls local code.'),
    file: z.string().min(1).describe('A module whose default export is the function.'),
    timeoutS,
  }),
  z.strictObject({
    kind: z.literal('command').describe('Runs a local program.'),
    command: z.array(z.string()).min(1).max(100).describe('Program and arguments.'),
    folder: z.string().min(1).default('.').describe('Working directory, relative to the run file.'),
    timeoutS,
  }),
]);
export type RewardSettings = z.output<typeof rewardKinds>;

const rewardSchema = z.union([
  z.enum(['exact', 'numeric', 'regex', 'json']).transform((kind): RewardSettings => rewardKinds.parse({ kind })),
  rewardKinds,
]);

export const rlSchema = z.strictObject({
  reward: rewardSchema.optional().describe('How the host scores a completion. Required, and never sent to islands.'),
  promptField: field.optional().describe('Field with the prompt. Default: that of any record layout.'),
  answerField: field
    .optional()
    .describe('Field with the answer; dots select a nested one. Default: that of any record layout.'),
  chat: z.boolean().optional().describe('Send text prompts as user messages. Default: true with a chat template.'),
  heldOut: z
    .string()
    .min(1)
    .optional()
    .describe('A file of held-out prompts. Default: `data.validationFraction` of the prompts.'),
  groupSize: z
    .int()
    .min(2)
    .max(MAX_GROUP_SIZE)
    .default(DEFAULT_GROUP_SIZE)
    .describe('Completions per prompt. It must divide `batchSize`.'),
  maxTokens: count(16_000).default(DEFAULT_MAX_TOKENS).describe('Maximum tokens per completion.'),
  temperature: z.number().min(0.05).max(5).default(1).describe('Sampling temperature.'),
  learners: count(1_000).default(1).describe('How many of the `islands` train. The others generate.'),
  maxStaleness: z.int().min(0).max(64).default(2).describe('Maximum age of a rollout, in policy versions.'),
  clip: z.number().gt(0).max(1).default(0.2).describe('Clipping range ε of the probability ratio.'),
  klWeight: z.number().min(0).max(10).default(0).describe('Weight β of the KL penalty toward the base model.'),
  heldOutPrompts: count(10_000).default(128).describe('Maximum held-out prompts per validation.'),
});
export type RlSettings = z.output<typeof rlSchema>;

/** Whether scoring runs the operator's code. Only a run file on the host's own disk may ask for that. */
export const runsCode = ({ rl }: { readonly rl?: RlSettings | undefined }): boolean =>
  rl?.reward?.kind === 'function' || rl?.reward?.kind === 'command';
