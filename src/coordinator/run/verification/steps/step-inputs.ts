/**
 * The inputs that decide a step check. An island keeps the settings and data that it got on joining, and a
 * queued challenge is about earlier work. After a change of these inputs, honest work would therefore look false.
 */
import { createHash } from 'node:crypto';
import { closeSync, openSync, readdirSync, readSync, statSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import type { Job } from '../../../../exchange/protocol/run-file/run-file.ts';
import { type Writing, writeInBackground, writeNow } from '../../../../util/files.ts';
import { movePaths } from '../../../config/job-paths.ts';

export const stepInputsSchema = z.object({
  settings: z.string(),
  /** Hashes of the data files' modification times and of their contents, from the first rented island on. */
  data: z.object({ modified: z.string(), content: z.string() }).exactOptional(),
});
export type StepInputs = z.output<typeof stepInputsSchema>;

const READ_BYTES = 2 ** 20;

const hashOf = (value: unknown): string => createHash('sha256').update(JSON.stringify(value)).digest('hex');
const statOf = (file: string) => statSync(file, { throwIfNoEntry: false });
const modifiedOf = (files: readonly string[]): string =>
  hashOf(regularFiles(files).map((file) => statOf(file)?.mtimeMs));

/** Replaces a folder of images with its files, except hidden ones such as a file manager's. */
const regularFiles = (files: readonly string[]): readonly string[] =>
  files.flatMap((file) => {
    const stat = statOf(file);
    if (stat?.isDirectory() !== true) return stat?.isFile() ? [file] : [];
    return readdirSync(file, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile() && !entry.name.startsWith('.'))
      .map(({ parentPath, name }) => path.join(parentPath, name))
      .sort();
  });

/** Omits the run's length, which changes no gradient, and local paths, which differ in a resumed run. */
export function hashSettings(job: Job, files: readonly string[]): string {
  const { model, data, inner, batch, context, islands, seed, dpo, outer } = movePaths(job, () => '');
  const encoding = [outer.upCodec, outer.errorFeedback, outer.proximal];
  const settings = [model, data, inner, batch, context, islands, seed, dpo, encoding];
  return hashOf([withSortedKeys(settings), files.map((file) => statOf(file)?.isDirectory() || statOf(file)?.size)]);
}

/** A run file that was written and read again may list its keys in another order. */
function withSortedKeys(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (Array.isArray(value)) return value.map(withSortedKeys);
  const entries = Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1));
  return Object.fromEntries(entries.map(([key, each]) => [key, withSortedKeys(each)]));
}

/** Reads the files without blocking the run. Rejects once `signal` is aborted. */
export async function hashData(files: readonly string[], signal: AbortSignal): Promise<Required<StepInputs>['data']> {
  const [modified, hash] = [modifiedOf(files), createHash('sha256')];
  await writeInBackground(
    reading(files, (bytes) => {
      signal.throwIfAborted();
      hash.update(bytes);
    }),
  );
  return { modified, content: hash.digest('hex') };
}

/** Reads the data only if their modification times have changed, as in a copy or an edit of the same size. */
export function hasSameInputs({ settings, data }: StepInputs, job: Job, files: readonly string[]): boolean {
  if (settings !== hashSettings(job, files)) return false;
  if (data === undefined || data.modified === modifiedOf(files)) return true;
  const hash = createHash('sha256');
  writeNow(reading(files, (bytes) => void hash.update(bytes)));
  return hash.digest('hex') === data.content;
}

function* reading(files: readonly string[], take: (bytes: Uint8Array) => void): Writing {
  const buffer = new Uint8Array(READ_BYTES);
  for (const file of regularFiles(files)) {
    const descriptor = openSync(file, 'r');
    try {
      for (let bytes = readSync(descriptor, buffer); bytes > 0; bytes = readSync(descriptor, buffer)) {
        take(buffer.subarray(0, bytes));
        yield;
      }
    } finally {
      closeSync(descriptor);
    }
  }
}
