import { createHash } from 'node:crypto';
import { closeSync, constants, fstatSync, mkdtempSync, openSync, readSync, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { BaseOffer } from '../../../protocol/base-offer.ts';
import { cacheTagText, type HeldBytes } from '../../../protocol/cached-base.ts';
import type { Content, Sink } from '../../../protocol/frame.ts';
import { PIECE_BYTES } from '../../../protocol/hash.ts';
import { requireDiskSpace } from '../../../util/disk-space.ts';
import { explainSystemError } from '../../../util/errors.ts';
import { bytesOf } from '../../../util/files.ts';
import { bytes as bytesText } from '../../../util/format.ts';
import type { BaseCache } from './base-cache.ts';
import { fingerprintOf } from './verified-bases.ts';

export interface BaseFileOptions {
  /** Opens a cache entry for reading, instead of creating a file. */
  readonly isCached?: boolean;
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
    const { size } = fstatSync(this.#descriptor);
    return size >= this.length ? this.length : size - (size % PIECE_BYTES);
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
    const isKept = this.#isCached || this.#isDamaged || (this.#isResumable && this.heldBytes > 0);
    this.#isOpen = false;
    closeSync(this.#descriptor);
    if (!isKept) removeFile(this.#file);
  }
}

function removeFile(file: string): void {
  try {
    rmSync(file, { force: true });
  } catch {
    // A leftover file only wastes space: no base is used without verification.
  }
}

/** A smaller base is downloaded again sooner than a lock is worth waiting for. */
const MIN_SHARED_BYTES = 2 ** 24;
/** Another island's download is awaited until it has not grown for this long. Verifying it can take minutes. */
const STALL_TIMEOUT_MS = 300_000;
const POLL_MS = 2_000;

/** The base models of one run: cache entries, or else temporary files that are deleted on close. */
export class BaseFiles {
  readonly #cache: BaseCache | undefined;
  readonly #say: (sentence: string) => void;
  /** Hashes whose cached copy could not be used. They are not announced again, even if the file cannot be deleted. */
  readonly #unusable = new Set<string>();
  #folder: string | undefined;
  #newest: readonly BaseFile[] = [];
  #count = 0;
  /** The download of the base that the host has announced. */
  #expected: { readonly hash: string; readonly file: BaseFile } | undefined;
  #unlock: (() => void) | undefined;

  constructor(cache?: BaseCache, say: (sentence: string) => void = () => {}) {
    this.#cache = cache;
    this.#say = say;
  }

  /**
   * Opens the download of the base that the host has announced, where an earlier process may have left it. If another
   * island of this machine is downloading that base, waits for it.
   *
   * @returns undefined if the base is in the cache
   * @throws HelioError HELIO-3002 if the disk cannot hold it
   */
  async expect({ hash, bytes }: BaseOffer, signal: AbortSignal): Promise<BaseFile | undefined> {
    const cache = this.#cache;
    const isCached = (): boolean => cache?.use(hash)?.bytes === bytes;
    if (isCached()) return undefined;
    if (cache !== undefined && bytes >= MIN_SHARED_BYTES && bytes <= cache.maxBytes)
      await this.#lock(cache, hash, signal);
    signal.throwIfAborted();
    if (isCached()) {
      this.#releaseLock();
      return undefined;
    }
    const shared = this.#unlock === undefined ? undefined : cache!.sharedDownload(hash);
    if (shared !== undefined && bytesOf(shared) > bytes) removeFile(shared);
    this.#expected = { hash, file: this.#create(bytes, shared) };
    return this.#expected.file;
  }

  /** Takes the lock of the shared download, unless its holder has stalled or the cache cannot be written. */
  async #lock(cache: BaseCache, hash: string, signal: AbortSignal): Promise<void> {
    let [size, grewMs] = [-1, performance.now()];
    while (performance.now() - grewMs < STALL_TIMEOUT_MS) {
      const now = bytesOf(cache.sharedDownload(hash));
      // An attempt blocks for a second, so none is made while the file grows.
      if (now === size || size < 0) {
        try {
          this.#unlock = cache.lockDownload(hash);
        } catch {
          return;
        }
        if (this.#unlock !== undefined) return;
      } else grewMs = performance.now();
      if (size < 0) this.#say('another island on this machine is downloading the base model; waiting for it');
      size = now;
      await sleep(POLL_MS, undefined, { signal });
    }
  }

  #releaseLock(): void {
    this.#unlock?.();
    this.#unlock = undefined;
  }

  /** Identifies what the coordinator need not send: the announced base's download, then the cache by last use. */
  tags(): readonly HeldBytes[] {
    const expected = this.#expected;
    const begun = expected?.file.isUsable === true ? [{ hash: expected.hash, bytes: expected.file.heldBytes }] : [];
    const cached = (this.#cache?.list() ?? [])
      .filter(({ hash }) => !this.#unusable.has(hash))
      .map(({ hash, bytes }) => ({ hash: createHash('sha256').update(cacheTagText(hash)).digest('hex'), bytes }));
    return [...begun, ...cached].filter(({ bytes }) => bytes > 0);
  }

  /** Opens a stored base, which the caller must verify. @param bytes how much of it must be there; default: all */
  cached(hash: string, bytes?: number): BaseFile | undefined {
    const { file } = this.#expected?.hash === hash ? this.#expected : {};
    if (file?.isUsable === true && file.heldBytes >= (bytes ?? file.length)) return file;
    const entry = this.#cache?.use(hash);
    if (entry === undefined || entry.bytes !== (bytes ?? entry.bytes)) return undefined;
    this.#unusable.add(hash);
    const { verified } = this.#cache!;
    const verifiedHash = verified.has(entry.file) ? hash : undefined;
    const fingerprint = fingerprintOf(entry.file);
    const keep = (): string => {
      if (verifiedHash === undefined) void verified.add(entry.file, fingerprint);
      this.#unusable.delete(hash);
      this.#say(`using the cached base model (${bytesText(entry.bytes)})`);
      return entry.file;
    };
    try {
      return this.#retain(new BaseFile(entry.file, entry.bytes, { isCached: true, keep, verifiedHash }));
    } catch {
      return undefined;
    }
  }

  /** Storage for any download: a file for a base model, otherwise memory. */
  readonly sink = ({ kind }: Content, bytes: number): Sink =>
    kind === 'base' ? this.make(bytes) : new Uint8Array(bytes);

  /** Creates a file for a new download. @throws HelioError HELIO-3002 if the disk cannot hold it */
  make(bytes: number): BaseFile {
    const expected = this.#expected?.file;
    const isUnused = expected?.isUsable === true && expected.length === bytes && expected.heldBytes === 0;
    if (isUnused) return expected;
    if (expected?.isUsable === false) this.#releaseLock();
    return this.#create(bytes);
  }

  /** @param shared the locked download in the cache, which may have begun */
  #create(bytes: number, shared?: string): BaseFile {
    const remedy =
      this.#cache === undefined
        ? 'Free some space there.'
        : 'Free some space, for example with `heliotrope cache clear`, or set HELIOTROPE_HOME to another disk.';
    const missingBytes = bytes - (shared === undefined ? 0 : bytesOf(shared));
    this.#cache?.makeRoom(missingBytes);
    requireDiskSpace('the base model', missingBytes, this.#cache?.folder ?? tmpdir(), remedy);
    return this.#retain(this.#makeInCache(bytes, shared) ?? this.#makeTemporary(bytes));
  }

  close(): void {
    for (const file of this.#newest) file.close();
    this.#newest = [];
    this.#releaseLock();
    if (this.#folder !== undefined) rmSync(this.#folder, { recursive: true, force: true });
    this.#folder = undefined;
  }

  /** The previous file is retained too, because its download may resume after a reconnection. */
  #retain(file: BaseFile): BaseFile {
    for (const old of this.#newest.slice(1)) old.close();
    this.#newest = [file, ...this.#newest.slice(0, 1)];
    return file;
  }

  #makeInCache(bytes: number, shared: string | undefined): BaseFile | undefined {
    const cache = this.#cache;
    if (cache === undefined) return undefined;
    return this.#optionally(cache, () => {
      const file = shared ?? cache.newDownload();
      const admit = (hash: string): string | undefined => {
        const kept = cache.admit(file, hash, bytes);
        if (kept === undefined && cache.maxBytes > 0)
          this.#say(
            `the base model (${bytesText(bytes)}) does not fit in the cache and is deleted at exit; see \`heliotrope cache\``,
          );
        if (kept !== undefined) this.#releaseLock();
        return kept;
      };
      return new BaseFile(file, bytes, {
        isResumable: shared !== undefined,
        keep: (hash) => this.#optionally(cache, () => admit(hash)),
      });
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
