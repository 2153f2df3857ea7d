import { existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import path from 'node:path';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { bytesOf as fileBytes, type Writing, writeFileAtomic, writeNow, writingPieces } from '../../util/files.ts';
import { parsedFile } from '../../util/parsed-files.ts';
import { elementsOf } from '../tensor/parameters.ts';
import type { Safetensors } from '../tensor/safetensors.ts';
import { openSafetensors } from '../tensor/safetensors-file.ts';
import { layOutSafetensors } from '../tensor/safetensors-layout.ts';
import type { TensorSource } from '../tensor/tensor-source.ts';
import { unusableModel } from './config-reader.ts';

/** Hugging Face weight files: `model.safetensors`, or `model-00001-of-0000N.safetensors` shards with an index. */

/** Far above those of published models. */
const MAX_CONFIG_BYTES = 2 ** 23;
const MAX_INDEX_BYTES = 2 ** 25;

/** Maximum shard size, as in `transformers`. A larger tensor gets its own shard. */
export const SHARD_BYTES = 5e9;

const SINGLE = 'model.safetensors';
const INDEX = 'model.safetensors.index.json';
const SHARD = /^model-\d{5,}-of-\d{5,}\.safetensors$/;
const UNFINISHED = /^model(-\d+-of-\d+)?\.safetensors\.\d+\.tmp$/;

type Tensors = ReadonlyMap<string, TensorSource>;

export interface Sharding {
  /** The maximum size of a shard. */
  readonly bytes: number;
  /** Writes the files of `shardsOf` in another way, if there are several. It needs `writeInBackground`. */
  readonly writeAll?: (names: readonly string[]) => Promise<void>;
}

/** Writes the shards, then the index, then removes shards left by an earlier save. */
export function writeShards(folder: string, tensors: Tensors, shardBytes: number): void {
  writeNow(writingShards(folder, tensors, { bytes: shardBytes }));
}

/** The steps of {@link writeShards}. */
export function* writingShards(folder: string, tensors: Tensors, { bytes, writeAll }: Sharding): Writing {
  removeAbandoned(folder);
  const shards = shardsOf(tensors, bytes);
  if (writeAll !== undefined && shards.size > 1) yield writeAll([...shards.keys()]);
  else
    for (const [name, shard] of shards)
      yield* writingPieces(path.join(folder, name), layOutSafetensors(shard).pieces(true));
  const map = Object.fromEntries([...shards].flatMap(([file, shard]) => [...shard.keys()].map((name) => [name, file])));
  const index = { metadata: { total_size: totalBytes(tensors) }, weight_map: map };
  if (shards.size === 1) rmSync(path.join(folder, INDEX), { force: true });
  else writeFileAtomic(path.join(folder, INDEX), `${JSON.stringify(index, null, 2)}\n`);
  removeOthers(folder, new Set(shards.keys()));
}

const digits = (number: number): string => String(number).padStart(5, '0');
const bytesOf = (tensor: TensorSource): number => tensor.stored?.byteLength ?? 4 * elementsOf(tensor);

export const totalBytes = (tensors: Tensors): number =>
  [...tensors.values()].reduce((sum, tensor) => sum + bytesOf(tensor), 0);

/** The bytes of a folder's weight files, which a save replaces. */
export const savedWeightBytes = (folder: string): number =>
  namesIn(folder)
    .filter((name) => name === SINGLE || SHARD.test(name) || UNFINISHED.test(name))
    .reduce((sum, name) => sum + fileBytes(path.join(folder, name)), 0);

const namesIn = (folder: string): readonly string[] => orUndefined(() => readdirSync(folder)) ?? [];

/** Removes the gigabytes that a killed process was writing. */
function removeAbandoned(folder: string): void {
  for (const name of namesIn(folder)) if (UNFINISHED.test(name)) rmSync(path.join(folder, name), { force: true });
}

/** Fills each shard with consecutive tensors up to the size limit. @returns the shards by file name */
export function shardsOf(tensors: Tensors, shardBytes: number): ReadonlyMap<string, Tensors> {
  let last = new Map<string, TensorSource>();
  let filled = 0;
  const shards = [last];
  for (const [name, tensor] of tensors) {
    const bytes = bytesOf(tensor);
    if (last.size > 0 && filled + bytes > shardBytes) {
      last = new Map();
      shards.push(last);
      filled = 0;
    }
    last.set(name, tensor);
    filled += bytes;
  }
  if (shards.length === 1) return new Map([[SINGLE, tensors]]);
  return new Map(shards.map((shard, i) => [`model-${digits(i + 1)}-of-${digits(shards.length)}.safetensors`, shard]));
}

/** Removes stale weight files. Call it last, because the tensors being saved may be read from them. */
function removeOthers(folder: string, kept: ReadonlySet<string>): void {
  for (const name of readdirSync(folder))
    if ((name === SINGLE || SHARD.test(name)) && !kept.has(name)) rmSync(path.join(folder, name), { force: true });
}

/** Removes a folder's weight files and their index. */
export function removeShards(folder: string): void {
  rmSync(path.join(folder, INDEX), { force: true });
  removeOthers(folder, new Set());
}

/** Lists a folder's weight files. @throws HelioError HELIO-3001 if the index names a path outside the folder */
export function weightFiles(folder: string): readonly string[] {
  const index = path.join(folder, INDEX);
  const names = existsSync(index) ? parsedFile(index, () => shardNamesIn(index)) : [SINGLE];
  return names.map((name) => path.join(folder, name));
}

function shardNamesIn(index: string): readonly string[] {
  let names: readonly unknown[];
  try {
    names = Object.values(
      (JSON.parse(readText(index, MAX_INDEX_BYTES)) as { weight_map: Record<string, unknown> }).weight_map,
    );
  } catch {
    throw unusableModel(index, 'it has no weight_map');
  }
  return [...new Set(names)].map((name) => {
    if (typeof name !== 'string' || path.basename(name) !== name)
      throw unusableModel(index, `it names ${String(name)}`);
    return name;
  });
}

/** The index of a folder's shards, whether or not it exists. */
export const indexIn = (folder: string): string => path.join(folder, INDEX);

/** The safetensors files that a file stands for: itself, or the shards that it lists if it is an index. */
export const filesBehind = (file: string): readonly string[] =>
  path.basename(file) === INDEX ? weightFiles(path.dirname(file)) : [file];

/** Opens a safetensors file, or all shards of an index as one. */
export const openShards = (file: string): Safetensors => openAsOne(filesBehind(file));

export function openAsOne(files: readonly string[]): Safetensors {
  const shards: Safetensors[] = [];
  const close = (): void => {
    for (const shard of shards) shard.close();
  };
  const missing = files.length > 1 ? files.find((file) => !existsSync(file)) : undefined;
  if (missing !== undefined)
    throw new HelioError(
      'HELIO-3001',
      `${missing} is missing, but ${INDEX} lists it.`,
      'Download or copy the model again.',
    );
  try {
    for (const file of files) shards.push(openSafetensors(file));
  } catch (error) {
    close();
    throw error;
  }
  return {
    metadata: Object.fromEntries(shards.flatMap(({ metadata }) => Object.entries(metadata))),
    shapes: new Map(shards.flatMap(({ shapes }) => [...shapes])),
    types: new Map(shards.flatMap(({ types }) => [...types])),
    tensors: new Map(shards.flatMap(({ tensors }) => [...tensors])),
    read: (name) => (shards.findLast(({ tensors }) => tensors.has(name)) ?? shards[0]!).read(name),
    close,
  };
}

/** @throws HelioError HELIO-3001 if the file cannot be read */
export function readText(file: string, maxBytes: number = MAX_CONFIG_BYTES): string {
  try {
    if (statSync(file).size <= maxBytes) return readFileSync(file, 'utf8');
  } catch (error) {
    throw unusableModel(file, `it cannot be read (${(error as NodeJS.ErrnoException).code ?? 'unknown error'})`);
  }
  throw unusableModel(file, `it has more than ${maxBytes / 2 ** 20} MiB`, 'Check that it is the right file.');
}
