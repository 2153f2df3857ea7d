import {
  appendFileSync,
  closeSync,
  existsSync,
  fstatSync,
  openSync,
  readdirSync,
  readSync,
  rmSync,
  statSync,
} from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { movePaths } from '../../coordinator/config/job-paths.ts';
import { storedJobOf, writeRunFile } from '../../coordinator/config/run-file.ts';
import { isCheckFile, REPLICA_MARK } from '../../coordinator/run/verification/steps/check-files.ts';
import { readHosting, writeHosting } from '../../coordinator/run-folder/hosting-file.ts';
import { isModelFile } from '../../coordinator/run-folder/model-files.ts';
import { moveAside } from '../../coordinator/run-folder/run-folder.ts';
import { lockFolder, refuseIfHosted } from '../../coordinator/run-folder/run-lock.ts';
import { findSecrets, isRunSecret, secretFile, separateSecrets } from '../../coordinator/run-folder/run-secrets.ts';
import { type BlobStore, hashOf } from '../../coordinator/store/blobs.ts';
import { ARCHIVED_FOLDERS, isArchivedFile } from '../../ml/artifacts/archive/archive-file.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { adoptParsedFiles } from '../../util/parsed-files.ts';
import { renamePath } from '../../util/platform/files.ts';
import { Reader } from '../new-run/reader.ts';
import { readStoredRunFile } from '../new-run/run-preparer.ts';
import type { SharedRun } from './tables.ts';

/**
 * Replicates the files that another host needs to resume a run. Small files and secrets go into the database, and
 * larger files go into the blob store in chunks. Events, merges and checkpoints are already in the run's stores.
 */

const CHUNK_BYTES = 2 ** 22;
const SMALL_BYTES = 2 ** 15;
/** Logs grow constantly, so they are copied only before a checkpoint. Recovery logs the later merges again. */
const isLog = (file: string): boolean => /\.(jsonl|log)$/.test(file) && file !== 'invitations.jsonl';

const AUXILIARY_FILES =
  /^(run\.admin|invitations\.jsonl|(members|merge-workers|checks|homes|rental|recipients|title)\.json)$/;
const pathOf = (folder: string, file: string): string =>
  isRunSecret(file) ? secretFile(folder, file) : path.join(folder, file);
const isCopied = (file: string): boolean =>
  !/^(history\.json|blobs\/.*)$/.test(file) &&
  (isModelFile(file) || isArchivedFile(file, true) || AUXILIARY_FILES.test(file) || isCheckFile(file));

const contentSchema = z.union([
  z.object({ text: z.base64() }),
  z.object({ pieces: z.array(z.string().regex(/^[0-9a-f]{64}$/)) }),
]);
type Content = z.output<typeof contentSchema>;

/** The restored files by name, each with its stored content. */
export type RestoredFiles = ReadonlyMap<string, Content>;

interface Copied {
  /** The file's inode, modification time and size when it was last replicated, to detect changes. */
  readonly mark: string;
  readonly inode: number;
  readonly content: Content;
}

export interface CopyTarget {
  readonly blobs: BlobStore;
  /** @returns false if another host now owns the run */
  readonly write: (file: string, content: string) => Promise<boolean>;
  /** Deletes a file from the replica. @returns as `write` */
  readonly remove?: (file: string) => Promise<boolean>;
}

export class FolderCopy {
  readonly #target: CopyTarget;
  readonly #copied: Map<string, Copied>;
  #last: Promise<void> = Promise.resolve();
  #isEnded = false;

