import {
  type Batch,
  type BatchSource,
  batchesOf,
  documentBatchesOf,
  documentEvaluationBatches,
  documentsByNumber,
  type ExampleReader,
  evaluationBatches,
  pairBatch,
  tokenBatch,
} from '../../data/batches.ts';
import { type ExampleRows, exampleBatchesOf, exampleEvaluationBatches, rowsByNumber } from '../../data/examples.ts';
import { decodeTokens, type TokenStream } from '../../data/token-stream.ts';
import type { StreamIndex } from '../../protocol/delivery.ts';
import {
  BYTES_OF,
  type DataOffer,
  MAX_BLOCK_TOKENS,
  type PieceArray,
  type ShardIndex,
} from '../../protocol/delivery.ts';
import type { Ranges } from '../../protocol/ranges.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import type { DataSizes } from '../core/layout.ts';
import { type DataPlatform, DataPort } from './data-port.ts';
import { gunzipExactly, PieceLoader } from './piece-loader.ts';

/**
 * Builds batches from data that the coordinator delivers. This file and its imports also run in a browser.
 *
 * The welcome message carries a path and a token (`protocol/delivery.ts`). `openDelivered` requests the index of the
 * island's shard, then downloads pieces on demand and caches them in a `PieceStore`.
 *
 * Batch order depends only on shard length, seed and step, and is bit-identical to reading the files. A batch waits
 * only for its own pieces while those of later steps are prefetched, so training starts early and resumes at any step.
 */

/** Blocks that are prefetched beyond those of the next batch. */
const PREFETCH_BLOCKS = 2;
const MAX_ATTEMPTS = 3;

/**
 * Batches of streamed text. The host has shuffled the rows, so batch `number` is simply rows `number * rows` onward.
 * Only the current and the prefetched blocks are in memory, and nothing is written to disk.
 */
export function streamedBatches(
  port: DataPort,
  { type, rowsPerBlock }: StreamIndex,
  batch: number,
  context: number,
  arePairs = false,
): (number: number) => Promise<Batch> {
  const rows = arePairs ? 2 * batch : batch;
  const rowTokens = context + 1;
  if (rowsPerBlock > (arePairs ? 2 : 1) && rowsPerBlock * rowTokens > MAX_BLOCK_TOKENS)
    throw invalid(`blocks of ${rowsPerBlock} rows are too large`);
  const bytes = rowsPerBlock * rowTokens * BYTES_OF[type];
  const blocks = new Map<number, Promise<Uint32Array>>();
  const blockOf = (row: number): number => Math.floor(row / rowsPerBlock);

  async function download(block: number): Promise<Uint32Array> {
    for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
      const gzipped = await port.ask(`blocks/${block}`, 2 * bytes + 1024);
      // No separate hash check is needed: decompression verifies gzip's CRC-32.
      const content = await gunzipExactly(gzipped, bytes).catch(() => undefined);
      if (content !== undefined) return decodeTokens(new (type === 'u16' ? Uint16Array : Uint32Array)(content.buffer));
    }
    throw invalid(`block ${block} arrived corrupt ${MAX_ATTEMPTS} times`);
  }

  return async (number) => {
    const [first, last] = [blockOf(number * rows), blockOf((number + 2) * rows) + PREFETCH_BLOCKS];
    for (const block of blocks.keys()) if (block < first || block > last) blocks.delete(block);
    for (let block = first; block <= last; block++) {
      if (blocks.has(block)) continue;
      blocks.set(block, download(block));
      // A failed prefetch is repeated when its block is needed.
      blocks.get(block)!.catch(() => blocks.delete(block));
    }
    const read = Array.from({ length: rows }, async (_, i) => {
      const row = number * rows + i;
      const start = (row % rowsPerBlock) * rowTokens;
      return (await blocks.get(blockOf(row))!).subarray(start, start + rowTokens);
    });
    return (arePairs ? pairBatch : tokenBatch)(await Promise.all(read), batch, context);
  };
}

const invalid = (why: string): HelioError =>
  new HelioError('HELIO-4009', `The text that the host streams is invalid: ${why}.`, 'Tell the host, then join again.');

/** An island's training and validation batches. A batch is a promise while its data are downloading. */
export interface LoadedData {
  readonly batches: (step: number) => Batch | Promise<Batch>;
  /** Random access to the same examples. Undefined for packed or streamed text. */
  readonly examples?: LoadedExamples | undefined;
  /** For packed text: the number of sequences in one epoch. */
  readonly sequences?: number | undefined;
  /** Validation batches; empty if the island does not validate. */
  readonly heldOut: {
    readonly length: number;
    at(index: number): Batch | Promise<Batch> | undefined;
  };
  /** Announces the optimizer steps whose batches are read next, in order. */
  expect?(ranges: Ranges): void;
  /** Applies a new data offer after a reconnect. */
  renew?(offer: DataOffer): void;
}

