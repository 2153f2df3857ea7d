import { existsSync, statfsSync } from 'node:fs';
import path from 'node:path';
import { orUndefined } from './attempt.ts';
import { HelioError } from './errors.ts';
import { bytes as bytesText } from './format.ts';

/** Free bytes on the disk of `folder`, which need not exist yet. Infinity if the file system does not report them. */
function freeDiskBytes(folder: string): number {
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
