/**
 * A host's main thread holds a run's settings, and its base model's configuration and list of tensors, which a reader has
 * parsed. So the reader checks their sizes first.
 */
import { closeSync, openSync, readdirSync, readSync } from 'node:fs';
import path from 'node:path';
import { modelChain } from '../../coordinator/config/model-chain.ts';
import { writeRunFile } from '../../coordinator/config/run-file.ts';
import { placeOfModel } from '../../data/hub/model.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { ADAPTER_CONFIG } from '../../ml/models/adapter-config.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { bytesOf } from '../../util/files.ts';
import { bytes } from '../../util/format.ts';

/** About 100,000 tensors. A dense 70 B model has 700. */
const MAX_HEADER_BYTES = 2 ** 24;

/** A published model's has a few kilobytes, or a few hundred with a list of quantized modules. */
const MAX_CONFIG_BYTES = 2 ** 20;

/** Aliases, indentation and absolute paths can make the stored file far larger than the submitted one. */
const MAX_RUN_FILE_CHARS = 2 ** 20;

/** Zero for a damaged file, which the reader of the weights reports. */
function headerBytesOf(file: string): number {
  const descriptor = openSync(file, 'r');
  try {
    const start = Buffer.alloc(8);
    readSync(descriptor, start);
    const length = Number(start.readBigUInt64LE());
    return readSync(descriptor, start, 0, 1, BigInt(Math.min(length, 2 ** 50))) === 0 ? 0 : length;
  } finally {
    closeSync(descriptor);
  }
}

/** @param job a submitted one, whose base model has been downloaded @throws HelioError HELIO-1001, HELIO-3001 */
export function requireSmallJob(job: Job): void {
  const { length } = writeRunFile(job);
  if (length > MAX_RUN_FILE_CHARS)
    throw new HelioError(
      'HELIO-1001',
      `With its aliases and paths written out, the run file has ${bytes(length)}, and the limit is ${bytes(MAX_RUN_FILE_CHARS)}.`,
      'Name a folder or a pattern instead of many files, and shorten long lists.',
    );
  const { base } = job.model;
  if (base === undefined) return;
  const chain = modelChain(placeOfModel(base, '/'));
  for (const name of ['config.json', 'preprocessor_config.json', ADAPTER_CONFIG]) {
    const size = Math.max(...chain.map((folder) => bytesOf(path.join(folder, name))));
    if (size > MAX_CONFIG_BYTES)
      throw new HelioError(
        'HELIO-3001',
        `The ${name} of ${base} has ${bytes(size)}, and a host reads at most ${bytes(MAX_CONFIG_BYTES)}.`,
        'Remove the keys that the model does not use.',
      );
  }
  const files = chain.flatMap((folder) =>
    (orUndefined(() => readdirSync(folder)) ?? [])
      .filter((name) => name.endsWith('.safetensors'))
      .map((name) => path.join(folder, name)),
  );
  const total = files.reduce((sum, file) => sum + (orUndefined(() => headerBytesOf(file)) ?? 0), 0);
  if (total > MAX_HEADER_BYTES)
    throw new HelioError(
      'HELIO-3001',
      `The safetensors headers of ${base} have ${bytes(total)}, and a host reads at most ${bytes(MAX_HEADER_BYTES)}.`,
      'Save the model again without metadata, or stack its tensors.',
    );
}
