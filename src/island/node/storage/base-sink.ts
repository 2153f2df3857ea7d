import {
  closeSync,
  constants,
  fstatSync,
  fsync,
  fsyncSync,
  ftruncateSync,
  openSync,
  readSync,
  rmSync,
  writeSync,
} from 'node:fs';
import { promisify } from 'node:util';
import type { Sink } from '../../../exchange/protocol/frame.ts';
import { PIECE_BYTES } from '../../../exchange/protocol/hash.ts';
import { explainSystemError } from '../../../util/errors.ts';

export interface BaseFileOptions {
  /** Opens a cache entry for reading, instead of creating a file. */
  readonly isCached?: boolean;
  /** With it, the file stands for the whole payload, even if it holds another form of it. */
  readonly verifiedHash?: Sink['verifiedHash'];
  /** Continues the file if it exists, and leaves it for the next process unless it has been verified. */
  readonly isResumable?: boolean;
  /** Called when the content matches its hash. @returns the file's path in the cache, or undefined if it is not kept */
  readonly keep?: (hash: string) => string | undefined;
}

/** Streams frozen base weights to a file. They may exceed memory, and the trainer reads them one tensor at a time. */
export class BaseFile implements Sink {
  #file: string;
  readonly length: number;
  readonly verifiedHash: Sink['verifiedHash'];
  readonly #descriptor: number;
  #keep: BaseFileOptions['keep'];
  #isCached: boolean;
  #isResumable: boolean;
  #isOpen = true;
  #isDamaged = false;

  constructor(
    file: string,
    length: number,
    { isCached = false, isResumable = false, keep, verifiedHash }: BaseFileOptions = {},
  ) {
    this.#file = file;
    this.length = length;
    this.verifiedHash = verifiedHash;
    this.#isCached = isCached;
    this.#keep = keep;
    this.#isResumable = isResumable;
    this.#descriptor = openSync(
      file,
      isCached ? 'r' : isResumable ? constants.O_RDWR | constants.O_CREAT : 'w+',
      0o600,
    );
  }

  /** Whether a transfer can still be received into this file, or taken from it. */
  get isUsable(): boolean {
    return this.#isOpen && !this.#isDamaged;
  }

  /** The offset at which a transfer can resume. A download is written in order, so its size is its progress. */
  get heldBytes(): number {
    if (this.verifiedHash !== undefined) return this.length;
    const { size } = fstatSync(this.#descriptor);
    return size >= this.length ? this.length : size - (size % PIECE_BYTES);
  }

  /** Whether the next process can continue this download. */
  protected get hasProgress(): boolean {
    return this.heldBytes > 0;
  }

  get file(): string {
    return this.#file;
  }

  /** Moves a verified download into the cache, or deletes a damaged file so that it is downloaded again. */
  checked(hash: string | null): void {
    if (!this.#isOpen) return;
    this.#isResumable = false;
    this.#isDamaged = hash === null;
    if (hash === null) return removeFile(this.#file);
    const kept = this.#keep?.(hash);
    this.#keep = undefined;
    this.#file = kept ?? this.#file;
    this.#isCached ||= kept !== undefined;
  }

  set(piece: Uint8Array, offset: number): void {
    try {
      this.#requireOpen();
      for (let at = 0; at < piece.length;) at += writeSync(this.#descriptor, piece, at, piece.length - at, offset + at);
    } catch (error) {
      throw explainSystemError(error, `store the base model in ${this.file}`);
    }
  }

  subarray(begin: number, end: number): Uint8Array {
    this.#requireOpen();
    const bytes = new Uint8Array(Math.min(end, this.length) - begin);
    for (let at = 0; at < bytes.length;) {
      const got = readSync(this.#descriptor, bytes, at, bytes.length - at, begin + at);
      if (got === 0) throw explainSystemError(new Error('the file was truncated'), `read ${this.file}`);
      at += got;
    }
    return bytes;
  }

  protected flush(): Promise<void> {
    return promisify(fsync)(this.#descriptor);
  }

  protected flushNow(): void {
    fsyncSync(this.#descriptor);
  }

  protected truncate(): void {
    ftruncateSync(this.#descriptor);
  }

  /** Throws once the file is closed, because its descriptor may have been reused for another file. */
  #requireOpen(): void {
    if (!this.#isOpen) throw explainSystemError(new Error('a newer download has replaced it'), `use ${this.file}`);
  }

  close(): void {
    const isKept = this.#isCached || this.#isDamaged || (this.#isResumable && this.hasProgress);
    this.#isOpen = false;
    closeSync(this.#descriptor);
    if (!isKept) removeFile(this.#file);
  }
}

export function removeFile(file: string): void {
  try {
    rmSync(file, { force: true });
  } catch {
    // A leftover file only wastes space: no base is used without verification.
  }
}
