import { existsSync, statfsSync } from 'node:fs';
import { access, constants, lstat, readdir, statfs } from 'node:fs/promises';
import path from 'node:path';
import { orUndefined } from './attempt.ts';
import { HelioError } from './errors.ts';
import { bytes as bytesText } from './format.ts';

/** Free bytes on the disk of `folder`, which need not exist yet. Infinity if the file system does not report them. */
export function freeDiskBytes(folder: string): number {
  let existing = path.resolve(folder);
  while (!existsSync(existing) && existing !== path.dirname(existing)) existing = path.dirname(existing);
  const stats = orUndefined(() => statfsSync(existing));
  // Some FUSE and network file systems report a size of zero.
  return stats === undefined || stats.blocks === 0 ? Infinity : stats.bavail * stats.bsize;
}

/** @param subject such as "the base model" @throws HelioError HELIO-3002 */
export function requireDiskSpace(subject: string, bytes: number, folder: string, remedy: string): void {
  const freeBytes = freeDiskBytes(folder);
  if (bytes <= freeBytes) return;
  throw new HelioError(
    'HELIO-3002',
    `No space left for ${subject} in ${folder}: it needs ${bytesText(bytes)}, and ${bytesText(freeBytes)} are free.`,
    remedy,
  );
}

export interface DiskSpace {
  readonly state: 'ok' | 'low' | 'full';
  readonly totalBytes: number;
  readonly freeBytes: number;
}

const LOW_SHARE = 0.1;
/** A failed write is removed again, so a disk that refuses every checkpoint still shows some free space. */
const FULL = { share: 0.01, minBytes: 2 ** 22, maxBytes: 2 ** 28, inodes: 16 } as const;

/** A file system that does not report its size counts as `ok`. */
export async function diskSpaceOf(folder: string): Promise<DiskSpace> {
  const { blocks, bavail, bsize, files, ffree } = await statfs(folder);
  const [totalBytes, freeBytes] = [blocks * bsize, bavail * bsize];
  const minFreeBytes = Math.min(Math.max(FULL.share * totalBytes, FULL.minBytes), FULL.maxBytes);
  const isFull = blocks > 0 && (freeBytes < minFreeBytes || (files > 0 && ffree < FULL.inodes));
  return { state: isFull ? 'full' : freeBytes < LOW_SHARE * totalBytes ? 'low' : 'ok', totalBytes, freeBytes };
}

/** Why nothing can be stored in a folder, or null. The text is public, so it names no path. */
export async function whyUnwritable(folder: string): Promise<string | null> {
  try {
    await access(folder, constants.W_OK);
    return (await diskSpaceOf(folder)).state === 'full' ? 'the disk is full' : null;
  } catch (error) {
    return `the disk cannot be written (${(error as NodeJS.ErrnoException).code})`;
  }
}

/** SQLITE_FULL, and SQLITE_IOERR_SHMSIZE for the index of a write-ahead log (sqlite.org/rescode.html). */
const SQLITE_DISK_FULL: readonly unknown[] = [13, 4874];
const DISK_FULL: readonly unknown[] = ['ENOSPC', 'EDQUOT', 'HELIO-3002'];

/** Whether a full disk caused an error of Node, SQLite or Heliotrope. */
export function isDiskFull(error: unknown): boolean {
  if (typeof error !== 'object' || error === null) return false;
  const { code, errcode, cause } = error as { code?: unknown; errcode?: unknown; cause?: unknown };
  return DISK_FULL.includes(code) || SQLITE_DISK_FULL.includes(errcode) || isDiskFull(cause);
}

/** The size of all files in the folders, which may be missing or changing. Hard links count once. */
export async function folderBytes(...folders: readonly string[]): Promise<number> {
  const linked = new Set<number>();
  const measure = async (place: string): Promise<number> => {
    const stats = await lstat(place).catch(() => undefined);
    if (stats === undefined || linked.has(stats.ino)) return 0;
    if (stats.isDirectory()) return total((await readdir(place).catch(() => [])).map((name) => path.join(place, name)));
    if (stats.nlink > 1) linked.add(stats.ino);
    return stats.size;
  };
  const total = async (places: readonly string[]): Promise<number> => {
    let bytes = 0;
    for (const place of places) bytes += await measure(place);
    return bytes;
  };
  return total(folders);
}
