/**
 * Lets an island that shares its host's disk read the base from the host's own model file, in place of a copy. The host
 * records which file has the tensors of which content hash. A record holds while its file has the same fingerprint.
 */
import path from 'node:path';
import { z } from 'zod';
import { elementsOf } from '../../../ml/tensor/parameters.ts';
import { openSafetensors } from '../../../ml/tensor/safetensors-file.ts';
import type { TensorSource } from '../../../ml/tensor/tensor-source.ts';
import type { BaseOffer } from '../../../protocol/base-offer.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import { BaseFile } from './base-sink.ts';
import { fingerprintOf } from './verified-bases.ts';

const recordSchema = z.object({ file: z.string(), fingerprint: z.string() });
export type LocalBase = z.output<typeof recordSchema>;

/** The first values of each tensor tell whether a file that the host holds open is still the one at its path. */
const SAMPLE_ELEMENTS = 256;

/** What this machine knows about the bases that it has hosted. */
export const baseHashesFolder = (stateFolder: string): string => path.join(stateFolder, 'base-hashes');

const recordFile = (stateFolder: string, hash: string): string =>
  path.join(baseHashesFolder(stateFolder), `${hash}.place.json`);

/** Undefined unless one large file has all these tensors, unchanged and under these names. */
export function localBaseOf(tensors: ReadonlyMap<string, TensorSource>): LocalBase | undefined {
  const file = tensors.values().next().value?.place?.file;
  const fingerprint = file && fingerprintOf(file);
  const opened = fingerprint ? orUndefined(() => openSafetensors(file!)) : undefined;
  if (opened === undefined) return undefined;
  const isStored = ([name, tensor]: readonly [string, TensorSource]): boolean => {
    const stored = opened.tensors.get(name);
    if (tensor.place?.file !== file || stored?.place?.begin !== tensor.place!.begin) return false;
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
  if (record === undefined || fingerprintOf(record.file) !== record.fingerprint) return undefined;
  return orUndefined(() => new LocalBaseFile(record.file, bytes, { isCached: true, verifiedHash: hash }));
}
