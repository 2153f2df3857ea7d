/**
 * Lets an island that shares its host's disk read the base from the host's own model files, in place of a copy. The host
 * records which file, or which index of shards, has the tensors of which content hash. A record holds while the files
 * have the same fingerprint.
 */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import type { BaseOffer } from '../../../exchange/protocol/base-offer.ts';
import { filesBehind, indexIn, openShards } from '../../../ml/models/shards.ts';
import { elementsOf } from '../../../ml/tensor/parameters.ts';
import type { TensorSource } from '../../../ml/tensor/tensor-source.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import { BaseFile } from './base-sink.ts';
import { fingerprintOf } from './verified-bases.ts';

const recordSchema = z.object({ file: z.string(), fingerprint: z.string() });
export type LocalBase = z.output<typeof recordSchema>;

/** The first values of each tensor tell whether a file that the host holds open is still the one at its path. */
const SAMPLE_ELEMENTS = 256;

/** The folder with the hashes of the bases that this machine has hosted. */
export const baseHashesFolder = (stateFolder: string): string => path.join(stateFolder, 'base-hashes');

const recordFile = (stateFolder: string, hash: string): string =>
  path.join(baseHashesFolder(stateFolder), `${hash}.place.json`);

/** Covers a file, or an index and its shards. Undefined if they are small or unreadable. */
function fingerprintOfShards(file: string): string | undefined {
  return orUndefined(() => {
    const files = [...new Set([file, ...filesBehind(file)])];
    const large = files.map(fingerprintOf);
    if (large.every((each) => each === undefined)) return undefined;
    return large.map((each, i) => each ?? createHash('sha256').update(readFileSync(files[i]!)).digest('hex')).join();
  });
}

/** Undefined unless one large file or the shards of one folder have all these tensors, unchanged and under these names. */
export function localBaseOf(tensors: ReadonlyMap<string, TensorSource>): LocalBase | undefined {
  const [first, ...others] = new Set([...tensors.values()].map(({ place }) => place?.file));
  const file = first && others.length > 0 ? indexIn(path.dirname(first)) : first;
  const fingerprint = file && fingerprintOfShards(file);
  const opened = fingerprint ? orUndefined(() => openShards(file!)) : undefined;
  if (opened === undefined) return undefined;
  const isStored = ([name, tensor]: readonly [string, TensorSource]): boolean => {
    const stored = opened.tensors.get(name);
    if (stored?.place === undefined || !isDeepStrictEqual(stored.place, tensor.place)) return false;
    const sample = (source: TensorSource): string =>
      source.read(0, Math.min(SAMPLE_ELEMENTS, elementsOf(source))).join();
    return stored.shape.join() === tensor.shape.join() && sample(stored) === sample(tensor);
  };
  // With these keys, an engine would read the tensors as quantized ones.
  const isPlain = (opened.metadata.quantization ?? opened.metadata.quantization_config) === undefined;
  const isLocal = isPlain && orUndefined(() => [...tensors].every(isStored));
  opened.close();
  return isLocal ? { file: path.resolve(file!), fingerprint: fingerprint! } : undefined;
}

/** A read-only state folder only means that islands copy the base. */
export function recordLocalBase(stateFolder: string, hash: string, base: LocalBase): void {
  orUndefined(() => writeFileAtomic(recordFile(stateFolder, hash), `${JSON.stringify(base)}\n`));
}

/** Stands for the offered base. The file is the user's, and is never changed or deleted. */
class LocalBaseFile extends BaseFile {
  override checked(): void {}
}

/** Only for a run on this machine: any other host could have an island train on a private model whose hash it knows. */
export function openLocalBase(stateFolder: string, { hash, bytes }: BaseOffer): BaseFile | undefined {
  const record = readRebuildable(recordFile(stateFolder, hash), recordSchema);
  if (record === undefined || fingerprintOfShards(record.file) !== record.fingerprint) return undefined;
  return orUndefined(() => new LocalBaseFile(record.file, bytes, { isCached: true, verifiedHash: hash }));
}
