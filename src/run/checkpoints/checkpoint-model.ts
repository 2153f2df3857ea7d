import path from 'node:path';
import { writeRunFile } from '../../config/run-file.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import { unpack } from '../../outer/fragments.ts';
import { writeWhole } from '../../util/files.ts';
import { type PreparedRun, withTrained } from '../prepare/prepare-run.ts';
import { openCheckpoint } from './run-checkpoint.ts';
import { savePreparation, saveTrained } from './trained-model.ts';

/**
 * Writes a checkpoint's model to an empty folder, in the same layout as a finished run.
 * @param named the checkpoint's blob hashes by part
 * @throws HelioError HELIO-3001 if a blob is missing or damaged
 */
export async function writeCheckpointModel(
  folder: string,
  prepared: PreparedRun,
  blobs: BlobStore,
  named: Readonly<Record<string, string>>,
): Promise<void> {
  const { fragments, job } = prepared;
  const ended = Object.fromEntries(Object.entries(named).filter(([part]) => /^(parameters|tail)(\.\d+)?$/.test(part)));
  const packed = fragments.map(
    ({ tensors }) => new Float32Array(tensors.reduce((sum, { elements }) => sum + elements, 0)),
  );
  const { pieces } = await openCheckpoint(blobs, ended, fragments);
  // The final model is θ plus `tail`, the offset to the weight average, if the run keeps one.
  for await (const { fragment, offset, data } of pieces) {
    const into = packed[fragment]!.subarray(offset);
    for (let i = 0; i < data.length; i++) into[i] = into[i]! + data[i]!;
  }
  const trained = new Map(fragments.flatMap((fragment, i) => [...unpack(fragment, packed[i]!)]));
  writeWhole(path.join(folder, 'run.yaml'), writeRunFile(job));
  savePreparation(folder, prepared);
  saveTrained(folder, prepared, withTrained(prepared, trained));
}
