import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { explainSystemError } from './errors.ts';
import { bytesOf } from './files.ts';

const CHUNK_BYTES = 2 ** 20;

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
