import {
  appendFileSync,
  closeSync,
  existsSync,
  fstatSync,
  openSync,
  readdirSync,
  readSync,
  renameSync,
  rmSync,
  statSync,
} from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { readRunFile, writeRunFile } from '../../config/run-file.ts';
import { type BlobStore, hashOf } from '../../coordinator/store/blobs.ts';
import { isOfRun } from '../../run/archive/archive-file.ts';
import { readHosting, writeHosting } from '../../run/folder/hosting-file.ts';
import { isOfModel } from '../../run/folder/model-files.ts';
import { moveAside } from '../../run/folder/run-folder.ts';
import { lockFolder, refuseIfHosted } from '../../run/folder/run-lock.ts';
import { findSecrets, isRunSecret, secretFile, separateSecrets } from '../../run/folder/run-secrets.ts';
import { movePaths } from '../../run/lifecycle/open-run.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import type { SharedRun } from './tables.ts';

/**
 * A run's folder, as far as another host needs it to go on: what is small, and what is secret, lies in the database; the rest in pieces among the blobs. Events, merges and
 * checkpoints are in the run's stores anyway.
 */

const PIECE_BYTES = 2 ** 22;
const SMALL_BYTES = 2 ** 15;
/** Logs grow all the time. They are copied before each checkpoint: whoever goes on from there writes down what was merged since. */
const isLog = (file: string): boolean => /\.(jsonl|log)$/.test(file) && file !== 'invitations.jsonl';

const BESIDE = /^(run\.admin|invitations\.jsonl|(members|checks|homes|rental|recipients)\.json)$/;
const placeOf = (folder: string, file: string): string =>
  isRunSecret(file) ? secretFile(folder, file) : path.join(folder, file);
const isCopied = (file: string): boolean =>
  !/^(history\.json|blobs\/.*)$/.test(file) && (isOfModel(file) || isOfRun(file, true) || BESIDE.test(file));

const contentSchema = z.union([
  z.object({ text: z.base64() }),
  z.object({ pieces: z.array(z.string().regex(/^[0-9a-f]{64}$/)) }),
]);
type Content = z.output<typeof contentSchema>;

/** Files by name, and what each was made of. */
export type Restored = ReadonlyMap<string, Content>;

interface Copied {
  /** Of the file as it was. */
  readonly mark: string;
  readonly inode: number;
  readonly content: Content;
}

export interface CopyTarget {
  readonly blobs: BlobStore;
  /** @returns false where the run is another's by now */
  readonly write: (file: string, content: string) => Promise<boolean>;
}

/** Keeps the copy of a folder as the folder is. */
export class FolderCopy {
  readonly #target: CopyTarget;
  readonly #copied: Map<string, Copied>;
  #last: Promise<void> = Promise.resolve();

