import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { readFile } from 'node:fs/promises';
import type { Span } from './checksum-thread.ts';
import { explainSystemError } from './errors.ts';
import { bytesOf } from './files.ts';
import { callInThreads } from './threads.ts';

const CHUNK_BYTES = 2 ** 20;

export const CHECKSUM_THREAD = new URL('./checksum-thread', import.meta.url);

/** @throws HelioError if the file cannot be read */
export async function fileSha256(file: string): Promise<Buffer> {
  const hash = createHash('sha256');
  try {
    // A folder may have a million small images, and a stream allocates a whole chunk for each.
    if (bytesOf(file) < CHUNK_BYTES) return hash.update(await readFile(file)).digest();
    for await (const chunk of createReadStream(file, { highWaterMark: CHUNK_BYTES })) hash.update(chunk);
  } catch (error) {
    throw explainSystemError(error, `read ${file}`);
  }
  return hash.digest();
}

/** {@link fileSha256} in hexadecimal. */
export const fileSha256Hex = async (file: string): Promise<string> => (await fileSha256(file)).toString('hex');

/**
 * For each list of spans, the SHA-256 of their bytes in hexadecimal. All cores hash at once.
 * @param listsPerCall the lists that a thread takes at a time
 * @throws HelioError if a file cannot be read
 */
export async function hashInThreads(
  lists: readonly (readonly Span[])[],
  listsPerCall: number,
  signal?: AbortSignal,
): Promise<readonly string[]> {
  const calls = Array.from({ length: Math.ceil(lists.length / listsPerCall) }, (_, i) => [
    lists.slice(i * listsPerCall, (i + 1) * listsPerCall),
  ]);
  return (await callInThreads<readonly string[]>(CHECKSUM_THREAD, 'hashSpans', calls, signal)).flat();
}