export interface LoadedExamples extends Pick<ExampleReader, 'count'> {
  read(...wanted: Parameters<ExampleReader['read']>): Batch | Promise<Batch>;
}

/** Cache size: fits the range of data that is shuffled together (`data/permutation.ts`) plus prefetched pieces. */
const MEMORY_BYTES = 80 * 2 ** 20;
const STEPS_AHEAD = 32;

/**
 * @param seed of the island's batch order
 * @param evaluates whether the island validates the model
 * @throws HelioError HELIO-4009 when the host refuses or sends invalid data; HELIO-4002 when it stays unreachable
 */
export async function openDelivered(
  offer: DataOffer & { readonly kind: 'delivered' },
  job: Job,
  seed: number,
  evaluates: boolean,
  environment: DataPlatform,
  memoryBytes = MEMORY_BYTES,
): Promise<{ readonly sizes: DataSizes; readonly data: LoadedData }> {
  const port = new DataPort(offer, environment);
  const loader = new PieceLoader(port, memoryBytes);
  const index = await port.trainingIndex();
  return {
    sizes: sizesOf(index),
    data: {
      ...(index.kind === 'stream'
        ? { batches: streamedBatches(port, index, rowsIn(job), job.context, job.dpo !== undefined) }
        : await openTraining(index, job, seed, loader)),
      heldOut: evaluates ? await openHeldOut(port, job, loader) : [],
      renew: (renewed) => port.renew(renewed),
    },
  };
}

/** Opens only the validation data, for an island that trains on its own files. */
export async function openDeliveredHeldOut(
  offer: DataOffer & { readonly kind: 'delivered' },
  job: Job,
  environment: DataPlatform,
): Promise<Pick<LoadedData, 'heldOut' | 'renew'>> {
  const port = new DataPort(offer, environment);
  const heldOut = await openHeldOut(port, job, new PieceLoader(port, MEMORY_BYTES));
  return { heldOut, renew: (renewed) => port.renew(renewed) };
}

const sizesOf = (index: ShardIndex | StreamIndex): DataSizes =>
  index.kind !== 'examples'
    ? { kind: 'text', vocabularySize: index.vocabularySize }
    : { kind: 'examples', shape: index.shape, outputs: index.outputs };

const rowsIn = ({ batch, inner }: Job): number => batch / inner.microBatches;

const invalidData = (what: string): HelioError =>
  new HelioError(
    'HELIO-4009',
    `The data from the host are invalid: ${what}.`,
    'Ask the host, or join with files of your own: --data ./my-texts.',
  );

async function openTraining(index: ShardIndex, job: Job, seed: number, loader: PieceLoader) {
  const { batches, examples, sequences } = await trainingBatches(index, job, seed, loader);
  return {
    batches: withPrefetch(loader, batches),
    sequences,
    examples: examples && {
      count: examples.count,
      read: (numbers, rows) => loader.made(() => examples.read(numbers, rows)),
    },
  } satisfies Partial<LoadedData>;
}

async function trainingBatches(
  index: ShardIndex,
  job: Job,
  seed: number,
  loader: PieceLoader,
): Promise<{ readonly batches: BatchSource; readonly examples?: ExampleReader; readonly sequences?: number }> {
  const { length } = index.kind === 'examples' ? index.rows : (index.documents ?? index.tokens);
  if (length === 0) throw invalidData('there is nothing to train on');
  if (index.kind === 'examples') {
    const { count, rows } = examplesOf(index, loader);
    const all = Uint32Array.from({ length: count }, (_, i) => i);
    return { batches: exampleBatchesOf(rows, all, rowsIn(job), seed), examples: rowsByNumber(rows, all) };
  }
  const tokens = streamOf(index.tokens, loader);
  if (index.documents === null)
    return { batches: batchesOf(tokens, rowsIn(job), job.context, seed), sequences: Math.floor(length / job.context) };
  const documents = await wholeOf(index.documents, loader);
  return {
    batches: documentBatchesOf(tokens, documents, rowsIn(job), job.context, seed, job.dpo !== undefined),
    examples: documentsByNumber(tokens, documents, job.context),
  };
}

