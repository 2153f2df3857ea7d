import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { HelioError } from '../util/errors.ts';
import { decodeTokens, type TokenStream } from './token-stream.ts';

/**
 * Tokens in a file of little-endian uint16 (highest bit: masked) or uint32. Node has no mmap, but positioned reads use
 * the page cache just as well, and nothing is held in the process.
 *
 * @throws HelioError HELIO-3001 when the file has an unexpected size
 */
export class TokenFile implements TokenStream {
  readonly length: number;
  readonly #descriptor: number;
  readonly #bytesPerToken: 2 | 4;

  constructor(file: string, length: number, bytesPerToken: 2 | 4) {
    this.#descriptor = openSync(file, 'r');
    this.#bytesPerToken = bytesPerToken;
    this.length = length;
    const { size } = fstatSync(this.#descriptor);
    if (size === length * bytesPerToken) return;
    this.close();
    throw new HelioError(
      'HELIO-3001',
      `${file} has ${size} bytes instead of ${length * bytesPerToken}.`,
      'Delete its folder: the text is then tokenized again.',
    );
  }

  read(from: number, count: number): Uint32Array {
    const bytes = new Uint8Array(count * this.#bytesPerToken);
    for (let at = 0; at < bytes.length; ) {
      const got = readSync(this.#descriptor, bytes, at, bytes.length - at, from * this.#bytesPerToken + at);
      if (got === 0) throw new RangeError(`tokens ${from} to ${from + count} of ${this.length}`);
      at += got;
    }
    return decodeTokens(this.#bytesPerToken === 4 ? new Uint32Array(bytes.buffer) : new Uint16Array(bytes.buffer));
  }

  close(): void {
    closeSync(this.#descriptor);
  }
}