  /** @param restored files that were restored from the replica and need not be copied again */
  constructor(folder: string, target: CopyTarget, restored: RestoredFiles = new Map()) {
    this.#target = target;
    this.#copied = new Map(
      [...restored].map(([file, content]) => [file, { ...markOf(pathOf(folder, file))!, content }]),
    );
  }

  /** Copies the changed files of the run's folder. @throws HelioError if a store rejects a write */
  look(folder: string, withLogs: boolean): Promise<void> {
    const mine = this.#last.then(() => this.#copyChanged(folder, withLogs));
    this.#last = mine.catch(() => {});
    return mine;
  }

  /** Stops copying for good. Resolves when the file in progress is done. */
  end(): Promise<void> {
    this.#isEnded = true;
    return this.#last;
  }

  async #copyChanged(folder: string, withLogs: boolean): Promise<void> {
    for (const file of this.#isEnded ? [] : filesIn(folder))
      if (!this.#isEnded && isCopied(file) && (withLogs || !isLog(file))) await this.#copy(folder, file);
    // Challenges are listed after checks.json was copied, so that the replica has every one that it names.
    for (const file of this.#isEnded ? [] : checkFilesIn(folder, '.json'))
      if (!this.#isEnded) await this.#copy(folder, file);
    for (const [file, { content }] of this.#copied) {
      if (this.#isEnded || !isCheckFile(file) || existsSync(path.join(folder, file))) continue;
      if ((await this.#target.remove?.(file)) !== true) continue;
      this.#copied.delete(file);
      await this.#deleteUnused(content);
    }
  }

  async #copy(folder: string, file: string): Promise<void> {
    const place = pathOf(folder, file);
    const now = markOf(place);
    const before = this.#copied.get(file);
    // The file may have been renamed since it was listed.
    if (now === undefined || before?.mark === now.mark) return;
    const known = before?.inode === now.inode && isLog(file) ? piecesOf(before.content) : [];
    const content =
      file === 'run.yaml'
        ? textOf(new TextEncoder().encode(await portableRunFile(folder)))
        : await this.#store(place, isRunSecret(file), known);
    if (!(await this.#target.write(file, JSON.stringify(content)))) return;
    this.#copied.set(file, { ...now, content });
    if (before !== undefined) await this.#deleteUnused(before.content);
  }

  async #deleteUnused(content: Content): Promise<void> {
    const referenced = new Set([...this.#copied.values()].flatMap((each) => piecesOf(each.content)));
    for (const hash of piecesOf(content)) if (!referenced.has(hash)) await this.#target.blobs.delete(hash);
  }

  /** @param known chunks of an append-only log from the previous copy; only the last can have changed */
  async #store(place: string, isSecret: boolean, known: readonly string[]): Promise<Content> {
    const descriptor = openSync(place, 'r');
    try {
      const { size } = fstatSync(descriptor);
      if (isSecret || size <= SMALL_BYTES) return textOf(readAt(descriptor, 0, size));
      const pieces = known.slice(0, -1);
      for (let at = pieces.length * CHUNK_BYTES; at < size; at += CHUNK_BYTES) {
        const bytes = readAt(descriptor, at, Math.min(CHUNK_BYTES, size - at));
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
  const nested = ARCHIVED_FOLDERS.flatMap((inner) => filesBelow(folder, inner));
  const secrets = readdirSync(findSecrets(folder) ?? folder).filter(isRunSecret);
  // Secrets come first, because a replica counts as complete once it has run.yaml.
  const answers = checkFilesIn(folder, '.answer');
  return [...new Set([...secrets, ...answers, ...nested, ...names])];
}

const filesBelow = (folder: string, inner: string): readonly string[] =>
  existsSync(path.join(folder, inner)) ? readdirSync(path.join(folder, inner)).map((name) => `${inner}/${name}`) : [];

const checkFilesIn = (folder: string, suffix: string): readonly string[] =>
  ['checks', 'evidence']
    .flatMap((inner) => filesBelow(folder, inner))
    .filter((file) => isCheckFile(file) && file.endsWith(suffix));

/** The run file with absolute paths, which stay valid wherever the folder is restored. */
async function portableRunFile(folder: string): Promise<string> {
  await readStoredRunFile(new Reader(), folder);
  return writeRunFile(movePaths(storedJobOf(folder), (file) => path.resolve(folder, file)));
}

/**
 * Restores a run's folder from its replica. Other local files of the same run are kept. A different run with the same
 * name is moved to the next free number.
 * @returns the restored files; only the check files if this host was the last owner, because its folder is newer
 * @throws HelioError HELIO-1005 if another process hosts the folder, HELIO-3001 if the replica is incomplete,
 * HELIO-3002 to HELIO-3006 on read or write errors
 */
export async function restoreFolder(
  folder: string,
  { copy, host }: Pick<SharedRun, 'copy' | 'host'>,
  files: ReadonlyMap<string, string>,
  blobs: BlobStore,
): Promise<RestoredFiles> {
  if (!files.has('run.yaml'))
    throw new HelioError(
      'HELIO-3001',
      `The database has an incomplete copy of ${path.basename(folder)}: its host exited while the run was starting.`,
      'Submit the run again.',
    );
  // A folder whose hosting.json is damaged is moved aside, and restored from the database.
  const before = unlessDamaged(() => readHosting(folder));
  if (existsSync(folder)) refuseIfHosted(folder);
  if (before?.copy === copy && before.host === host && findSecrets(folder) !== undefined)
    // The replica's check files are still current, or are deleted with the next copy.
    return new Map(
      [...files].flatMap(([file, text]) => (isCheckFile(file) ? [[file, contentSchema.parse(JSON.parse(text))]] : [])),
    );
  if (existsSync(folder) && before?.copy !== copy) moveAside(folder);
  return writeFiles(folder, files, blobs);
}

/**
 * Refreshes the local folder of a finished run that another host owns. The folder is locked meanwhile.
 * @throws HelioError HELIO-1005 if the folder is locked or now belongs to another run; otherwise as {@link
 * restoreFolder}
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
      throw new HelioError('HELIO-1005', `${folder} now belongs to another run.`, 'Rename that run.');
    await writeFiles(folder, files, blobs);
    // Record no owning host, so that a later takeover restores the folder from the database.
    writeHosting(folder, { stage: 'over', copy });
  } finally {
    unlock();
  }
}

/** Upper bound on the disk space that a replica's files need. */
export const maxReplicaBytes = (files: ReadonlyMap<string, string>): number =>
  [...files.values()].reduce((bytes, text) => {
    const pieces = piecesOf(contentSchema.parse(JSON.parse(text))).length;
    return bytes + (pieces === 0 ? text.length : pieces * CHUNK_BYTES);
  }, 0);

async function writeFiles(
  folder: string,
  files: ReadonlyMap<string, string>,
  blobs: BlobStore,
): Promise<RestoredFiles> {
  const restored = new Map<string, Content>();
  try {
    makeFolder(folder);
  } catch (error) {
    throw explainSystemError(error, `write ${folder}`);
  }
  separateSecrets(folder, 'recreate');
  if ([...files.keys()].some((file) => file.startsWith('checks/')))
    writeFileAtomic(path.join(folder, REPLICA_MARK), '');
  // Write summary.json last, so that a reader who sees a finished run also finds its model.
  const inOrder = [...files].toSorted(([a], [b]) => Number(a === 'summary.json') - Number(b === 'summary.json'));
  for (const [file, text] of inOrder) {
    // File names from the database are untrusted and must not escape the folder.
    if (!isCopied(file)) continue;
    const content = contentSchema.parse(JSON.parse(text));
    const place = pathOf(folder, file);
    const part = `${place}.part`;
    try {
      makeFolder(path.dirname(place));
      rmSync(part, { force: true });
      const mode = isRunSecret(file) ? 0o600 : 0o666;
      appendFileSync(part, 'text' in content ? Buffer.from(content.text, 'base64') : '', { mode });
      for (const hash of piecesOf(content)) appendFileSync(part, await blobs.get(hash));
      renamePath(part, place);
    } catch (error) {
      rmSync(part, { force: true });
      throw explainSystemError(error, `write ${place}`);
    }
    restored.set(file, content);
  }
  return restored;
}

/**
 * Has a reader parse the run file of a run that this host takes over.
 * @throws HelioError HELIO-3007 if it is invalid: the previous owner, which accepted it, was newer
 */
export const readTakenRunFile = (folder: string): Promise<void> =>
  new Reader().call('takenJob', [folder]).then(adoptParsedFiles, refuseNewerRunFile);

function refuseNewerRunFile(error: unknown): void {
  // Other errors are reported when the run resumes.
  if (!(error instanceof HelioError && error.code === 'HELIO-1001')) return;
  throw new HelioError(
    'HELIO-3007',
    `Another version of Heliotrope started this run: ${error.what}`,
    'Update this host. Until then, only a newer host can resume the run.',
  );
}