async function openHeldOut(port: DataPort, job: Job, loader: PieceLoader): Promise<LoadedData['heldOut']> {
  const index = await port.index('held-out');
  const list = await heldOutBatches(index, job, loader);
  return {
    length: list.length,
    at: (i) => (i < list.length ? loader.made(() => list.at(i)!) : undefined),
  };
}

async function heldOutBatches(index: ShardIndex, job: Job, loader: PieceLoader) {
  const maxTokens = job.evaluation.tokens;
  if (index.kind === 'examples') {
    const { count, rows } = examplesOf(index, loader);
    return exampleEvaluationBatches(
      rows,
      Uint32Array.from({ length: count }, (_, i) => i),
      rowsIn(job),
      maxTokens,
    );
  }
  const tokens = streamOf(index.tokens, loader);
  return index.documents === null
    ? evaluationBatches(tokens, rowsIn(job), job.context, maxTokens)
    : documentEvaluationBatches(
        tokens,
        await wholeOf(index.documents, loader),
        rowsIn(job),
        job.context,
        maxTokens,
        job.dpo !== undefined,
      );
}

/** Waits for the pieces of a step, and prefetches those of the next steps. */
function withPrefetch(loader: PieceLoader, make: (step: number) => Batch): (step: number) => Promise<Batch> {
  let prefetched = 0;
  return async (step) => {
    const batch = await loader.made(() => make(step));
    if (prefetched <= step || prefetched > step + STEPS_AHEAD + 1) prefetched = step + 1;
    while (prefetched <= step + STEPS_AHEAD && loader.ahead(() => make(prefetched))) prefetched++;
    return batch;
  };
}

const streamOf = (index: PieceArray, loader: PieceLoader): TokenStream => ({
  length: index.length,
  read: (from, count) => decodeTokens(read(index, loader, from, count) as Uint16Array | Uint32Array),
});

/** Document offsets are loaded completely: 8 bytes per document. */
async function wholeOf(index: PieceArray, loader: PieceLoader): Promise<Float64Array> {
  return loader.made(() => read(index, loader, 0, index.length) as Float64Array);
}

function examplesOf(
  index: ShardIndex & { readonly kind: 'examples' },
  loader: PieceLoader,
): { readonly count: number; readonly rows: ExampleRows } {
  const { shape, outputs, numeric, rows, scaling } = index;
  const size = shape.reduce((product, d) => product * d, 1);
  const length = size + (numeric ? outputs : 1);
  const scaled = scaling === null ? (features: Numbers) => features : scalerOf(scaling, size);
  return {
    count: rows.length / length,
    rows: {
      shape,
      outputs,
      numeric,
      features: (row) => scaled(read(rows, loader, row * length, size)),
      targets: (row) => read(rows, loader, row * length + size, length - size),
    },
  };
}

/** Matches `applyScaling` bit for bit: each operation is rounded to float32. */
function scalerOf({ mean, deviation }: { mean: readonly number[]; deviation: readonly number[] }, size: number) {
  const each = size / mean.length;
  return (pixels: Numbers): Float32Array =>
    new Float32Array(pixels).map((pixel, i) => {
      const group = Math.floor(i / each);
      return (Math.fround(pixel / 255) - mean[group]!) / deviation[group]!;
    });
}

type Numbers = Uint8Array | Uint16Array | Uint32Array | Float32Array | Float64Array;
const ARRAYS = { u8: Uint8Array, u16: Uint16Array, u32: Uint32Array, f32: Float32Array, f64: Float64Array } as const;

/** Copies `count` elements from index `from`. Missing pieces read as zeros, and the loader records them. */
function read(
  { type, length, pieceLength, pieces }: PieceArray,
  loader: PieceLoader,
  from: number,
  count: number,
): Numbers {
  if (!(from >= 0 && count >= 0 && from + count <= length))
    throw invalidData(`elements ${from} to ${from + count} are outside an array of length ${length}`);
  const width = BYTES_OF[type];
  const copy = new Uint8Array(count * width);
  for (let at = from; at < from + count; ) {
    const index = Math.floor(at / pieceLength);
    const begin = index * pieceLength;
    const end = Math.min(length, begin + pieceLength);
    const until = Math.min(end, from + count);
    const piece = loader.get({ hash: pieces[index]!, bytes: (end - begin) * width });
    if (piece !== undefined)
      copy.set(piece.subarray((at - begin) * width, (until - begin) * width), (at - from) * width);
    at = until;
  }
  return new ARRAYS[type](copy.buffer);
}
