import { closeSync, openSync } from 'node:fs';
import { orUndefined } from '../../util/attempt.ts';
import { CHECKSUM_THREAD } from '../../util/file-hash.ts';
import { type Writing, type Written, writeInBackground } from '../../util/files.ts';
import { ThreadClient } from '../../util/threads.ts';

/** The thread is told of new bytes in steps of this size. A smaller file is hashed in less time than it needs to start. */
const STEP_BYTES = 2 ** 24;

/**
 * Like `writeInBackground`, while a thread hashes what has been written. Hashing takes as long as merging and writing
 * a model, and the new bytes are still in memory.
 * @returns the SHA-256 of each large file in hexadecimal, by its path; a file that could not be hashed is left out
 */
export async function writeWithChecksums(writing: Writing): Promise<ReadonlyMap<string, string>> {
  const followed = new Map<string, { readonly descriptor: number | undefined; readonly bytes: number }>();
  let thread: ThreadClient | undefined;
  const catchUp = async (descriptor: number | undefined): Promise<string | undefined> => {
    if (descriptor === undefined) return undefined;
    thread ??= new ThreadClient(CHECKSUM_THREAD, 'checksum');
    return thread.call<string>('catchUp', [descriptor]);
  };
  const follow = ({ file, temporary, bytes }: Written): void => {
    const known = followed.get(file);
    if (bytes - (known?.bytes ?? 0) < STEP_BYTES) return;
    const descriptor = known === undefined ? orUndefined(() => openSync(temporary, 'r')) : known.descriptor;
    followed.set(file, { descriptor, bytes });
    // The last call reads whatever this one has missed.
    catchUp(descriptor).catch(() => {});
  };
  try {
    await writeInBackground(writing, follow);
    const checksums = new Map<string, string>();
    for (const [file, { descriptor }] of followed) {
      const checksum = await catchUp(descriptor).catch(() => undefined);
      if (checksum !== undefined) checksums.set(file, checksum);
    }
    return checksums;
  } finally {
    await thread?.end();
    for (const { descriptor } of followed.values()) if (descriptor !== undefined) closeSync(descriptor);
  }
}
