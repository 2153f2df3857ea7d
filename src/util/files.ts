import {
  closeSync,
  constants,
  copyFileSync,
  existsSync,
  fsync,
  fsyncSync,
  lstatSync,
  mkdirSync,
  openSync,
  readlinkSync,
  rmSync,
  statSync,
  writeSync,
} from 'node:fs';
import { open } from 'node:fs/promises';
import path from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { promisify } from 'node:util';
import { explainSystemError, HelioError } from './errors.ts';
import { renamePath } from './platform/files.ts';

/**
 * Creates a folder and its parents. Node's recursive mkdir reports a read-only disk as ENOENT, and hangs on some file
 * systems.
 *
 * @throws the underlying system error
 */
export function makeFolder(folder: string): void {
  try {
    mkdirSync(folder);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    const above = path.dirname(folder);
    // Recurse only while the parent is missing, so that the real error surfaces.
    if (code === 'ENOENT' && above !== folder && !existsSync(above)) makeFolder(above);
    // Islands on one machine create the same folders concurrently.
    if (!existsSync(folder)) makeIn(folder);
  }
}

function makeIn(folder: string): void {
  try {
    mkdirSync(folder);
  } catch (error) {
    if (!existsSync(folder)) throw error;
  }
}

/** The size of a file in bytes; 0 if it does not exist. */
export const bytesOf = (file: string): number => statSync(file, { throwIfNoEntry: false })?.size ?? 0;

/** Maximum bytes per write call. The system limit is below 2 GiB, and smaller writes are no slower. */
const MAX_WRITE_BYTES = 2 ** 26;

/** A rename would replace a device, a pipe or a link such as `/dev/stdout` with a regular file, for every program. */
function requireReplaceable(file: string): void {
  const found = lstatSync(file, { throwIfNoEntry: false });
  if (found === undefined || found.isFile() || found.isDirectory()) return;
  if (found.isSymbolicLink() && !/^(\/dev\/|\/proc\/|fd\/)/.test(readlinkSync(file))) return;
  throw new HelioError('HELIO-3004', `${file} is a device or a pipe, not a regular file.`, 'Pass a regular file path.');
}

/**
 * Writes a file atomically: writes a temporary file beside it, syncs it, then renames it.
 *
 * @param mode file permissions; 0o600 restricts access to the owner
 * @throws HelioError HELIO-3002 (no space), HELIO-3003 (no permission), HELIO-3004
 */
export function writeFileAtomic(file: string, content: string | Uint8Array, mode?: number): void {
  writePiecesAtomic(file, [typeof content === 'string' ? new TextEncoder().encode(content) : content], mode);
}

/** Like {@link writeFileAtomic}, one piece at a time. If the iterator throws, no file is left behind. */
export function writePiecesAtomic(file: string, pieces: Iterable<Uint8Array>, mode = 0o666): void {
  writeNow(writingPieces(file, pieces, mode));
}

/** Like {@link writeFileAtomic}, with the content of the file `source`. */
export function copyFileAtomic(source: string, file: string): void {
  const temporary = `${file}.${process.pid}.tmp`;
  try {
    requireReplaceable(file);
    copyFileSync(source, temporary, constants.COPYFILE_FICLONE);
    renamePath(temporary, file);
  } catch (error) {
    rmSync(temporary, { force: true });
    throw explainSystemError(error, `write ${file}`);
  }
}

/** The bytes so far in the temporary file that becomes `file`. */
export interface Written {
  readonly file: string;
  readonly temporary: string;
  readonly bytes: number;
}

/**
 * File writes in short steps. A step that yields a descriptor asks for that file to be synced. Only
 * {@link writeInBackground} can wait for a promise.
 */
export type Writing = Generator<number | Written | Promise<void> | undefined, void, void>;

export function writeNow(writing: Writing): void {
  for (let step = writing.next(); step.done !== true; step = writing.next()) {
    try {
      if (typeof step.value === 'number') fsyncSync(step.value);
    } catch (error) {
      writing.throw(error);
    }
  }
}

/** Longest time for which {@link writeInBackground} computes without serving other work. */
const TURN_MS = 20;

/** Like {@link writeNow}, but the process keeps answering while gigabytes are written. */
export async function writeInBackground(
  writing: Writing,
  onWritten: (written: Written) => void = () => {},
): Promise<void> {
  let sinceMs = performance.now();
  for (const step of writing) {
    const pending = typeof step === 'number' ? promisify(fsync)(step) : step;
    if (pending !== undefined && !(pending instanceof Promise)) onWritten(pending);
    if (pending instanceof Promise) await pending.catch((error: unknown) => writing.throw(error));
    else if (performance.now() - sinceMs > TURN_MS) await nextTurn();
    else continue;
    sinceMs = performance.now();
  }
}

/** The steps of {@link writePiecesAtomic}. */
export function* writingPieces(file: string, pieces: Iterable<Uint8Array>, mode = 0o666): Writing {
  const temporary = `${file}.${process.pid}.tmp`;
  try {
    requireReplaceable(file);
    makeFolder(path.dirname(file));
    const descriptor = openSync(temporary, 'w', mode);
    try {
      let bytes = 0;
      for (const piece of pieces) {
        for (let at = 0; at < piece.length;) at += writeSync(descriptor, piece.subarray(at, at + MAX_WRITE_BYTES));
        bytes += piece.length;
        yield { file, temporary, bytes };
      }
      yield descriptor;
    } finally {
      closeSync(descriptor);
    }
    renamePath(temporary, file);
  } catch (error) {
    rmSync(temporary, { force: true });
    throw explainSystemError(error, `write ${file}`);
  }
}

/** Like {@link writePiecesAtomic}, but the thread stays free while the disk works. */
export async function streamPiecesAtomic(
  file: string,
  pieces: Iterable<Uint8Array> | AsyncIterable<Uint8Array>,
  mode = 0o666,
): Promise<void> {
  const temporary = `${file}.${process.pid}.tmp`;
  try {
    requireReplaceable(file);
    makeFolder(path.dirname(file));
    const handle = await open(temporary, 'w', mode);
    try {
      for await (const piece of pieces) await handle.writeFile(piece);
      await handle.sync();
    } finally {
      await handle.close();
    }
    renamePath(temporary, file);
  } catch (error) {
    rmSync(temporary, { force: true });
    throw explainSystemError(error, `write ${file}`);
  }
}

/** Makes the names in a folder survive a power failure. Windows and some file systems cannot sync a folder. */
export function syncFolder(folder: string): void {
  let descriptor: number | undefined;
  try {
    descriptor = openSync(folder, 'r');
    fsyncSync(descriptor);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EIO') throw explainSystemError(error, `write ${folder}`);
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}
