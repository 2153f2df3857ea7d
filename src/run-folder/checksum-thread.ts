/** Hashes files while another thread writes them. `written-checksums.ts` starts it. */
import { createHash, type Hash } from 'node:crypto';
import { readSync } from 'node:fs';
import { answerCalls } from '../util/remote-calls.ts';
import { callerPort } from '../util/threads.ts';

const buffer = new Uint8Array(2 ** 18);
const files = new Map<number, { readonly hash: Hash; bytes: number }>();

/** Reads to the file's current end. @returns the SHA-256 of all its bytes so far, in hexadecimal */
function catchUp(descriptor: number): string {
  const file = files.get(descriptor) ?? { hash: createHash('sha256'), bytes: 0 };
  files.set(descriptor, file);
  for (;;) {
    const got = readSync(descriptor, buffer, { position: file.bytes });
    if (got === 0) return file.hash.copy().digest('hex');
    file.hash.update(buffer.subarray(0, got));
    file.bytes += got;
  }
}

answerCalls(callerPort(), { catchUp }, () => []);
