import {
  chmodSync,
  closeSync,
  cpSync,
  createWriteStream,
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pipeline } from 'node:stream/promises';
import { create } from 'tar';
import { hubNameOf } from '../../config/hub/model.ts';
import { storedJobOf } from '../../config/run-file.ts';
import { FileBlobs } from '../../coordinator/store/file-blobs.ts';
import type { History } from '../../coordinator/store/run-store.ts';
import { namedData } from '../../island/core/data-access.ts';
import { isHubDataset } from '../../island/node/data/hub-dataset-files.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { RECEIPTS_FILE } from '../../report/receipts-file.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import { adminTokenOf } from '../folder/admin-token.ts';
import { createRunFolder } from '../folder/run-folder.ts';
import { runIdentity } from '../folder/run-identity.ts';
import { runKeyOf } from '../folder/run-key.ts';
import { refuseIfHosted } from '../folder/run-lock.ts';
import { isRunSecret, secretFile } from '../folder/run-secrets.ts';
import { openStores } from '../folder/stores.ts';
import { BLOBS, HISTORY, isArchivedFile, unpackRun } from './archive-file.ts';
import { blobsOf, readHistory, withoutKeys } from './archive-history.ts';
import { importReceipts, receiptsOf } from './archive-receipts.ts';

export interface ExportOptions {
  readonly out?: string;
  readonly withKeys?: boolean;
}

/** Writes a complete run, including the contents of external stores, to one archive. */
export async function writeRunArchive(
  folder: string,
  options: ExportOptions,
): Promise<{ readonly run: string; readonly file: string }> {
  const withKeys = options.withKeys === true;
  refuseIfHosted(folder);
  const job = storedJobOf(folder);
  const out = path.resolve(options.out ?? `${job.name}.heliotrope.tar.gz`);
  const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-export-'));
  try {
    cpSync(folder, scratch, {
      recursive: true,
      filter: (source) => {
        const name = path.relative(folder, source).replaceAll(path.sep, '/');
        // Blobs are copied from the blob store below.
        if (name === BLOBS || name.startsWith(`${BLOBS}/`)) return false;
        return name === '' || (name === 'adapter' && statSync(source).isDirectory()) || isArchivedFile(name, withKeys);
      },
    });
    if (withKeys) await copyKeys(folder, scratch);
    const { store, blobs } = await openStores(
      { store: undefined, blobs: undefined },
      folder,
      runIdentity(job.name, folder),
    );
    const whole = await store.history();
    const history = withKeys ? whole : withoutKeys(whole);
    await pipeline(
      await receiptsOf(store, folder),
      createWriteStream(path.join(scratch, RECEIPTS_FILE), { flags: 'a' }),
    );
    await store.close();
    writeFileSync(path.join(scratch, HISTORY), JSON.stringify(history));
    mkdirSync(path.join(scratch, BLOBS));
    for (const hash of blobsOf(history))
      await pipeline(blobs.getPieces(hash), createWriteStream(path.join(scratch, BLOBS, hash)));
    // An archive with keys lets its holder act as the host, so only the owner may read it.
    closeSync(openSync(out, 'w', withKeys ? 0o600 : 0o666));
    if (withKeys) chmodSync(out, 0o600);
    await create({ gzip: true, cwd: scratch, file: out, portable: true }, ['.']);
  } catch (error) {
    throw explainSystemError(error, `export the run to ${out}`);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
  return { run: job.name, file: out };
}

/** @throws HelioError HELIO-3001 when the run's keys are missing: an archive must not silently lack them */
async function copyKeys(folder: string, into: string): Promise<void> {
  await runKeyOf(folder);
  for (const name of ['run.key', 'tls.key.pem'] as const) {
    const file = secretFile(folder, name);
    if (existsSync(file)) cpSync(file, path.join(into, name));
  }
}

export interface ImportedRun {
  readonly run: string;
  readonly folder: string;
  /** Where an earlier run of the same name was moved. */
  readonly keptAs: string | undefined;
  /** Whether the archive has the host's keys, imported or not. */
  readonly hasKeys: boolean;
  readonly skippedFiles: number;
  /** The local paths that its run file names. */
  readonly reads: readonly string[];
}

/** Imports an exported run into the runs folder. The archive is fully validated before anything is kept. */
export async function importRunArchive(file: string, runs: string, withKeys: boolean): Promise<ImportedRun> {
  makeFolder(runs);
  // Unpack on the destination's disk, so that the files can be renamed into place.
  const scratch = mkdtempSync(path.join(runs, '.import-'));
  const unpacked = path.join(scratch, 'run');
  let unlock = (): void => {};
  try {
    mkdirSync(unpacked);
    const { hasKeys, others } = await unpackRun(file, unpacked, withKeys);
    const job = storedJobOf(unpacked);
    requireIdentity(unpacked, file);
    const read = readHistory(path.join(unpacked, HISTORY));
    // Without the host's keys this is a new host, so previously admitted islands must join again.
    const history = withKeys && hasKeys ? read : withoutKeys(read);
    await verifyBlobs(path.join(unpacked, BLOBS), blobsOf(history));
    const made = createRunFolder(runs, job.name);
    const { folder, keptAs } = made;
    unlock = made.unlock;
    await moveIntoRunFolder(unpacked, folder, history, { run: job.name, asHost: withKeys && hasKeys });
    return { run: job.name, folder, keptAs, hasKeys, skippedFiles: others, reads: localPathsOf(job) };
  } finally {
    unlock();
    rmSync(scratch, { recursive: true, force: true });
  }
}

interface ImportedAs {
  readonly run: string;
  /** Whether the host's keys are imported. */
  readonly asHost: boolean;
}

async function moveIntoRunFolder(
  unpacked: string,
  folder: string,
  history: History,
  { run, asHost }: ImportedAs,
): Promise<void> {
  for (const name of readdirSync(unpacked))
    if (name !== HISTORY)
      renameSync(path.join(unpacked, name), isRunSecret(name) ? secretFile(folder, name) : path.join(folder, name));
  const { store } = await openStores({ store: undefined, blobs: undefined }, folder, runIdentity(run, folder));
  await store.load(history);
  if (asHost) await importReceipts(folder, store);
  await store.close();
  // Create a new admin token, since the archive's author may know the old one.
  adminTokenOf(folder);
}

/** Reads every blob once, so that corruption is found now and not in the middle of a run. */
async function verifyBlobs(folder: string, hashes: ReadonlySet<string>): Promise<void> {
  const blobs = new FileBlobs(folder);
  for (const hash of hashes) for await (const _ of blobs.getPieces(hash));
  for (const hash of await blobs.list()) if (!hashes.has(hash)) await blobs.delete(hash);
}

/** Validates run.id, which becomes part of the paths of islands' checkpoints. */
function requireIdentity(folder: string, file: string): void {
  if (/^[0-9a-f]{8}\s*$/.test(readFileSync(path.join(folder, 'run.id'), 'utf8'))) return;
  throw new HelioError(
    'HELIO-3001',
    `${file} is not an exported run: its run.id is not valid.`,
    'Pass a complete file written by `heliotrope runs export`.',
  );
}

/** The local paths that a run reads on its host. */
const localPathsOf = (job: Job): readonly string[] =>
  [...namedData(job), job.model.base, job.model.weights].filter(
    (place): place is string => place !== undefined && hubNameOf(place) === undefined && !isHubDataset(place),
  );