  /** @param restored what the folder was made of, where it was: that is copied already */
  constructor(folder: string, target: CopyTarget, restored: Restored = new Map()) {
    this.#target = target;
    this.#copied = new Map(
      [...restored].map(([file, content]) => [file, { ...markOf(placeOf(folder, file))!, content }]),
    );
  }

  /**
   * Copies what has changed.
   *
   * @param folder where the run is now
   * @param withLogs also logs
   * @throws HelioError where a store does not take it
   */
  look(folder: string, withLogs: boolean): Promise<void> {
    const mine = this.#last.then(() => this.#look(folder, withLogs));
    this.#last = mine.catch(() => {});
    return mine;
  }

  async #look(folder: string, withLogs: boolean): Promise<void> {
    for (const file of filesIn(folder))
      if (isCopied(file) && (withLogs || !isLog(file))) await this.#copy(folder, file);
  }

  async #copy(folder: string, file: string): Promise<void> {
    const place = placeOf(folder, file);
    const now = markOf(place);
    const before = this.#copied.get(file);
    // It may have been renamed since it was listed.
    if (now === undefined || before?.mark === now.mark) return;
    const known = before?.inode === now.inode && isLog(file) ? piecesOf(before.content) : [];
    const content =
      file === 'run.yaml'
        ? textOf(new TextEncoder().encode(portableRunFile(folder)))
        : await this.#store(place, isRunSecret(file), known);
    if (!(await this.#target.write(file, JSON.stringify(content)))) return;
    this.#copied.set(file, { ...now, content });
    if (before === undefined) return;
    const kept = new Set([...this.#copied.values()].flatMap((each) => piecesOf(each.content)));
    for (const hash of piecesOf(before.content)) if (!kept.has(hash)) await this.#target.blobs.delete(hash);
  }

  /** @param known pieces of a log that has only grown since: all but the last are as they were */
  async #store(place: string, isSecret: boolean, known: readonly string[]): Promise<Content> {
    const descriptor = openSync(place, 'r');
    try {
      const { size } = fstatSync(descriptor);
      if (isSecret || size <= SMALL_BYTES) return textOf(readAt(descriptor, 0, size));
      const pieces = known.slice(0, -1);
      for (let at = pieces.length * PIECE_BYTES; at < size; at += PIECE_BYTES) {
        const bytes = readAt(descriptor, at, Math.min(PIECE_BYTES, size - at));
        const hash = hashOf(bytes);
        await this.#target.blobs.put(hash, bytes);
        pieces.push(hash);
      }
      return { pieces };
    } finally {
      closeSync(descriptor);
    }
  }
}

const piecesOf = (content: Content): readonly string[] => ('pieces' in content ? content.pieces : []);

function markOf(file: string): Omit<Copied, 'content'> | undefined {
  const stats = statSync(file, { throwIfNoEntry: false });
  return stats && { mark: `${stats.ino} ${stats.mtimeMs} ${stats.size}`, inode: stats.ino };
}

const textOf = (bytes: Uint8Array): Content => ({ text: Buffer.from(bytes).toString('base64') });

function readAt(descriptor: number, at: number, length: number): Uint8Array {
  const bytes = new Uint8Array(length);
  let done = 0;
  for (let read = 1; done < length && read > 0; done += read)
    read = readSync(descriptor, bytes, done, length - done, at + done);
  return bytes.subarray(0, done);
}

function filesIn(folder: string): readonly string[] {
  const names = readdirSync(folder);
  const adapter = names.includes('adapter') ? readdirSync(path.join(folder, 'adapter')) : [];
  const secrets = readdirSync(findSecrets(folder) ?? folder).filter(isRunSecret);
  // Secrets first: a copy that has run.yaml counts as whole.
  return [...new Set([...secrets, ...names, ...adapter.map((name) => `adapter/${name}`)])];
}

/** With paths that hold wherever the folder is. */
function portableRunFile(folder: string): string {
  const { job } = readRunFile(path.join(folder, 'run.yaml'));
  return writeRunFile(movePaths(job, (file) => path.resolve(folder, file)));
}

/**
 * Brings a run's folder to what its copy says. What this host left there of the same run stays beside it; another run of that name is kept under the next free number.
 *
 * @returns what the files were made of; nothing where this host had the run last, and its own folder is newer
 * @throws HelioError HELIO-1005 when another process hosts the folder, HELIO-3001 when the copy is not whole, HELIO-3002 to 3006 where it cannot be read or written
 */
export async function restoreFolder(
  folder: string,
  { copy, host }: Pick<SharedRun, 'copy' | 'host'>,
  files: ReadonlyMap<string, string>,
  blobs: BlobStore,
): Promise<Restored> {
  if (!files.has('run.yaml'))
    throw new HelioError(
      'HELIO-3001',
      `The database has no whole copy of ${path.basename(folder)}: its host ended while it began.`,
      'Submit it again.',
    );
  const before = existsSync(folder) ? readHosting(folder) : undefined;
  if (existsSync(folder)) refuseIfHosted(folder);
  if (before?.copy === copy && before.host === host && findSecrets(folder) !== undefined) return new Map();
  if (existsSync(folder) && before?.copy !== copy) moveAside(folder);
  return writeFiles(folder, files, blobs);
}

/**
 * The same of a run that is over, and that another host has: nobody else may use the folder meanwhile.
 *
 * @throws HelioError HELIO-1005 when somebody does, or it is another run's by now; as {@link restoreFolder}
 */
export async function renewFolder(
  folder: string,
  copy: string,
  files: ReadonlyMap<string, string>,
  blobs: BlobStore,
): Promise<void> {
  const unlock = lockFolder(folder);
  try {
    if (readHosting(folder)?.copy !== copy)
      throw new HelioError('HELIO-1005', `${folder} is another run's by now.`, 'Name that one otherwise.');
    await writeFiles(folder, files, blobs);
    // Not whose it is: who takes it over begins with what the database has by then.
    writeHosting(folder, { stage: 'over', copy });
  } finally {
    unlock();
  }
}

/** So much the files of a copy may take. */
export const mostBytesOf = (files: ReadonlyMap<string, string>): number =>
  [...files.values()].reduce((bytes, text) => {
    const pieces = piecesOf(contentSchema.parse(JSON.parse(text))).length;
    return bytes + (pieces === 0 ? text.length : pieces * PIECE_BYTES);
  }, 0);

async function writeFiles(folder: string, files: ReadonlyMap<string, string>, blobs: BlobStore): Promise<Restored> {
  const restored = new Map<string, Content>();
  try {
    makeFolder(folder);
  } catch (error) {
    throw explainSystemError(error, `write ${folder}`);
  }
  separateSecrets(folder, 'recreate');
  // That it is finished is said last: whoever reads that finds its model.
  const inOrder = [...files].toSorted(([a], [b]) => Number(a === 'summary.json') - Number(b === 'summary.json'));
  for (const [file, text] of inOrder) {
    // Whoever may write into the database names no file outside of the folder.
    if (!isCopied(file)) continue;
    const content = contentSchema.parse(JSON.parse(text));
    const place = placeOf(folder, file);
    const part = `${place}.part`;
    try {
      makeFolder(path.dirname(place));
      rmSync(part, { force: true });
      const mode = isRunSecret(file) ? 0o600 : 0o666;
      appendFileSync(part, 'text' in content ? Buffer.from(content.text, 'base64') : '', { mode });
      for (const hash of piecesOf(content)) appendFileSync(part, await blobs.get(hash));
      renameSync(part, place);
    } catch (error) {
      rmSync(part, { force: true });
      throw explainSystemError(error, `write ${place}`);
    }
    restored.set(file, content);
  }
  return restored;
}

/**
 * Its host has understood the run file: where this one does not, that one is newer.
 *
 * @throws HelioError HELIO-3007
 */
export function requireKnown(runFile: string): void {
  try {
    readRunFile(runFile);
  } catch (error) {
    // What else is wrong is said by whoever goes on with it.
    if (!(error instanceof HelioError && error.code === 'HELIO-1001')) return;
    throw new HelioError(
      'HELIO-3007',
      `Another version of Heliotrope had the run: ${error.what}`,
      'Update this host; until then a newer one goes on with it.',
    );
  }
}
