import { z } from 'zod';
import { seededRandom } from '../../util/random.ts';
import { HASH_PATTERN } from './hash.ts';
import { base64url, fromBase64 } from './identity.ts';

/**
 * Verification of sampled steps (capability `step-checks`).
 *
 * 1. → `commitments`: the island commits to each step and each compressed update, and keeps their inputs.
 * 2. ← `challenges`: only then does the host choose which of them it wants to see. The island frees the others.
 * 3. → `answer` transfers: the island uploads those inputs, from disk, and the host recomputes the result.
 */

/** Weights that the host sees of every step, and gradient elements that it compares in a check. */
const WEIGHT_SAMPLES = 128;
export const GRADIENT_SAMPLES = 4_096;

/** One random index from each of `count` equal ranges, ascending; all indices if there are no more than that. */
export function sampleIndices(elements: number, count: number, seed: number): number[] {
  if (elements <= count) return Array.from({ length: elements }, (_, i) => i);
  const random = seededRandom(seed, count);
  const startOf = (range: number): number => Math.floor((range * elements) / count);
  return Array.from({ length: count }, (_, i) => startOf(i) + random.integer(startOf(i + 1) - startOf(i)));
}

export const weightIndicesOf = (elements: number): number[] => sampleIndices(elements, WEIGHT_SAMPLES, 0);
export const gradientIndicesOf = (elements: number): number[] => sampleIndices(elements, GRADIENT_SAMPLES, 0);

export const encodeSample = (sample: Float32Array): string => base64url(new Uint8Array(sample.slice().buffer));

/** Always has {@link WEIGHT_SAMPLES} values or fewer. */
export function decodeSample(text: string): Float32Array {
  const bytes = fromBase64(text);
  return new Float32Array(bytes.slice().buffer, 0, bytes.length >> 2);
}

const counter = z.int().min(0);
const hash = z.string().regex(HASH_PATTERN);
const sample = z.string().regex(/^(?:[\w-]{4}){1,170}(?:[\w-]{2,3})?$/);
/** Random for each start of an island, which numbers its commitments from 0. */
const log = z.string().regex(/^[0-9a-f]{16}$/);
const challengeId = z.string().regex(/^[0-9a-f]{16}-\d{1,15}$/);

export const challengeIdOf = (log: string, sequence: number): string => `${log}-${sequence}`;

const stepSchema = z.object({
  kind: z.literal('step'),
  /** The model version that the round started from, and the round's steps before this one, carried ones included. */
  version: counter,
  roundSteps: counter,
  /** The position in the learning rate schedule. The step's data are those of step `place + dataLead`. */
  place: counter,
  dataLead: z.int(),
  tokens: counter,
  engine: z.enum(['embedded', 'pytorch']),
  precision: z.enum(['float32', 'tf32', 'bfloat16', 'float16']),
  base: z.enum(['none', 'int8', 'nf4']),
  /**
   * The hash and a sample of the trainable weights before the step. With only a sample, an island could invent a
   * gradient, and fit the other weights to it once challenged. A sample of the gradients suffices, because it needs the
   * whole forward and backward pass.
   */
  weights: hash,
  sample,
  /** The hash of the micro-batches' gradient samples ({@link packGradients}). */
  gradients: hash,
});
export type StepCommitment = z.output<typeof stepSchema>;

const updateSchema = z.object({
  kind: z.literal('update'),
  /** The model version that the change is relative to, and the hash of the encoded update. */
  version: counter,
  payload: hash,
  /** The hash of the change of the weights, and a sample of the weights after it. */
  change: hash,
  sample,
  /** The hashes of the codec's state before and after it encoded the update. */
  before: hash,
  after: hash,
});
export type UpdateCommitment = z.output<typeof updateSchema>;

/** A commitment to the inputs of a lossy codec, with which the host can repeat the encoding bit for bit. */
export interface CommittedUpdate {
  readonly commitment: Omit<UpdateCommitment, 'version'>;
  /** The change of the weights, followed by the codec's state before it. */
  readonly inputs: Float32Array<ArrayBuffer>;
}

export type Commitment = StepCommitment | UpdateCommitment;

export const MAX_COMMITMENTS_PER_MESSAGE = 128;
/** Beyond this many unanswered challenges, the oldest counts as unanswerable. */
export const MAX_OPEN_CHALLENGES = 32;

export const stepChecksIslandSchemas = [
  /** `first` is the sequence number of the first entry. Entries are sent again until they are settled. */
  z.object({
    kind: z.literal('commitments'),
    log,
    first: counter,
    entries: z.array(z.discriminatedUnion('kind', [stepSchema, updateSchema])).max(MAX_COMMITMENTS_PER_MESSAGE),
  }),
  /** The island has lost the inputs, as in a crash. */
  z.object({ kind: z.literal('unanswerable'), id: challengeId }),
] as const;

/** `open`: all of the island's unanswered challenges. `settled`: entries before this one get no further challenge. */
export const challengesSchema = z.object({
  kind: z.literal('challenges'),
  open: z.array(challengeId).max(MAX_OPEN_CHALLENGES),
  settled: z.object({ log, count: counter }).optional(),
});

/** An answer is sent as separate transfers of this size, so that an update never waits for all of it. */
export const ANSWER_PART_BYTES = 4 * 2 ** 20;

/**
 * Part `index` of an answer of `bytes`: a signature of {@link commitmentText}, padded with spaces, and two arrays of
 * float32. For a step they are the weights and the gradients; for an update, the change and the codec's state.
 */
export const answerPartSchema = z.object({
  kind: z.literal('answer'),
  id: challengeId,
  index: counter,
  bytes: z.int().min(1),
});
export type AnswerPart = z.output<typeof answerPartSchema>;

export const ANSWER_SIGNATURE_BYTES = 88;

/** With the answer, a signature of this text lets a third party repeat the check. */
export const commitmentText = (run: string, id: string, commitment: Commitment): string =>
  `heliotrope commitment\n${JSON.stringify([run, id, Object.entries(commitment).sort(([a], [b]) => (a < b ? -1 : 1))])}`;

interface MicroBatch {
  /** Empty for all rows of the step. */
  readonly rows: readonly number[];
  readonly gradient: Float32Array;
}

/** For each micro-batch: the number of its rows, the rows, and its gradient sample. */
export function packGradients(microBatches: readonly MicroBatch[]): Float32Array<ArrayBuffer> {
  const packed = new Float32Array(microBatches.reduce((sum, m) => sum + 1 + m.rows.length + m.gradient.length, 0));
  let at = 0;
  for (const { rows, gradient } of microBatches) {
    packed.set([rows.length, ...rows], at);
    packed.set(gradient, at + 1 + rows.length);
    at += 1 + rows.length + gradient.length;
  }
  return packed;
}

/** @returns undefined if `packed` is malformed */
export function unpackGradients(packed: Float32Array, samples: number): readonly MicroBatch[] | undefined {
  const microBatches: MicroBatch[] = [];
  for (let at = 0; at < packed.length;) {
    const count = packed[at]!;
    const end = at + 1 + count + samples;
    if (!Number.isInteger(count) || count < 0 || end > packed.length) return undefined;
    microBatches.push({
      rows: [...packed.subarray(at + 1, end - samples)],
      gradient: packed.subarray(end - samples, end),
    });
    at = end;
  }
  return microBatches;
}
