import { readdirSync, readlinkSync, statSync } from 'node:fs';
import path from 'node:path';
import { orUndefined } from '../../src/util/attempt.ts';

const POLL_MS = 1_000;

const entriesOf = (folder: string, recursive = false): readonly string[] =>
  (orUndefined(() => readdirSync(folder, { recursive, encoding: 'utf8' })) ?? []).map((name) =>
    path.join(folder, name),
  );

/** The allocated bytes of the files in a folder, including unnamed ones that a process holds open. */
function usedBytes(folder: string): number {
  const open = entriesOf('/proc')
    .filter((entry) => /\d$/.test(entry))
    .flatMap((entry) => entriesOf(path.join(entry, 'fd')))
    .filter((link) => orUndefined(() => readlinkSync(link))?.startsWith(`${folder}/`));
  const files = [...entriesOf(folder, true), ...open].flatMap((file) => orUndefined(() => statSync(file)) ?? []);
  return [...new Map(files.map(({ ino, blocks }) => [ino, 512 * blocks])).values()].reduce((a, b) => a + b, 0);
}

/** Samples a folder's disk use. @returns a function that stops, and gives the largest sample in bytes */
export function watchDisk(folder: string): () => number {
  let peakBytes = 0;
  const sample = (): void => {
    peakBytes = Math.max(peakBytes, usedBytes(folder));
  };
  const timer = setInterval(sample, POLL_MS).unref();
  return () => {
    clearInterval(timer);
    sample();
    return peakBytes;
  };
}
