import { randomUUID } from 'node:crypto';
import { existsSync, readdirSync, rmSync, statSync, utimesSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../../util/attempt.ts';
import { explainSystemError } from '../../../util/errors.ts';
import { isLocked, lockFile } from '../../../util/file-lock.ts';
import { makeFolder, writeFileAtomic } from '../../../util/files.ts';
import { readRecord } from '../../../util/json-file.ts';
import { renamePath } from '../../../util/platform/files.ts';
import { fingerprintOf, VerifiedBases } from './verified-bases.ts';

const ENTRY = /^([0-9a-f]{64})\.safetensors$/;
const DOWNLOAD = /^[0-9a-f-]+\.part$/;
/** Marks the files of a base that belongs to one tenant. */
const PRIVATE = /^([0-9a-f]{64})\.private$/;
const SETTINGS = 'limit.json';

/** Two bases of nine billion 16-bit weights. */
export const DEFAULT_BASE_CACHE_BYTES = 40e9;
/** A base used this recently is not evicted, because another island may be about to load it. */
export const IN_USE_MS = 600_000;
/** A download that has not grown for this long is given up. */
const ABANDONED_MS = 86_400_000;

/** A provider misses the end of a job that ends without it. A job that only pauses for a night or two keeps its base. */
const PRIVATE_UNUSED_MS = 3 * 86_400_000;

export interface CachedBase {
  /** The content hash (`protocol/hash.ts`), or the `quantizedName` of a quantized base. */
  readonly hash: string;
  readonly file: string;
  readonly bytes: number;
  readonly usedAtMs: number;
}

type FileStatus = Omit<CachedBase, 'hash'>;

/** The folder of base models that islands keep between runs. */
export const baseCacheFolder = (stateFolder: string): string => path.join(stateFolder, 'bases');

/** Where a download that is quantized records its progress. It counts as a download, and is deleted like one. */
export const journalOf = (download: string): string => download.replace(/(\.part)?$/, '-0.part');

/**
 * Frozen base models on disk, named by content hash, with a size limit and LRU eviction. Several processes may share
 * the folder. Every use verifies the hash again, unless {@link verified} has a record for the unchanged file.
 */
export class BaseCache {
  readonly folder: string;
  readonly verified: VerifiedBases;
  /** Called before a download, with the bytes that it will add. */
  readonly makeRoom: (bytes: number) => void;

  /** Whether the machine trains for others, whose private bases leave with their jobs. */
  readonly #isProvider: boolean;

  constructor(folder: string, makeRoom: BaseCache['makeRoom'] = () => {}, isProvider = false) {
    this.#isProvider = isProvider;
    this.folder = folder;
    this.verified = new VerifiedBases(folder);
    this.makeRoom = makeRoom;
  }

  get maxBytes(): number {
    return this.#ownersLimit ?? DEFAULT_BASE_CACHE_BYTES;
  }

  get #ownersLimit(): number | undefined {
    const remedy = 'Delete it, then set the limit again with `heliotrope cache`.';
    const schema = z.object({ maxBytes: z.number().min(0).nullish() });
    return readRecord(path.join(this.folder, SETTINGS), schema, remedy)?.maxBytes ?? undefined;
  }

  /** Stores a new limit for all islands that use the folder, and evicts what no longer fits. */
  setLimit(maxBytes: number): void {
    writeFileAtomic(path.join(this.folder, SETTINGS), `${JSON.stringify({ maxBytes })}\n`);
    this.#remove(evictionsFor(this.list(), maxBytes));
  }

  /** Most recently used first. */
  list(): readonly CachedBase[] {
    return this.#files(ENTRY)
      .map((status) => ({ hash: ENTRY.exec(path.basename(status.file))![1]!, ...status }))
      .toSorted((a, b) => b.usedAtMs - a.usedAtMs);
  }

  /** Downloads that are in progress or were interrupted, and bases in use that did not fit. */
  downloads(): readonly FileStatus[] {
    return this.#files(DOWNLOAD);
  }

  /** Finds a base and marks it as used. The caller must verify its content. */
  use(hash: string): CachedBase | undefined {
    const found = this.list().find((entry) => entry.hash === hash);
    if (found !== undefined) this.verified.keepThrough(found.file, () => touch(found.file));
    return found;
  }

  /** A path for a new download. It is no cache entry until {@link admit} renames it. */
  newDownload(): string {
    this.#prepareFolder();
    return path.join(this.folder, `${randomUUID()}.part`);
  }

  /** The download that all islands of this machine share for a base. It outlasts its process, so that it can resume. */
  sharedDownload(hash: string): string {
    return path.join(this.folder, `${hash}.part`);
  }

  /** Locks {@link sharedDownload}. @returns a function that unlocks it, or undefined if another island holds the lock */
  lockDownload(hash: string): (() => void) | undefined {
    this.#prepareFolder(this.sharedDownload(hash));
    const file = path.join(this.folder, `${hash}.lock`);
    try {
      const unlock = lockFile(file);
      return () => {
        unlock();
        if (!existsSync(this.sharedDownload(hash))) orUndefined(() => rmSync(file));
      };
    } catch (error) {
      if (isLocked(error)) return undefined;
      throw error;
    }
  }

  #prepareFolder(needed = ''): void {
    makeFolder(this.folder);
    const isAbandoned = ({ file, usedAtMs }: FileStatus): boolean =>
      file !== needed && file !== journalOf(needed) && Date.now() - usedAtMs > ABANDONED_MS;
    this.#remove(this.downloads().filter(isAbandoned));
  }

  /**
   * Moves a download into the cache.
   * @param hash the hash that was computed from the file's bytes, never one that a peer merely declared
   * @param mayExceed keeps it even beyond a limit above 0, because its run would download it again at every start
   * @returns the new path, or undefined if the file does not fit
   */
  admit(download: string, hash: string, bytes: number, mayExceed = false): string | undefined {
    const spaceBytes = this.maxBytes - bytes;
    const evicted = evictionsFor(
      this.list().filter((entry) => entry.hash !== hash),
      spaceBytes,
    );
    const unused = evicted.filter(({ usedAtMs }) => Date.now() - usedAtMs >= IN_USE_MS);
    const fits = spaceBytes >= 0 && unused.length === evicted.length;
    if (!fits && !(mayExceed && this.maxBytes > 0)) return undefined;
    this.#remove(unused);
    const file = path.join(this.folder, `${hash}.safetensors`);
    renamePath(download, file);
    touch(file);
    void this.verified.add(file, fingerprintOf(file));
    return file;
  }

  /** Call before a private base is downloaded. */
  markPrivate(hash: string): void {
    if (this.#isProvider) orUndefined(() => writeFileAtomic(path.join(this.folder, `${hash}.private`), ''));
  }

  /** Deletes the private bases of jobs that have not returned, and that of the finished run with the base `ended`. */
  removePrivate(ended?: string): void {
    for (const mark of this.#files(PRIVATE)) {
      const hash = path.basename(mark.file, '.private');
      const files = this.#files(new RegExp(`^${hash}[.-]`));
      const isUnused = files.every(({ usedAtMs }) => Date.now() - usedAtMs > PRIVATE_UNUSED_MS);
      if (hash === ended || isUnused) this.#remove(files);
    }
  }

  /** Deletes a finished run's base if it is private, or exceeds a limit that the cache's owner has set. */
  release(hash: string): void {
    this.removePrivate(hash);
    const entries = this.list();
    if (entries.reduce((sum, { bytes }) => sum + bytes, 0) > (this.#ownersLimit ?? Infinity))
      this.#remove(entries.filter((entry) => entry.hash === hash));
  }

  /** Deletes all bases and downloads. @returns the bytes freed */
  clear(): number {
    const all = [...this.list(), ...this.downloads()];
    this.#remove(all);
    return all.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  #remove(files: readonly FileStatus[]): void {
    for (const { file } of files) {
      try {
        rmSync(file, { force: true });
      } catch (error) {
        throw explainSystemError(error, `delete ${file}`);
      }
    }
    this.verified.prune();
  }

  #files(pattern: RegExp): readonly FileStatus[] {
    try {
      return readdirSync(this.folder)
        .filter((name) => pattern.test(name))
        .flatMap((name) => {
          const file = path.join(this.folder, name);
          const status = statSync(file, { throwIfNoEntry: false });
          return status?.isFile() === true ? [{ file, bytes: status.size, usedAtMs: status.mtimeMs }] : [];
        });
    } catch {
      return [];
    }
  }
}

/** Sets a time in whole milliseconds, from which that of a write in the same clock tick differs. */
function touch(file: string): void {
  // A read-only cache is still usable.
  orUndefined(() => utimesSync(file, new Date(), new Date()));
}

/** The least recently used entries whose removal leaves at most `maxBytes`. @param entries most recently used first */
function evictionsFor(entries: readonly CachedBase[], maxBytes: number): readonly CachedBase[] {
  let bytes = 0;
  return entries.filter((entry) => {
    bytes += entry.bytes;
    return bytes > maxBytes;
  });
}
