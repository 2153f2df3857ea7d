/** Hashes large files, so that several are hashed at once, or one while another thread writes it. */
import { createHash, type Hash } from 'node:crypto';
import { closeSync, openSync, readSync } from 'node:fs';
import { explainSystemError } from './errors.ts';
import { answerCalls } from './remote-calls.ts';
import { callerPort } from './threads.ts';

/** Bytes in memory, or a range of a file. */
export type Span = Uint8Array | { readonly file: string; readonly begin: number; readonly length: number };

const buffer = new Uint8Array(2 ** 18);
const followed = new Map<number, { readonly hash: Hash; bytes: number }>();

/** Hashes the bytes from `begin` on, up to `end` or the file's end. @returns where it stopped */
function hashRange(hash: Hash, descriptor: number, begin: number, end = Number.POSITIVE_INFINITY): number {
  for (let position = begin; ;) {
    const got = readSync(descriptor, buffer, { position, length: Math.min(buffer.length, end - position) });
    if (got === 0) return position;
    hash.update(buffer.subarray(0, got));
    position += got;
  }
}

/** Reads to the file's current end. @returns the SHA-256 of all its bytes so far, in hexadecimal */
function catchUp(descriptor: number): string {
  const file = followed.get(descriptor) ?? { hash: createHash('sha256'), bytes: 0 };
  followed.set(descriptor, file);
  file.bytes = hashRange(file.hash, descriptor, file.bytes);
  return file.hash.copy().digest('hex');
}

/** @returns for each list of spans, the SHA-256 of their bytes in hexadecimal */
function hashSpans(lists: readonly (readonly Span[])[]): readonly string[] {
  return lists.map((spans) => {
    const hash = createHash('sha256');
    for (const span of spans) {
      if (span instanceof Uint8Array) hash.update(span);
      else hashFileSpan(hash, span);
    }
    return hash.digest('hex');
  });
}

function hashFileSpan(hash: Hash, { file, begin, length }: Exclude<Span, Uint8Array>): void {
  let descriptor: number | undefined;
  try {
    descriptor = openSync(file, 'r');
    if (hashRange(hash, descriptor, begin, begin + length) < begin + length) throw new Error('the file was truncated');
  } catch (error) {
    throw explainSystemError(error, `read ${file}`);
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

answerCalls(callerPort(), { catchUp, hashSpans }, () => []);
