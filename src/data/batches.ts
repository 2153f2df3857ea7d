import { seededRandom } from '../util/random.ts';
import { blockShuffle } from './permutation.ts';
import { idOf, isMasked, type TokenStream } from './token-stream.ts';

export interface Batch {
  /** Token ids [batch, context], or features [batch, …]. */
  readonly input: BigInt64Array | Float32Array;
  readonly shape: readonly number[];
  /** The next token at each position [batch · context], classes [batch], or regression targets [batch, n]. */
  readonly targets: BigInt64Array | Float32Array;
  readonly targetShape: readonly number[];
  /** Loss weight of each output row: 0 masks a target (padding, a prompt). */
  readonly weights: Float32Array;
  /** The sum of the loss weights: the number of targets that count toward the loss. */
  readonly count: number;
  /** The number of preference pairs. Rows 2i and 2i + 1 are the chosen and rejected record; later rows are padding. */
  readonly pairs?: number;
}

/** A list of batches that may be built lazily, so that only one is in memory. An array is also a BatchList. */
export interface BatchList extends Iterable<Batch> {
  readonly length: number;
  at(index: number): Batch | undefined;
}

export const batchList = (length: number, make: (index: number) => Batch): BatchList => ({
  length,
  at: (index) => (index < length ? make(index) : undefined),
  *[Symbol.iterator]() {
    for (let index = 0; index < length; index++) yield make(index);
  },
});

/** Random access to examples by index, for callers that do their own sampling. */
export interface ExampleReader {
  readonly count: number;
  /** A batch of `rows` rows; unfilled rows are masked. Each example's loss is a mean, so all weigh the same. */
  read(numbers: readonly number[], rows: number): Batch;
}

/** Batch number `step` (from 0): a pure function, so that a run resumes from its step count alone. */
export type BatchSource = (step: number) => Batch;

/**
 * Start offsets of training windows in a token stream. Each epoch starts at a random offset, splits the stream into
 * non-overlapping windows and shuffles them (block by block for a long stream).
 *
 * @param length tokens in the stream, at least `context + 1`
 * @returns a function from a window's index (from 0) to its offset
 */
export function windowStarts(length: number, context: number, seed: number): (index: number) => number {
  const windowsPerEpoch = Math.max(1, Math.floor((length - context) / context));
  const slack = length - windowsPerEpoch * context;
  const epochAt = epochs(windowsPerEpoch, context, seed, (epoch) =>
    seededRandom(seed, epoch).integer(Math.min(context, slack)),
  );
  return (index) => {
    const { offset, order } = epochAt(Math.floor(index / windowsPerEpoch));
    return offset + order(index % windowsPerEpoch) * context;
  };
}

/** Samples windows of a token stream; see {@link windowStarts}. */
export function batchesOf(stream: TokenStream, batch: number, context: number, seed: number): BatchSource {
  const start = windowStarts(stream.length, context, seed);
  return (step) => {
    const windows = Array.from({ length: batch }, (_, row) => stream.read(start(step * batch + row), context + 1));
    return tokenBatch(windows, batch, context);
  };
}

/**
 * Samples one document per row, truncated or padded to the context length. Padding is masked.
 *
 * @param documents start offset of each document; the last one ends with the stream
 * @param arePairs whether the documents are preference pairs; `batch` then counts pairs
 */
export function documentBatchesOf(
  stream: TokenStream,
  documents: Float64Array,
  batch: number,
  context: number,
  seed: number,
  arePairs = false,
): BatchSource {
  const { count, batchOf } = recordsOf(stream, documents, batch, context, arePairs);
  const placeOf = recordOrder(count, stream.length, seed);
  return (step) => batchOf(Array.from({ length: batch }, (_, row) => placeOf(step * batch + row)));
}

/** The record at each index of the training order, for `count` records that have `tokens` tokens in all. */
export function recordOrder(count: number, tokens: number, seed: number): (index: number) => number {
  const epochAt = epochs(count, tokens / count, seed, () => 0);
  return (index) => epochAt(Math.floor(index / count)).order(index % count);
}

/** The units that are sampled: documents, or pairs of them. */
function recordsOf(stream: TokenStream, documents: Float64Array, batch: number, context: number, arePairs: boolean) {
  const read = (place: number): Uint32Array => documentAt(stream, documents, place, context);
  return {
    count: arePairs ? Math.floor(documents.length / 2) : documents.length,
    batchOf: (places: readonly number[]): Batch =>
      arePairs
        ? pairBatch(
            places.flatMap((place) => [read(2 * place), read(2 * place + 1)]),
            batch,
            context,
          )
        : tokenBatch(places.map(read), batch, context),
  };
}

/** Random access to documents, truncated to the context length. */
export const documentsByNumber = (stream: TokenStream, documents: Float64Array, context: number): ExampleReader => ({
  count: documents.length,
  read(numbers, rows) {
    const own = numbers.map((place) => documentAt(stream, documents, place, context));
    const batch = tokenBatch(own, rows, context);
    for (let row = 0; row < own.length; row++) {
      const weights = batch.weights.subarray(row * context, (row + 1) * context);
      const targets = weights.reduce((sum, weight) => sum + weight, 0);
      for (let i = 0; i < context; i++) weights[i]! /= Math.max(1, targets);
    }
    return { ...batch, count: own.length };
  },
});

