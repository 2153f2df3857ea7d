import { createHash } from 'node:crypto';
import { createReadStream, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { BaseOffer } from '../../../exchange/protocol/base-offer.ts';
import { cacheTagText, type HeldBytes } from '../../../exchange/protocol/cached-base.ts';
import type { Content, Sink } from '../../../exchange/protocol/frame.ts';
import { PIECE_BYTES } from '../../../exchange/protocol/hash.ts';
import type { BaseQuantization } from '../../../ml/pytorch/engine-choice.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { requireDiskSpace } from '../../../util/disk-space.ts';
import { explainSystemError } from '../../../util/errors.ts';
import { bytesOf } from '../../../util/files.ts';
import { bytes as bytesText } from '../../../util/format.ts';
import { type BaseCache, IN_USE_MS } from './base-cache.ts';
import { BaseFile, type BaseFileOptions, removeFile } from './base-sink.ts';
import { isQuantizedFrom, quantizedName } from './quantized-base.ts';
import { QuantizingFile } from './quantizing-file.ts';
import { fingerprintOf } from './verified-bases.ts';

export { BaseFile, type BaseFileOptions };

/** A smaller base is downloaded again so soon that it needs no lock, no resumption and no quantized copy. */
export const MIN_SHARED_BYTES = 2 ** 24;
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
  /** Set if the announced base, which has `bytes`, is stored quantized. */
  #quantized: { readonly quantization: BaseQuantization; readonly bytes: number } | undefined;
  /** The cache entry that the run uses, and the timer that keeps other islands from evicting it. */
  #used: { readonly name: string; readonly timer: NodeJS.Timeout } | undefined;

  constructor(cache?: BaseCache, say: (sentence: string) => void = () => {}) {
    this.#cache = cache;
    this.#say = say;
  }

  /**
   * Opens the download of the base that the host has announced, where an earlier process may have left it. If another
   * island of this machine is downloading that base, waits for it.
   *
   * @param wanted the only form in which the base is needed, if it is not needed as it is sent
   * @returns undefined if the base is in the cache
   * @throws HelioError HELIO-3002 if the disk cannot hold it
   */
  async expect(
    { hash, bytes, isPrivate }: BaseOffer,
    signal: AbortSignal,
    wanted?: BaseQuantization,
  ): Promise<BaseFile | undefined> {
    const cache = this.#cache;
    const quantization = bytes >= MIN_SHARED_BYTES ? wanted : undefined;
    this.#quantized = quantization && { quantization, bytes };
    const name = quantization === undefined ? hash : quantizedName(hash, quantization);
    if (isPrivate === true) cache?.markPrivate(name);
    const isCached = async (): Promise<boolean> =>
      quantization === undefined ? cache?.use(hash)?.bytes === bytes : this.#openQuantized(name, hash, bytes, signal);
    if (await isCached()) return undefined;
    if (cache !== undefined && bytes >= MIN_SHARED_BYTES && cache.maxBytes > 0) await this.#lock(cache, name, signal);
    signal.throwIfAborted();
    if (await isCached()) {
      this.#releaseLock();
      return undefined;
    }
    const shared = this.#unlock === undefined ? undefined : cache!.sharedDownload(name);
    if (shared !== undefined && bytesOf(shared) > bytes) removeFile(shared);
    const file = this.#create(bytes, shared);
    if (file instanceof QuantizingFile) await file.resume(signal);
    this.#expected = { hash, file };
    return file;
  }

  /** In place of {@link expect}: lets a file outside the cache stand for the announced base. */
  useLocal({ hash }: BaseOffer, file: BaseFile): void {
    this.#expected = { hash, file: this.#retain(file) };
    this.#say(`using the base model in ${file.file}`);
  }

  /** Lets a cached quantized file stand for the announced base, if it was made from that base and is undamaged. */
  async #openQuantized(name: string, hash: string, bytes: number, signal: AbortSignal): Promise<boolean> {
    const entry = this.#cache?.use(name);
    if (entry === undefined) return false;
    const { verified } = this.#cache!;
    if (!verified.has(entry.file)) {
      const fingerprint = fingerprintOf(entry.file);
      if (!(await isQuantizedFrom(entry.file, hash, signal))) {
        this.#say('the cached base model is damaged, and is downloaded again');
        removeFile(entry.file);
        return false;
      }
      await verified.add(entry.file, fingerprint);
    }
    const file = orUndefined(() => new BaseFile(entry.file, bytes, { isCached: true, verifiedHash: hash }));
    if (file === undefined) return false;
    this.#expected = { hash, file: this.#retain(file) };
    this.#markUsed(name);
    this.#say(`using the cached base model (${bytesText(entry.bytes)} in ${this.#quantized!.quantization.format})`);
    return true;
  }

  /** The format in which the announced base is stored, unless it is stored as it is sent. */
  get format(): BaseQuantization['format'] | undefined {
    return this.#quantized?.quantization.format;
  }

  /** The unverified bytes of the announced base from `start` on, if it is to be quantized and its original is cached. */
  cachedOriginal({ hash, bytes }: BaseOffer, start: number): AsyncIterable<Uint8Array> | undefined {
    const entry = this.#quantized && this.#cache?.list().find((each) => each.hash === hash && each.bytes === bytes);
    return entry && createReadStream(entry.file, { start, highWaterMark: PIECE_BYTES });
  }

  /** Gives up the quantized form. The cached original is then verified and used like any other. */
  useOriginal(): void {
    this.#expected?.file.checked(null);
    [this.#expected, this.#quantized] = [undefined, undefined];
    this.#releaseLock();
  }

  #markUsed(name: string): void {
    clearInterval(this.#used?.timer);
    this.#used = { name, timer: setInterval(() => this.#cache!.use(name), IN_USE_MS / 2).unref() };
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
      this.#markUsed(hash);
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
    // The size of a quantized file follows from the header, which arrives first.
    if (this.#quantized?.bytes !== bytes) this.#requireRoom(bytes - (shared === undefined ? 0 : bytesOf(shared)));
    return this.#retain(this.#makeInCache(bytes, shared) ?? this.#makeTemporary(bytes));
  }

  #requireRoom(missingBytes: number): void {
    const remedy =
      this.#cache === undefined
        ? 'Free some space there.'
        : 'Free some space, for example with `heliotrope cache clear`, or set HELIOTROPE_HOME to another disk.';
    this.#cache?.makeRoom(missingBytes);
    requireDiskSpace('the base model', missingBytes, this.#cache?.folder ?? tmpdir(), remedy);
  }

  #open(file: string, bytes: number, options: BaseFileOptions = {}): BaseFile {
    if (this.#quantized?.bytes !== bytes) return new BaseFile(file, bytes, options);
    const { quantization } = this.#quantized;
    const requireRoom = (missingBytes: number): void => this.#requireRoom(missingBytes);
    return new QuantizingFile(file, bytes, { ...options, quantization, requireRoom });
  }

  /** @param isFinished whether the run is over, so that its base need no longer be kept beyond the owner's limit */
  close(isFinished = false): void {
    for (const file of this.#newest) file.close();
    this.#newest = [];
    this.#releaseLock();
    const used = this.#used;
    clearInterval(used?.timer);
    if (isFinished && used !== undefined) orUndefined(() => this.#cache!.release(used.name));
    this.#used = undefined;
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
        const quantization = this.#quantized?.bytes === bytes ? this.#quantized.quantization : undefined;
        const [name, size] = [quantization ? quantizedName(hash, quantization) : hash, bytesOf(file)];
        const kept = cache.admit(file, name, size, bytes >= MIN_SHARED_BYTES);
        if (kept === undefined && cache.maxBytes > 0)
          this.#say(
            `the base model (${bytesText(size)}) does not fit in the cache and is deleted at exit; see \`heliotrope cache\``,
          );
        if (kept === undefined) return undefined;
        if (quantization) this.#say(`cached the base model (${bytesText(size)} in ${quantization.format})`);
        this.#releaseLock();
        this.#markUsed(name);
        return kept;
      };
      return this.#open(file, bytes, {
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
      return this.#open(path.join(this.#folder, `${this.#count++}.safetensors`), bytes);
    } catch (error) {
      throw explainSystemError(error, 'store the base model in the temporary folder');
    }
  }
}
