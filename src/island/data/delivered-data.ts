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
import type { StreamIndex } from '../../protocol/delivery.ts';
import { BYTES_OF, type DataOffer, type PieceArray, type ShardIndex } from '../../protocol/delivery.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import type { DataSizes } from '../core/layout.ts';
import { DataPort, type DataSurroundings } from './data-port.ts';
import { PieceLoader } from './piece-loader.ts';
import { streamedBatches } from './streamed-batches.ts';

/**
 * The run's data as the coordinator delivers them, for an island that has none of its own and perhaps no file system: this file and what it imports work in a
 * browser.
 *
 * How an island gets its shard:
 * 1. Its welcome says `data: { kind: 'delivered', path, token }` (`protocol/delivery.ts`).
 * 2. `openDelivered(offer, job, seed, evaluates, around)` asks for the index of its own shard (the token says whose that is). `around` is the standard
 *    `fetch` to the coordinator and a `PieceStore`: `node/` keeps pieces as files, a browser in its Cache or OPFS.
 * 3. `sizes` are what `modelOf(job, sizes)` needs; `data.batches(step)` is what `Trainer.step` takes, `data.heldOut.at(i)` what `Trainer.evaluate` does.
 *
 * The order of batches is a function of the shard's length, the seed and the step alone, the same as from files, bit for bit. A batch waits for the pieces that it
 * reads, and for no other; what the next steps read is loaded meanwhile. So training begins with the first few pieces, and goes on from any step.
 */

/** What an island trains on and validates with, at once or as soon as it has come. */
export interface LoadedData {
  readonly batches: (step: number) => Batch | Promise<Batch>;
  /** The same examples by their number; of text that is laid end to end there are none. */
  readonly examples?: LoadedExamples | undefined;
  /** Of the run's held-out data; none where the island does not validate. */
  readonly heldOut: {
    readonly length: number;
    at(index: number): Batch | Promise<Batch> | undefined;
  };
  /** The coordinator said anew where the run's data are. */
  renew?(offer: DataOffer): void;
}

export interface LoadedExamples extends Pick<ExampleReader, 'count'> {
  read(...wanted: Parameters<ExampleReader['read']>): Batch | Promise<Batch>;
}

/** Unpacked pieces in memory: a chapter of a long text (`ml/data/permutation.ts`) and what comes next. */
const MEMORY_BYTES = 80 * 2 ** 20;
/** Steps whose pieces are loaded before they are needed. */
const STEPS_AHEAD = 32;

/**
 * @param seed of the island's own order
 * @param evaluates whether it measures the model on held-out data
 * @throws HelioError HELIO-4009 when the host gives no data, or wrong ones; HELIO-4002 when it stays away
 */
export async function openDelivered(
  offer: DataOffer & { readonly kind: 'delivered' },
  job: Job,
  seed: number,
  evaluates: boolean,
  around: DataSurroundings,
  memoryBytes = MEMORY_BYTES,
): Promise<{ readonly sizes: DataSizes; readonly data: LoadedData }> {
  const port = new DataPort(offer, around);
  const loader = new PieceLoader(port, memoryBytes);
  const index = await port.trainingIndex();
  return {
    sizes: sizesOf(index),
    data: {
      ...(index.kind === 'stream'
        ? { batches: streamedBatches(port, index, rowsIn(job), job.context) }
        : await openTraining(index, job, seed, loader)),
      heldOut: evaluates ? await openHeldOut(port, job, loader) : [],
      renew: (anew) => port.renew(anew),
    },
  };
}

/** Held-out data alone, for an island that trains on its own. */
export async function openDeliveredHeldOut(
  offer: DataOffer & { readonly kind: 'delivered' },
  job: Job,
  around: DataSurroundings,
): Promise<Pick<LoadedData, 'heldOut' | 'renew'>> {
  const port = new DataPort(offer, around);
  const heldOut = await openHeldOut(port, job, new PieceLoader(port, MEMORY_BYTES));
  return { heldOut, renew: (anew) => port.renew(anew) };
}

const sizesOf = (index: ShardIndex | StreamIndex): DataSizes =>
  index.kind !== 'examples'
    ? { kind: 'text', vocabularySize: index.vocabularySize }
    : { kind: 'examples', shape: index.shape, outputs: index.outputs };

const rowsIn = ({ batch, inner }: Job): number => batch / inner.microBatches;

const senseless = (what: string): HelioError =>
  new HelioError(
    'HELIO-4009',
    `The data that the host gives this island make no sense: ${what}.`,
    'Ask the host, or join with files of your own: --data ./my-texts.',
  );

async function openTraining(index: ShardIndex, job: Job, seed: number, loader: PieceLoader) {
  const { batches, examples } = await trainingBatches(index, job, seed, loader);
  return {
    batches: inAdvance(loader, batches),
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
): Promise<{ readonly batches: BatchSource; readonly examples?: ExampleReader }> {
  const { length } = index.kind === 'examples' ? index.rows : (index.documents ?? index.tokens);
  if (length === 0) throw senseless('there is nothing to train on');
  if (index.kind === 'examples') {
    const { count, rows } = examplesOf(index, loader);
    const all = Uint32Array.from({ length: count }, (_, i) => i);
    return { batches: exampleBatchesOf(rows, all, rowsIn(job), seed), examples: rowsByNumber(rows, all) };
  }
  const tokens = streamOf(index.tokens, loader);
  if (index.documents === null) return { batches: batchesOf(tokens, rowsIn(job), job.context, seed) };
  const documents = await wholeOf(index.documents, loader);
  return {
    batches: documentBatchesOf(tokens, documents, rowsIn(job), job.context, seed),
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
  const most = job.evaluation.tokens;
  if (index.kind === 'examples') {
    const { count, rows } = examplesOf(index, loader);
    return exampleEvaluationBatches(
      rows,
      Uint32Array.from({ length: count }, (_, i) => i),
      rowsIn(job),
      most,
    );
  }
  const tokens = streamOf(index.tokens, loader);
  return index.documents === null
    ? evaluationBatches(tokens, rowsIn(job), job.context, most)
    : documentEvaluationBatches(tokens, await wholeOf(index.documents, loader), rowsIn(job), job.context, most);
}

/** Waits for what a step reads, and loads what the next ones will. */
function inAdvance(loader: PieceLoader, make: (step: number) => Batch): (step: number) => Promise<Batch> {
  let looked = 0;
  return async (step) => {
    const batch = await loader.made(() => make(step));
    if (looked <= step || looked > step + STEPS_AHEAD + 1) looked = step + 1;
    while (looked <= step + STEPS_AHEAD && loader.ahead(() => make(looked))) looked++;
    return batch;
  };
}

const streamOf = (index: PieceArray, loader: PieceLoader): TokenStream => ({
  length: index.length,
  read: (from, count) => decodeTokens(read(index, loader, from, count) as Uint16Array | Uint32Array),
});

/** Where documents begin is needed whole: 8 bytes for each. */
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

/** Pixels as `applyScaling` leaves them: each step rounded to single precision. */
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

/** A copy of `count` numbers from place `from` on. Those that have not come are zeros, and noted by the loader. */
function read(
  { type, length, pieceLength, pieces }: PieceArray,
  loader: PieceLoader,
  from: number,
  count: number,
): Numbers {
  if (!(from >= 0 && count >= 0 && from + count <= length))
    throw senseless(`numbers ${from} to ${from + count} are needed of an array that has ${length}`);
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
