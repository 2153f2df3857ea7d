import { closeSync, mkdtempSync, openSync, readSync, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Sink } from '../../../protocol/frame.ts';
import { explainSystemError } from '../../../util/errors.ts';

/** Streams frozen base weights to a file. They may exceed memory, and the trainer reads them one tensor at a time. */
export class BaseFile implements Sink {
  readonly file: string;
  readonly length: number;
  readonly #descriptor: number;
  #isOpen = true;

  constructor(file: string, length: number) {
    this.file = file;
    this.length = length;
    this.#descriptor = openSync(file, 'w+', 0o600);
  }

  set(piece: Uint8Array, offset: number): void {
    try {
      this.#requireOpen();
      for (let at = 0; at < piece.length; )
        at += writeSync(this.#descriptor, piece, at, piece.length - at, offset + at);
    } catch (error) {
      throw explainSystemError(error, `store the base model in ${this.file}`);
    }
  }

  subarray(begin: number, end: number): Uint8Array {
    this.#requireOpen();
    const bytes = new Uint8Array(Math.min(end, this.length) - begin);
    for (let at = 0; at < bytes.length; ) {
      const got = readSync(this.#descriptor, bytes, at, bytes.length - at, begin + at);
      if (got === 0) throw explainSystemError(new Error('the file was truncated'), `read ${this.file}`);
      at += got;
    }
    return bytes;
  }

  /** Throws once the file is closed, because its descriptor may have been reused for another file. */
  #requireOpen(): void {
    if (!this.#isOpen) throw explainSystemError(new Error('a newer download has replaced it'), `use ${this.file}`);
  }

  close(): void {
    this.#isOpen = false;
    closeSync(this.#descriptor);
    rmSync(this.file, { force: true });
  }
}

/** The base models downloaded during a run, in a temporary folder that is deleted on close. */
export class BaseFiles {
  #folder: string | undefined;
  #newest: readonly BaseFile[] = [];
  #count = 0;

  /** Creates a file for a new download. The previous one is retained, because it may resume after a reconnection. */
  make(bytes: number): BaseFile {
    try {
      this.#folder ??= mkdtempSync(path.join(tmpdir(), 'heliotrope-base-'));
      const made = new BaseFile(path.join(this.#folder, `${this.#count++}.safetensors`), bytes);
      for (const old of this.#newest.slice(1)) old.close();
      this.#newest = [made, ...this.#newest.slice(0, 1)];
      return made;
    } catch (error) {
      throw explainSystemError(error, 'store the base model in the temporary folder');
    }
  }

  close(): void {
    for (const file of this.#newest) file.close();
    this.#newest = [];
    if (this.#folder !== undefined) rmSync(this.#folder, { recursive: true, force: true });
    this.#folder = undefined;
  }
}
