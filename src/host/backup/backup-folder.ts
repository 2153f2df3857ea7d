/** A backup is a folder: plain files under `files/`, and `backup.json`, which is written last and has their hashes. */

import { createHash } from 'node:crypto';
import { createReadStream, existsSync, readdirSync, rmSync } from 'node:fs';
import { mkdir, rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { Pieces } from '../../coordinator/store/blobs.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder, syncFolder, writeFileAtomic } from '../../util/files.ts';
import { readRecord, unlessDamaged } from '../../util/json-file.ts';
import { VERSION } from '../../util/package.ts';

const FORMAT = 1;
const MANIFEST = 'backup.json';
const FILES = 'files';
export const READ_BYTES = 2 ** 20;

const fileSchema = z.object({
  /** Relative, with forward slashes. */
  name: z.string().refine((name) => name.split(/[\\/]/).every((part) => !['', '.', '..'].includes(part))),
  bytes: z.int().min(0),
  sha256: z.string().length(64),
  modifiedMs: z.number().optional(),
});
export type BackupFile = z.output<typeof fileSchema>;

const manifestSchema = z.object({
  format: z.literal(FORMAT),
  version: z.string(),
  /** The instant that the backup shows. */
  atS: z.number().min(0).max(1e11),
  /** The runs folder of a single host; null for PostgreSQL and S3. */
  runs: z.string().nullable(),
  files: z.array(fileSchema),
});
export type Manifest = z.output<typeof manifestSchema>;

export const totalBytesOf = (files: readonly { readonly bytes: number }[]): number =>
  files.reduce((sum, { bytes }) => sum + bytes, 0);

/** A folder's entries, apart from those of a new file system. */
export const contentsOf = (folder: string): readonly string[] =>
  existsSync(folder) ? readdirSync(folder).filter((name) => name !== 'lost+found') : [];

/** Writes and syncs a file that only its owner may read. */
export async function writePrivate(file: string, pieces: Pieces): Promise<void> {
  await mkdir(path.dirname(file), { recursive: true, mode: 0o700 });
  await writeFile(file, pieces, { mode: 0o600, flush: true });
}

export type AddFile = (name: string, pieces: Pieces, modifiedMs?: number) => Promise<void>;

/**
 * Writes a backup into a new or empty folder, and leaves that folder empty if it fails.
 * @throws HelioError HELIO-1006 if the folder is not empty, HELIO-3002 to 3004 if it cannot be written
 */
export async function writeBackup(
  folder: string,
  signal: AbortSignal,
  fill: (add: AddFile) => Promise<Pick<Manifest, 'atS' | 'runs'>>,
): Promise<Manifest> {
  await claim(folder).catch((error: unknown) => {
    throw explainSystemError(error, `create the backup ${folder}`);
  });
  const files: BackupFile[] = [];
  const add: AddFile = async (name, pieces, modifiedMs) => {
    const [file, hash] = [placeOf(folder, name), createHash('sha256')];
    let bytes = 0;
    async function* hashed(): AsyncGenerator<Uint8Array> {
      for await (const piece of pieces) {
        requireNotInterrupted(signal);
        hash.update(piece);
        bytes += piece.length;
        yield piece;
      }
    }
    await writePrivate(file, hashed()).catch(async (error: unknown) => {
      await rm(file, { force: true });
      throw error;
    });
    files.push({ name, bytes, sha256: hash.digest('hex'), modifiedMs });
  };
  try {
    const manifest: Manifest = { format: FORMAT, version: VERSION, ...(await fill(add)), files };
    writeFileAtomic(path.join(folder, MANIFEST), `${JSON.stringify(manifest)}\n`, 0o600);
    syncFolder(folder);
    return manifest;
  } catch (error) {
    rmSync(path.join(folder, FILES), { recursive: true, force: true });
    throw explainSystemError(error, `write the backup ${folder}`);
  }
}

/** Only one of two commands with the same folder can create `files/`. */
async function claim(folder: string): Promise<void> {
  if (contentsOf(folder).length > 0)
    throw new HelioError('HELIO-1006', `${folder} is not empty.`, 'Name a new folder for each backup.');
  makeFolder(folder);
  await mkdir(path.join(folder, FILES), { mode: 0o700 });
}

function requireNotInterrupted(signal: AbortSignal): void {
  if (signal.aborted) throw new HelioError('HELIO-3004', 'The command was interrupted.', 'Run it again.');
}

export const placeOf = (folder: string, name: string): string => path.join(folder, FILES, name);

/** @throws HelioError HELIO-3001 unless the folder has a complete backup, HELIO-3007 if a newer version wrote it */
export function readManifest(folder: string): Manifest {
  const read = unlessDamaged(() => readRecord(path.join(folder, MANIFEST), z.looseObject({})));
  if (Number(read?.format) > FORMAT)
    throw new HelioError(
      'HELIO-3007',
      `The backup ${folder} has format ${Number(read?.format)}, and this Heliotrope reads format ${FORMAT}.`,
      'Install the newer Heliotrope that wrote it.',
    );
  const { data } = manifestSchema.safeParse(read);
  if (data !== undefined) return data;
  throw new HelioError(
    'HELIO-3001',
    `${folder} is not a complete backup: ${MANIFEST} is missing, unreadable or damaged.`,
    'Name a folder that `heliotrope community backup` wrote, as the user who owns it.',
  );
}

/** @throws HelioError HELIO-3001 after the last piece, if the file has changed since the backup */
export async function* readVerified(
  folder: string,
  { name, sha256 }: BackupFile,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  const damaged = (why: string): HelioError =>
    new HelioError(
      'HELIO-3001',
      `The backup ${folder} is damaged: ${JSON.stringify(name)} ${why}.`,
      'Restore another backup.',
    );
  if (!existsSync(placeOf(folder, name))) throw damaged('is missing');
  const hash = createHash('sha256');
  for await (const piece of createReadStream(placeOf(folder, name), { highWaterMark: READ_BYTES })) {
    requireNotInterrupted(signal);
    hash.update(piece);
    yield piece;
  }
  if (hash.digest('hex') !== sha256) throw damaged('does not match its hash');
}
