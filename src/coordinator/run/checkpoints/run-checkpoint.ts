import { z } from 'zod';
import { type Fragment, shapeOf, type TensorLayout, unpack } from '../../../exchange/outer/fragments/fragments.ts';
import { elementsOf, type ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { readSafetensors } from '../../../ml/tensor/safetensors.ts';
import { layOutSafetensors } from '../../../ml/tensor/safetensors-layout.ts';
import { inMemory, LazyArrays, sourceWithin, type TensorSource } from '../../../ml/tensor/tensor-source.ts';
import { tryParseJson } from '../../../util/attempt.ts';
import { FloatFile, type FloatFolder } from '../../../util/float-files.ts';
import { freeNow, PIECE_ELEMENTS } from '../../../util/floats.ts';
import { damagedFile } from '../../../util/json-file.ts';
import {
  STATE_PARTS,
  type StatePart,
  type StatePiece,
  type StatePieces,
  tensorOffsets,
  tensorSizeMismatch,
} from '../../aggregation/state-pieces.ts';
import { inLanes } from '../../aggregation/turns.ts';
import type { WorkerAggregation } from '../../aggregation/worker-aggregation.ts';
import type { BlobStore } from '../../store/blobs.ts';

/**
 * Checkpoint format. Each part (θ, the outer optimizer's velocity, …) is stored as one or more safetensors files with
 * the model's tensor names and shapes. A tensor that is split across files is stored flat, as `NAME#BEGIN`. In a
 * run with slices, each file is one slice, which its merge worker writes and reads.
 */

const BLOB_BYTES = 2 ** 26;
/** Files that this thread has in memory at once: it encodes one while the store writes the other. */
const CONCURRENT_FILES = 2;

/** Name of the files with per-fragment state: codec memory by fragment index, and outer step counts. */
const FRAGMENTS = 'fragments';
const fileOf = (part: StatePart): string => (part === 'memory' ? FRAGMENTS : part);

/** The parts of the aggregator that a checkpoint reads. */
export type Checkpointed = Pick<WorkerAggregation, 'fragments' | 'elements' | 'read' | 'steps'> &
  Partial<Pick<WorkerAggregation, 'skipped' | 'saveSlices' | 'scratch'>>;

/** A slice of a fragment's array, stored under its tensor's name. */
interface Slice {
  readonly fragment: number;
  readonly begin: number;
  readonly end: number;
  readonly name: string;
  readonly shape: readonly number[];
}

/**
 * Writes a checkpoint. Lost merge workers are rebuilt from it, so the store must keep it until the next one is written.
 *
 * @returns the blob hashes by part
 */
export function saveCheckpoint(
  blobs: BlobStore,
  aggregation: Checkpointed,
  blobBytes = BLOB_BYTES,
): Promise<Readonly<Record<string, string>>> {
  return saveParts(blobs, aggregation, STATE_PARTS, blobBytes, true);
}

/** Like {@link saveCheckpoint}, for a state that may be deleted at any time. */
export const saveRestorePoint = (
  blobs: BlobStore,
  aggregation: Checkpointed,
): Promise<Readonly<Record<string, string>>> => saveParts(blobs, aggregation, STATE_PARTS, BLOB_BYTES, false);

/** Like {@link saveRestorePoint}, but writes only the weights. */
export const saveParameters = (
  blobs: BlobStore,
  aggregation: Checkpointed,
): Promise<Readonly<Record<string, string>>> => saveParts(blobs, aggregation, ['parameters'], BLOB_BYTES, false);

async function saveParts(
  blobs: BlobStore,
  aggregation: Checkpointed,
  parts: readonly StatePart[],
  blobBytes: number,
  isKept: boolean,
): Promise<Readonly<Record<string, string>>> {
  const steps = JSON.stringify(await aggregation.steps());
  const counts = aggregation.skipped?.length ? { steps, skipped: JSON.stringify(aggregation.skipped) } : { steps };
  const byWorkers = await aggregation.saveSlices?.(parts, isKept);
  const named: Record<string, string> = { ...byWorkers };
  for (const part of parts.filter((each) => byWorkers === undefined || each === 'memory')) {
    const files = intoFiles(await slicesOf(aggregation, part), blobBytes / 4);
    if (part === 'memory' && files.length === 0) files.push([]);
    const hashes: string[] = [];
    await inLanes(files.entries(), CONCURRENT_FILES, async ([i, slices]) => {
      const bytes = await encode(aggregation, part, slices, part === 'memory' ? counts : undefined);
      hashes[i] = await sha256(bytes);
      await blobs.put(hashes[i], bytes);
      freeNow(bytes);
    });
    for (const [i, hash] of hashes.entries()) named[files.length === 1 ? fileOf(part) : `${fileOf(part)}.${i}`] = hash;
  }
  return named;
}

async function slicesOf(aggregation: Checkpointed, part: StatePart): Promise<readonly Slice[]> {
  const all: Slice[] = [];
  for (const [fragment, { tensors }] of aggregation.fragments.entries()) {
    const length = await aggregation.elements(part, fragment);
    if (length === 0) continue;
    const within: readonly TensorLayout[] =
      part === 'memory' ? [{ name: String(fragment), elements: length, role: 'other' }] : tensors;
    let begin = 0;
    for (const tensor of within) {
      const end = begin + tensor.elements;
      all.push({ fragment, begin, end, name: tensor.name, shape: shapeOf(tensor) });
      begin = end;
    }
  }
  return all;
}

/** Packs slices into files of at most `maxElements`, splitting tensors as needed. */
function intoFiles(all: readonly Slice[], maxElements: number): Slice[][] {
  const files: Slice[][] = [];
  let remaining = 0;
  for (const whole of all) {
    for (let begin = whole.begin; begin < whole.end;) {
      if (remaining === 0) {
        files.push([]);
        remaining = maxElements;
      }
      const end = Math.min(whole.end, begin + remaining);
      const isWhole = end - begin === whole.end - whole.begin;
      const cut = { ...whole, begin, end, name: `${whole.name}#${begin - whole.begin}`, shape: [end - begin] };
      files.at(-1)!.push(isWhole ? whole : cut);
      remaining -= end - begin;
      begin = end;
    }
  }
  return files;
}

async function encode(
  aggregation: Checkpointed,
  part: StatePart,
  slices: readonly Slice[],
  metadata: Readonly<Record<string, string>> | undefined,
): Promise<Uint8Array<ArrayBuffer>> {
  const tensors = new Map<string, TensorSource>();
  for (const { fragment, begin, end, name, shape } of slices)
    tensors.set(name, inMemory(shape, await aggregation.read(part, fragment, begin, end)));
  const layout = layOutSafetensors(tensors, metadata);
  return layout.subarray(0, layout.length);
}

/** WebCrypto hashes off the main thread, which must keep answering heartbeats. */
async function sha256(bytes: Uint8Array<ArrayBuffer>): Promise<string> {
  return Buffer.from(await crypto.subtle.digest('SHA-256', bytes)).toString('hex');
}

const FILE = /^(parameters|velocity|second|residual|tail|fragments)(?:\.(\d+))?$/;

const countsSchema = z.array(z.int());

/** Opens a checkpoint lazily. @throws HelioError HELIO-3001 if a blob is missing, damaged or of another model */
export async function openCheckpoint(
  blobs: BlobStore,
  named: Readonly<Record<string, string>>,
  fragments: readonly Fragment[],
): Promise<StatePieces> {
  const first = named[FRAGMENTS] ?? named[`${FRAGMENTS}.0`];
  const metadata = first === undefined ? undefined : (await read(blobs, first)).metadata;
  const countsOf = (key: 'steps' | 'skipped'): readonly number[] => {
    const { data } = countsSchema.safeParse(tryParseJson(metadata?.[key] ?? '[]'));
    if (data === undefined) throw damagedFile(`The checkpoint's blob ${first}`, `${key} is invalid`);
    return data;
  };
  const pieces = { [Symbol.asyncIterator]: () => piecesIn(blobs, named, fragments) };
  return { steps: countsOf('steps'), skipped: countsOf('skipped'), blobs: named, pieces };
}

/** The blobs of a checkpoint that its model needs, without the outer optimizer's state. */
export const weightBlobs = (named: Readonly<Record<string, string>>): Readonly<Record<string, string>> =>
  Object.fromEntries(Object.entries(named).filter(([part]) => /^(parameters|tail)(\.\d+)?$/.test(part)));

/** The trained weights in a checkpoint. @throws HelioError HELIO-3001 if a blob is missing or damaged */
export async function readModel(
  blobs: BlobStore,
  named: Readonly<Record<string, string>>,
  fragments: readonly Fragment[],
): Promise<ParameterArrays> {
  const packed = fragments.map(
    ({ tensors }) => new Float32Array(tensors.reduce((sum, { elements }) => sum + elements, 0)),
  );
  const { pieces } = await openCheckpoint(blobs, weightBlobs(named), fragments);
  // The final model is θ plus `tail`, the offset to the weight average, if the run keeps one.
  for await (const { fragment, offset, data } of pieces) {
    const into = packed[fragment]!.subarray(offset);
    for (let i = 0; i < data.length; i++) into[i] = into[i]! + data[i]!;
  }
  return new Map(fragments.flatMap((fragment, i) => [...unpack(fragment, packed[i]!)]));
}

/** Like {@link readModel}, but holds one blob in memory at a time. The weights are in a file until `folder` is closed. */
export async function readModelToDisk(
  blobs: BlobStore,
  named: Readonly<Record<string, string>>,
  fragments: readonly Fragment[],
  folder: FloatFolder,
): Promise<ParameterArrays> {
  const starts = [0];
  for (const { tensors } of fragments) starts.push(tensors.reduce((sum, each) => sum + each.elements, starts.at(-1)!));
  const file = FloatFile.create(folder, starts.at(-1)!);
  const { pieces } = await openCheckpoint(blobs, weightBlobs(named), fragments);
  const buffer = new Float32Array(PIECE_ELEMENTS);
  for await (const { fragment, offset, data } of pieces)
    for (let begin = 0; begin < data.length; begin += PIECE_ELEMENTS) {
      const sum = buffer.subarray(0, Math.min(PIECE_ELEMENTS, data.length - begin));
      const at = starts[fragment]! + offset + begin;
      file.readInto(sum, at);
      for (let i = 0; i < sum.length; i++) sum[i] = sum[i]! + data[begin + i]!;
      file.set(sum, at);
    }
  const places = tensorOffsets(fragments);
  const sources = fragments.flatMap(({ tensors }, fragment) =>
    tensors.map((tensor) => {
      const at = starts[fragment]! + places.get(tensor.name)!.offset;
      return [tensor.name, sourceWithin(file, at, shapeOf(tensor))] as const;
    }),
  );
  return new LazyArrays(new Map(sources));
}

const read = async (blobs: BlobStore, hash: string) => readSafetensors(await blobs.get(hash), `blob ${hash}`);

async function* piecesIn(
  blobs: BlobStore,
  named: Readonly<Record<string, string>>,
  fragments: readonly Fragment[],
): AsyncGenerator<StatePiece> {
  const places = tensorOffsets(fragments);
  for (const [key, hash] of Object.entries(named)) {
    const [, file] = FILE.exec(key) ?? [];
    if (file === undefined) continue;
    const opened = await read(blobs, hash);
    for (const [name, tensor] of opened.tensors) {
      const data = tensor.read(0, elementsOf(tensor)) as Float32Array<ArrayBuffer>;
      if (file === FRAGMENTS) yield memoryPiece(name, data);
      else yield* parameterPiece(places, file as StatePart, name, data);
    }
  }
}

/** Splits `NAME#BEGIN` into name and offset. A plain name has offset 0. */
function splitName(name: string): readonly [string, number] {
  const at = name.lastIndexOf('#');
  return at < 0 ? [name, 0] : [name.slice(0, at), Number(name.slice(at + 1))];
}

function memoryPiece(name: string, data: Float32Array<ArrayBuffer>): StatePiece {
  const [fragment, offset] = splitName(name);
  return { part: 'memory', fragment: Number(fragment), offset, data };
}

/** Yields nothing for a tensor that the run does not have. */
function* parameterPiece(
  places: ReturnType<typeof tensorOffsets>,
  part: StatePart,
  name: string,
  data: Float32Array<ArrayBuffer>,
): Generator<StatePiece> {
  const [own, begin] = places.has(name) ? [name, 0] : splitName(name);
  const place = places.get(own);
  if (place === undefined) return;
  const isPart = own !== name && begin + data.length <= place.elements;
  if (!isPart && data.length !== place.elements) throw tensorSizeMismatch(own, data.length, place.elements);
  yield { part, fragment: place.fragment, offset: place.offset + begin, data };
}
