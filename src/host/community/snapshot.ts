/**
 * Freezes a runs folder at one instant. The server's stores share no transaction, but one thread commits to all of
 * them, so whatever that thread reads in one turn of its event loop is consistent.
 *
 * That turn must be short. Apart from databases, files are only ever replaced or appended to, so a hard link and a
 * length preserve one. A first pass makes most links in the background, and the second only catches up.
 */

import {
  constants,
  copyFileSync,
  linkSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  realpathSync,
  type Stats,
  statSync,
  symlinkSync,
} from 'node:fs';
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { z } from 'zod';
import { refuseIfLocked } from '../../coordinator/run-folder/run-lock.ts';
import { openDatabases } from '../../coordinator/store/sqlite.ts';
import { orUndefined } from '../../util/attempt.ts';
import { isDiskFull } from '../../util/disk-space.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { type Writing, writeFileAtomic, writeInBackground, writeNow } from '../../util/files.ts';
import { readRecord } from '../../util/json-file.ts';

export interface Snapshot {
  readonly atS: number;
  /** Each file's content is the first `bytes` of the snapshot's file `copy`. */
  readonly files: readonly {
    readonly name: string;
    readonly copy: string;
    readonly bytes: number;
    readonly modifiedMs: number;
  }[];
}

const SNAPSHOT_INDEX = 'index.json';
export const snapshotsFolder = (runs: string): string => path.join(runs, '.snapshots');
/** The command that copies a snapshot touches its folder more often than this. */
export const ABANDONED_MS = 600_000;

const indexSchema = z.object({
  atS: z.number(),
  files: z.array(z.object({ name: z.string(), copy: z.string(), bytes: z.int().min(0), modifiedMs: z.number() })),
});

/** @throws HelioError HELIO-3001 if the snapshot's index is missing or damaged */
export function readSnapshot(folder: string): Snapshot {
  const [file, remedy] = [path.join(folder, SNAPSHOT_INDEX), "Run the backup again, as the server's user."];
  const snapshot = readRecord(file, indexSchema, remedy);
  if (snapshot === undefined) throw new HelioError('HELIO-3001', `${file} is missing or unreadable.`, remedy);
  return snapshot;
}

const UPLOAD = /^(?:\.community\/uploads|\.data)\//;
const TRANSIENT =
  /^(?:latest|lost\+found|\.(?:reserve|scratch|snapshots|restoring|replaced-[^/]*)|\.community\/huggingface)$/;
/** Locks and unfinished writes. Closing a lock file would also release this process's lock on it. */
const UNFINISHED = /\.(?:tmp|part|lock|lock\.sqlite|sqlite-shm)$|-journal$/;
const DATABASE = /^[^/]+\/(?:community|market|run)\.sqlite(?:-wal)?$/;

/** An upload may have any name that is not hidden. */
const isSkipped = (name: string): boolean =>
  UPLOAD.test(name)
    ? path.basename(name).startsWith('.')
    : (name.includes('/') && UNFINISHED.test(name)) || TRANSIENT.test(name);

/**
 * @param parent where the snapshot's folder is created
 * @returns that folder, which the caller deletes
 * @throws HelioError HELIO-3002 without space for the databases, HELIO-1005 if another process trains a run there
 */
export async function takeSnapshot(runs: string, parent: string): Promise<string> {
  let folder: string | undefined;
  try {
    mkdirSync(parent, { recursive: true, mode: 0o700 });
    folder = mkdtempSync(path.join(parent, 'snapshot-'));
    const mirror = new Mirror(realpathSync(runs), folder);
    await writeInBackground(mirror.pass(false));
    while ([...openDatabases.values()].some(({ isTransaction }) => isTransaction)) await nextTurn();
    const atS = Date.now() / 1000;
    writeNow(mirror.pass(true));
    writeFileAtomic(path.join(folder, SNAPSHOT_INDEX), JSON.stringify({ atS, files: mirror.files } satisfies Snapshot));
    return folder;
  } catch (error) {
    if (folder !== undefined) await rm(folder, { recursive: true, force: true });
    if (!isDiskFull(error)) throw explainSystemError(error, `take a snapshot of ${runs}`);
    throw new HelioError(
      'HELIO-3002',
      `No space left in ${parent} for a copy of the databases.`,
      "Free some space. The backup of a stopped server needs none on the server's disk.",
      { cause: error },
    );
  }
}

