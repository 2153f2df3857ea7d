import { createHash } from 'node:crypto';
import { closeSync, mkdtempSync, openSync, readSync, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { cacheTagText, type HeldBytes } from '../../../protocol/cached-base.ts';
import type { Content, Sink } from '../../../protocol/frame.ts';
import { requireDiskSpace } from '../../../util/disk-space.ts';
import { explainSystemError } from '../../../util/errors.ts';
import { bytes as bytesText } from '../../../util/format.ts';
import type { BaseCache } from './base-cache.ts';

export interface BaseFileOptions {
  /** Opens a cache entry for reading, instead of creating a file. */
  readonly isCached?: boolean;
  /** Called when the content matches its hash. @returns the file's path in the cache, or undefined if it is not kept */
  readonly keep?: (hash: string) => string | undefined;
}

/** Streams frozen base weights to a file. They may exceed memory, and the trainer reads them one tensor at a time. */
export class BaseFile implements Sink {
  #file: string;
  readonly length: number;
  readonly #descriptor: number;
  #keep: BaseFileOptions['keep'];
  #isCached: boolean;
  #isOpen = true;

  constructor(file: string, length: number, { isCached = false, keep }: BaseFileOptions = {}) {
    this.#file = file;
    this.length = length;
    this.#isCached = isCached;
    this.#keep = keep;
    this.#descriptor = openSync(file, isCached ? 'r' : 'w+', 0o600);
  }

  get file(): string {
    return this.#file;
  }

  /** Moves a verified download into the cache, or deletes a damaged file so that it is downloaded again. */
  checked(hash: string | null): void {
    if (!this.#isOpen) return;
    if (hash === null) return removeFile(this.#file);
    const kept = this.#keep?.(hash);
    this.#keep = undefined;
    this.#file = kept ?? this.#file;
    this.#isCached ||= kept !== undefined;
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
    if (!this.#isCached) removeFile(this.#file);
  }
}

function removeFile(file: string): void {
  try {
    rmSync(file, { force: true });
  } catch {
    // A leftover file only wastes space: no base is used without verification.
  }
}

/** The base models of one run: cache entries, or else temporary files that are deleted on close. */
export class BaseFiles {
  readonly #cache: BaseCache | undefined;
  readonly #say: (sentence: string) => void;
  /** Hashes whose cached copy could not be used. They are not announced again, even if the file cannot be deleted. */
  readonly #unusable = new Set<string>();
  #folder: string | undefined;
  #newest: readonly BaseFile[] = [];
  #count = 0;

  constructor(cache?: BaseCache, say: (sentence: string) => void = () => {}) {
    this.#cache = cache;
    this.#say = say;
  }

  /** Identifies the cached base models to the coordinator, as completed downloads; most recently used first. */
  tags(): readonly HeldBytes[] {
    return (this.#cache?.list() ?? [])
      .filter(({ hash, bytes }) => bytes > 0 && !this.#unusable.has(hash))
      .map(({ hash, bytes }) => ({ hash: createHash('sha256').update(cacheTagText(hash)).digest('hex'), bytes }));
  }

  /** Opens a cached base, which the caller must verify. */
  cached(hash: string): BaseFile | undefined {
    const entry = this.#cache?.use(hash);
    if (entry === undefined) return undefined;
    this.#unusable.add(hash);
    const keep = (): string => {
      this.#unusable.delete(hash);
      this.#say(`using the cached base model (${bytesText(entry.bytes)})`);
      return entry.file;
    };
    try {
      return this.#retain(new BaseFile(entry.file, entry.bytes, { isCached: true, keep }));
    } catch {
      return undefined;
    }
  }

  /** Storage for any download: a file for a base model, otherwise memory. */
  readonly sink = ({ kind }: Content, bytes: number): Sink =>
    kind === 'base' ? this.make(bytes) : new Uint8Array(bytes);

  /** Creates a file for a new download. @throws HelioError HELIO-3002 if the disk cannot hold it */
  make(bytes: number): BaseFile {
    const remedy =
      this.#cache === undefined
        ? 'Free some space there.'
        : 'Free some space, for example with `heliotrope cache clear`, or set HELIOTROPE_HOME to another disk.';
    requireDiskSpace('the base model', bytes, this.#cache?.folder ?? tmpdir(), remedy);
    return this.#retain(this.#makeInCache(bytes) ?? this.#makeTemporary(bytes));
  }

  close(): void {
    for (const file of this.#newest) file.close();
    this.#newest = [];
    if (this.#folder !== undefined) rmSync(this.#folder, { recursive: true, force: true });
    this.#folder = undefined;
  }

  /** The previous file is retained too, because its download may resume after a reconnection. */
  #retain(file: BaseFile): BaseFile {
    for (const old of this.#newest.slice(1)) old.close();
    this.#newest = [file, ...this.#newest.slice(0, 1)];
    return file;
  }

  #makeInCache(bytes: number): BaseFile | undefined {
    const cache = this.#cache;
    if (cache === undefined) return undefined;
    return this.#optionally(cache, () => {
      const file = cache.newDownload();
      const admit = (hash: string): string | undefined => {
        const kept = cache.admit(file, hash, bytes);
        if (kept === undefined && cache.maxBytes > 0)
          this.#say(
            `the base model (${bytesText(bytes)}) does not fit in the cache and is deleted at exit; see \`heliotrope cache\``,
          );
        return kept;
      };
      return new BaseFile(file, bytes, { keep: (hash) => this.#optionally(cache, () => admit(hash)) });
    });
  }

  /** A cache that cannot be written does not stop the island. */
  #optionally<T>({ folder }: BaseCache, work: () => T): T | undefined {
    try {
      return work();
    } catch (error) {
      this.#say(`cannot cache the base model in ${folder} (${(error as NodeJS.ErrnoException).code})`);
      return undefined;
    }
  }

  #makeTemporary(bytes: number): BaseFile {
    try {
      this.#folder ??= mkdtempSync(path.join(tmpdir(), 'heliotrope-base-'));
      return new BaseFile(path.join(this.#folder, `${this.#count++}.safetensors`), bytes);
    } catch (error) {
      throw explainSystemError(error, 'store the base model in the temporary folder');
    }
  }
}