/** Tokens per shuffle segment. A block of segments spans 16 of the pieces sent to islands (32 with 4-byte tokens). */
const SEGMENT_TOKENS = 2 ** 20;

/** The offset and shuffle order of an epoch; the latest is cached. @param tokens per item */
function epochs(count: number, tokens: number, seed: number, offsetOf: (epoch: number) => number) {
  let cached = { epoch: -1, offset: 0, order: (index: number): number => index };
  const segment = Math.max(1, Math.round(SEGMENT_TOKENS / tokens));
  return (epoch: number) => {
    if (cached.epoch !== epoch)
      cached = { epoch, offset: offsetOf(epoch), order: blockShuffle(count, segment, seed, epoch) };
    return cached;
  };
}

const documentAt = (stream: TokenStream, documents: Float64Array, place: number, context: number): Uint32Array => {
  const begin = documents[place]!;
  const end = documents[place + 1] ?? stream.length;
  return stream.read(begin, Math.min(context + 1, end - begin));
};

/** The loss targets in each truncated document. Prompt tokens are not targets, and may fill the context. */
export const targetsOfDocuments = (stream: TokenStream, documents: Float64Array, context: number): readonly number[] =>
  Array.from(documents, (_, place) =>
    documentAt(stream, documents, place, context)
      .subarray(1)
      .reduce((count, id) => count + (isMasked(id) ? 0 : 1), 0),
  );

/** Windows of a stream in order, `batch` at a time. Padding rows of the last batch are masked. */
export function evaluationBatches(stream: TokenStream, batch: number, context: number, maxTokens: number): BatchList {
  const all = Math.floor((stream.length - 1) / context);
  const windows = Math.max(1, Math.min(all, Math.floor(maxTokens / context)));
  // If the held-out text exceeds `maxTokens`, sample it evenly.
  const start = (i: number): number => Math.floor((i * all) / windows) * context;
  const read = (i: number): Uint32Array => stream.read(start(i), context + 1);
  return inBatches(windows, batch, (rows) => tokenBatch(rows.map(read), batch, context));
}

/** Like {@link evaluationBatches}, with evenly sampled whole documents. */
export function documentEvaluationBatches(
  stream: TokenStream,
  documents: Float64Array,
  batch: number,
  context: number,
  maxTokens: number,
  arePairs = false,
): BatchList {
  const { count: all, batchOf } = recordsOf(stream, documents, batch, context, arePairs);
  const count = Math.max(1, Math.min(all, Math.floor(maxTokens / context)));
  return inBatches(count, batch, (rows) => batchOf(rows.map((i) => Math.floor((i * all) / count))));
}

const inBatches = (count: number, batch: number, make: (rows: readonly number[]) => Batch): BatchList =>
  batchList(Math.ceil(count / batch), (index) =>
    make(Array.from({ length: Math.min(batch, count - index * batch) }, (_, i) => index * batch + i)),
  );

/** A batch with room for `pairs` pairs. A pair is left out if truncation has removed all of an answer. */
export function pairBatch(rows: readonly Uint32Array[], pairs: number, context: number): Batch {
  const answered = rows.map((row) => row.subarray(1).some((token) => !isMasked(token)));
  const kept = rows.filter((_, i) => answered[i] && answered[i ^ 1]);
  return { ...tokenBatch(kept, 2 * pairs, context), pairs: kept.length / 2 };
}

/** Next-token prediction: inputs omit each row's last token, and targets its first. Padding is masked. */
export function tokenBatch(rows: readonly Uint32Array[], batch: number, context: number): Batch {
  const input = new BigInt64Array(batch * context);
  const targets = new BigInt64Array(batch * context);
  const weights = new Float32Array(batch * context);
  let count = 0;
  rows.forEach((row, number) => {
    for (let i = 0; i + 1 < row.length; i++) {
      const place = number * context + i;
      input[place] = BigInt(idOf(row[i]!));
      targets[place] = BigInt(idOf(row[i + 1]!));
      if (isMasked(row[i + 1]!)) continue;
      weights[place] = 1;
      count++;
    }
  });
  return { input, shape: [batch, context], targets, targetShape: [batch * context], weights, count };
}

/** Splits a batch into views of `rows` rows each. `rows` must divide the batch's rows. */
export function splitBatch(batch: Batch, rows: number): readonly Batch[] {
  const parts = batch.shape[0]! / rows;
  if (parts <= 1) return [batch];
  return Array.from({ length: parts }, (_, part) => {
    const of = <T extends Batch['input']>(array: T): T =>
      array.subarray((part * array.length) / parts, ((part + 1) * array.length) / parts) as T;
    const weights = of(batch.weights);
    return {
      input: of(batch.input),
      shape: batch.shape.with(0, rows),
      targets: of(batch.targets),
      targetShape: batch.targetShape.with(0, batch.targetShape[0]! / parts),
      weights,
      count: weights.reduce((sum, weight) => sum + weight, 0),
    };
  });
}
