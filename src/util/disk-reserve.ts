/**
 * Disk space that a server sets aside in `.reserve/` of its runs folder. Signing in, cancelling and even deleting write
 * a few kilobytes. On a full disk, each such write releases only as many pieces as it needs, so the program that filled
 * the disk cannot take the rest.
 */

import { randomBytes } from 'node:crypto';
import { readdirSync, rmSync } from 'node:fs';
import { mkdir, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { orUndefined } from './attempt.ts';
import { type DiskSpace, diskSpaceOf, isDiskFull } from './disk-space.ts';

const RESERVE_FOLDER = '.reserve';
const PIECES = 64;
const MAX_PIECE_BYTES = 2 ** 19;
const MAX_SHARE_OF_DISK = 1 / 16;
const START_BYTES = 2 ** 19;

/** Runs and the market write without end, so they must leave some pieces for what people do. */
const KEPT_PIECES = { run: PIECES / 2, market: PIECES / 4, people: 0 } as const;
type Writer = keyof typeof KEPT_PIECES;

const piecesIn = (folder: string): readonly string[] => orUndefined(() => readdirSync(folder)) ?? [];

/** Writes the missing pieces, with at most half of the free space. */
export async function fillReserve(runs: string, { totalBytes, freeBytes }: DiskSpace): Promise<void> {
  const folder = path.join(runs, RESERVE_FOLDER);
  const pieceBytes = Math.min(MAX_PIECE_BYTES, Math.floor((totalBytes * MAX_SHARE_OF_DISK) / PIECES));
  const present = new Set(piecesIn(folder));
  const missing = Array.from({ length: PIECES }, (_, i) => String(i)).filter((name) => !present.has(name));
  if (missing.length === 0 || pieceBytes === 0) return;
  await mkdir(folder, { recursive: true });
  // Zeros would take no space on a file system that compresses.
  for (const name of missing.slice(0, Math.floor(freeBytes / 2 / pieceBytes)))
    await writeFile(path.join(folder, name), randomBytes(pieceBytes));
}

/** @returns whether a piece was released */
export function releaseReserve(runs: string, writer: Writer = 'people'): boolean {
  const folder = path.join(runs, RESERVE_FOLDER);
  const pieces = piecesIn(folder);
  if (pieces.length <= KEPT_PIECES[writer]) return false;
  rmSync(path.join(folder, pieces[0]!), { force: true });
  return true;
}

/** Repeats a small write that a full disk has refused, for as long as the reserve lasts. */
export function withReserve<T>(runs: string, write: () => T): T {
  for (;;) {
    try {
      return write();
    } catch (error) {
      if (!isDiskFull(error) || !releaseReserve(runs)) throw error;
    }
  }
}

/** Lets a server start on a full disk, so that people can delete their files. */
export async function releaseForStart(runs: string): Promise<void> {
  if (piecesIn(path.join(runs, RESERVE_FOLDER)).length === 0) return;
  while ((await diskSpaceOf(runs)).freeBytes < START_BYTES) if (!releaseReserve(runs)) return;
}
