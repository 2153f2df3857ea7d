import {
  type Batch,
  type BatchSource,
  batchesOf,
  documentBatchesOf,
  documentEvaluationBatches,
  documentsByNumber,
  type ExampleReader,
  evaluationBatches,
} from '../../data/batches.ts';
import { type ExampleRows, exampleBatchesOf, exampleEvaluationBatches, rowsByNumber } from '../../data/examples.ts';
import { decodeTokens, type TokenStream } from '../../data/token-stream.ts';
import type { StreamIndex } from '../../exchange/protocol/delivery.ts';
import {
  BYTES_OF,
  type DataOffer,
  exampleLengthOf,
  type PieceArray,
  rowsPerStep,
  type ShardIndex,
} from '../../exchange/protocol/delivery.ts';
import type { Ranges } from '../../exchange/protocol/ranges.ts';
import { totalStepsOf } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { DataSizes } from '../../ml/layout/layout.ts';
import { type DataPlatform, DataPort } from './data-port.ts';
import { ARRAYS, exampleRowsOf, invalidData, type Numbers } from './decode.ts';
import { PieceLoader } from './piece-loader.ts';
import { type BatchFeed, readAhead, rowsOrPieces } from './read-ahead.ts';
import { blockFeed, rowFeed } from './row-feeds.ts';

/**
 * Builds batches from data that the coordinator delivers. This file and its imports also run in a browser.
 *
 * The welcome message carries a path and a token (`protocol/delivery.ts`). `openDelivered` requests the index of the
 * island's training data. An island that follows ranges then downloads their rows (`row-feeds.ts`). Fixed shards and
 * validation data are downloaded as pieces, on demand, and cached in a `PieceStore`.
 *
 * Batch order depends only on data length, seed and step, and is bit-identical to reading the files. A batch waits
 * only for its own data while those of later steps are prefetched, so training starts early and resumes at any step.
 */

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
  /** Announces the optimizer steps that are read next, in order, so that only their data are downloaded. */
  expect?(ranges: Ranges): void;
  /** Applies a new data offer after a reconnect. */
  renew?(offer: DataOffer): void;
}

export interface LoadedExamples extends Pick<ExampleReader, 'count'> {
  read(...wanted: Parameters<ExampleReader['read']>): Batch | Promise<Batch>;
}

/** Cache size: fits the range of data that is shuffled together (`data/permutation.ts`) plus prefetched pieces. */
const MEMORY_BYTES = 80 * 2 ** 20;
const BATCHES_AHEAD = 32;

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
        ? readAhead(blockFeed(port, index, job), job.inner.microBatches)
        : openTraining(index, job, seed, port, loader, Math.max(memoryBytes, environment.store.maxBytes ?? 0))),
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

/** @param cacheBytes the size up to which the island can keep all pieces */
function openTraining(
  index: ShardIndex,
  job: Job,
  seed: number,
  port: DataPort,
  loader: PieceLoader,
  cacheBytes: number,
) {
  const array = index.kind === 'examples' ? index.rows : index.tokens;
  const records = index.kind === 'examples' ? array.length / exampleLengthOf(index) : index.documents?.length;
  if ((records ?? array.length) === 0) throw invalidData('there is nothing to train on');
  const epochRows = records ?? Math.floor(array.length / job.context);
  // Opened on first use, because it downloads the offsets of all documents.
  let opened: ReturnType<typeof trainingBatches> | undefined;
  const open = () => (opened ??= trainingBatches(index, job, seed, loader));
  const { microBatches } = job.inner;
  const pieces = readAhead(pieceFeed(loader, open, microBatches), microBatches);
  const run = {
    epochSteps: epochRows / rowsPerStep(job),
    totalSteps: totalStepsOf(job),
    microBatches,
    fitsCache: array.length * BYTES_OF[array.type] <= cacheBytes,
  };
  const read: LoadedExamples['read'] = async (numbers, rows) => {
    const { examples } = await open();
    return loader.made(() => examples!.read(numbers, rows));
  };
  return {
    ...(index.servesRows === true
      ? rowsOrPieces(readAhead(rowFeed(port, index, job, seed), microBatches), pieces, run)
      : pieces),
    ...(records === undefined ? { sequences: epochRows } : { examples: { count: records, read } }),
  } satisfies Partial<LoadedData>;
}

async function trainingBatches(
  index: ShardIndex,
  job: Job,
  seed: number,
  loader: PieceLoader,
): Promise<{ readonly batches: BatchSource; readonly examples?: ExampleReader }> {
  if (index.kind === 'examples') {
    const { count, rows } = examplesOf(index, loader);
    const all = Uint32Array.from({ length: count }, (_, i) => i);
    return { batches: exampleBatchesOf(rows, all, rowsIn(job), seed), examples: rowsByNumber(rows, all) };
  }
  const tokens = streamOf(index.tokens, loader);
  if (index.documents === null) return { batches: batchesOf(tokens, rowsIn(job), job.context, seed) };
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

/** Waits for the pieces of a batch, and only then prefetches those of the next ones. */
function pieceFeed(
  loader: PieceLoader,
  open: () => Promise<{ readonly batches: BatchSource }>,
  microBatches: number,
): BatchFeed {
  let upcoming: Ranges = [];
  let prefetched = new Set<number>();
  return {
    stepsAhead: BATCHES_AHEAD,
    prefetch(ranges) {
      upcoming = ranges;
    },
    async batch(number) {
      const { batches } = await open();
      const batch = await loader.made(() => batches(number));
      const before = prefetched;
      prefetched = new Set();
      for (const next of microBatchesIn(upcoming, microBatches)) {
        if (prefetched.size >= microBatches + BATCHES_AHEAD) break;
        if (next !== number && !before.has(next) && !loader.ahead(() => batches(next))) break;
        prefetched.add(next);
      }
      return batch;
    },
  };
}

function* microBatchesIn(ranges: Ranges, microBatches: number): Generator<number> {
  for (const [first, count] of ranges) for (let i = 0; i < count * microBatches; i++) yield first * microBatches + i;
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
  const length = exampleLengthOf(index);
  return {
    count: index.rows.length / length,
    rows: exampleRowsOf(index, (row, from, count) => read(index.rows, loader, row * length + from, count)),
  };
}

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
  for (let at = from; at < from + count;) {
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