/** The snapshot of a killed backup would keep deleted files on the disk. */
export async function removeAbandonedSnapshots(runs: string): Promise<void> {
  for (const name of orUndefined(() => readdirSync(snapshotsFolder(runs))) ?? []) {
    const folder = path.join(snapshotsFolder(runs), name);
    const touchedMs = statSync(folder, { throwIfNoEntry: false })?.mtimeMs ?? 0;
    if (Date.now() - touchedMs > ABANDONED_MS) await rm(folder, { recursive: true, force: true });
  }
}

class Mirror {
  readonly files: Snapshot['files'][number][] = [];
  readonly #runs: string;
  readonly #folder: string;
  /** The copy of each version of a file. */
  readonly #copies = new Map<string, string>();
  #count = 0;

  constructor(runs: string, folder: string) {
    this.#runs = runs;
    this.#folder = folder;
  }

  /** Follows symbolic links, since an operator may have moved a folder to another disk. */
  *pass(isFinal: boolean, name = ''): Writing {
    const place = path.join(this.#runs, name);
    try {
      const stats = statSync(place);
      if (stats.isFile()) this.#take(name, place, stats, isFinal);
      if (!stats.isDirectory()) return yield;
      for (const entry of readdirSync(place)) {
        const inner = name === '' ? entry : `${name}/${entry}`;
        if (!isSkipped(inner)) yield* this.pass(isFinal, inner);
      }
    } catch (error) {
      // A file is deleted only after the commit that stops referring to it.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    }
  }

  #take(name: string, place: string, stats: Stats, isFinal: boolean): void {
    const isDatabase = DATABASE.test(name) && !UPLOAD.test(name);
    const isLog = isDatabase && name.endsWith('-wal');
    const open = isDatabase ? openDatabases.get(realpathSync(place).replace(/-wal$/, '')) : undefined;
    if (open !== undefined && (isLog || !isFinal)) return;
    if (isLog && stats.size > 0) refuseIfLocked(place.replace(/-wal$/, ''), path.dirname(place));
    const version = `${name} ${stats.ino} ${stats.size} ${stats.mtimeMs}`;
    let copy = open === undefined ? this.#copies.get(version) : undefined;
    let bytes = stats.size;
    if (copy === undefined) {
      copy = String(this.#count++);
      const to = path.join(this.#folder, copy);
      if (open !== undefined) open.prepare('VACUUM INTO ?').run(to);
      else if (isDatabase) copyFileSync(place, to, constants.COPYFILE_FICLONE);
      else link(realpathSync.native(place), to);
      this.#copies.set(version, copy);
      // Another thread may have replaced the file since it was listed.
      bytes = statSync(to).size;
    }
    if (isFinal) this.files.push({ name, copy, bytes, modifiedMs: stats.mtimeMs });
  }
}

function link(file: string, to: string): void {
  try {
    linkSync(file, to);
  } catch (error) {
    // A file on another disk may not fit on this one. If it is deleted meanwhile, the backup fails.
    const isElsewhere = (error as NodeJS.ErrnoException).code === 'EXDEV';
    if (!isElsewhere || !hasSymlinked(file, to)) copyFileSync(file, to, constants.COPYFILE_FICLONE);
  }
}

function hasSymlinked(file: string, to: string): boolean {
  try {
    symlinkSync(file, to);
    return true;
  } catch {
    return false;
  }
}
