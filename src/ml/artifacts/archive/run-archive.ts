import {
  cpSync,
  createWriteStream,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { create } from 'tar';
import { z } from 'zod';
import { disableUntrustedSettings } from '../../../coordinator/config/imported-run.ts';
import { storedJobOf } from '../../../coordinator/config/run-file.ts';
import { recover } from '../../../coordinator/recovery.ts';
import { RECEIPTS_FILE, readReceipts, receiptLine } from '../../../coordinator/report/receipts-file.ts';
import { adminTokenOf } from '../../../coordinator/run-folder/admin-token.ts';
import { refuseChangedWeights, refuseDamagedWeights } from '../../../coordinator/run-folder/model-checks.ts';
import { isModelFile } from '../../../coordinator/run-folder/model-files.ts';
import { refuseOtherFiles } from '../../../coordinator/run-folder/run-folder.ts';
import { readRunId, runIdentity } from '../../../coordinator/run-folder/run-identity.ts';
import { runKeyOf, runPublicKeyOf } from '../../../coordinator/run-folder/run-key.ts';
import { refuseIfHosted } from '../../../coordinator/run-folder/run-lock.ts';
import { replaceRunFolder } from '../../../coordinator/run-folder/run-references.ts';
import { isRunSecret, secretFile } from '../../../coordinator/run-folder/run-secrets.ts';
import { openStores, openStoresToRead } from '../../../coordinator/run-folder/stores.ts';
import { refuseTruncated } from '../../../coordinator/run-folder/truncated-files.ts';
import { FileBlobs } from '../../../coordinator/store/file-blobs.ts';
import { blobsOfMerge, mergeLogSchema } from '../../../coordinator/store/merge-log.ts';
import type { SignedReceipt } from '../../../coordinator/store/receipts.ts';
import type { History, RunStore } from '../../../coordinator/store/run-store.ts';
import { hubNameOf } from '../../../data/hub/model.ts';
import { allNamedData } from '../../../data/loading/data-access.ts';
import { isHubDataset } from '../../../data/loading/hub-dataset-files.ts';
import { isGenuine } from '../../../exchange/protocol/receipts.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { upgradeSnapshot } from '../../../migrations/run-state.ts';
import { explainSystemError, HelioError } from '../../../util/errors.ts';
import { makeFolder, streamPiecesAtomic, writeFileAtomic } from '../../../util/files.ts';
import { unlessDamaged } from '../../../util/json-file.ts';
import { renamePath } from '../../../util/platform/files.ts';
import { ARCHIVED_FOLDERS, BLOBS, HISTORY, isArchivedFile, unpackRun } from './archive-file.ts';

// Archives include receipts, so that they can be verified wherever the run is imported.

export async function receiptsOf(store: RunStore, folder: string): Promise<Readable> {
  const publicKey = await runPublicKeyOf(folder);
  return Readable.from(
    (async function* () {
      for await (const page of store.allReceipts())
        yield page.map((each) => `${JSON.stringify(receiptLine(each, publicKey))}\n`).join('');
    })(),
  );
}

/**
 * Imports the receipts signed with this run's key into the store. Those of another host stay in the run folder, and so
 * do damaged lines.
 */
export async function importReceipts(folder: string, store: RunStore): Promise<void> {
  const file = path.join(folder, RECEIPTS_FILE);
  if (!existsSync(file)) return;
  const publicKey = await runPublicKeyOf(folder);
  const others: string[] = [];
  let page: SignedReceipt[] = [];
  for await (const { receipt, signature, host } of readReceipts(file, (line) => others.push(`${line}\n`))) {
    if (host === publicKey && (await isGenuine(receipt, signature, publicKey))) {
      page.push({ receipt, signature });
      if (page.length < RECEIPTS_PAGE) continue;
      await store.addReceipts(page);
      page = [];
    } else others.push(`${JSON.stringify({ ...receipt, signature, host })}\n`);
  }
  if (page.length > 0) await store.addReceipts(page);
  if (others.length === 0) rmSync(file);
  else writeFileAtomic(file, others.join(''));
}

const RECEIPTS_PAGE = 1_000;

/** Counts the lines that are not JSON. @throws HelioError HELIO-3001 at any other line that is not a receipt */
async function countDamagedReceipts(folder: string): Promise<number> {
  const file = path.join(folder, RECEIPTS_FILE);
  let lines = 0;
  if (existsSync(file)) for await (const _ of readReceipts(file, () => lines++));
  return lines;
}

// A run's history in an untrusted archive. Its schema is validated, and its events must replay to its merges.

const count = z.int().min(0);
const hash = z.string().regex(/^[0-9a-f]{64}$/);
const name = z.string().min(1).max(64);
const contribution = z.looseObject({
  island: name,
  key: z.string().max(200),
  round: count,
  steps: count,
  tokens: count,
  weight: z.number().min(0),
  sha256: z.string().max(64),
});
const historySchema = z.object({
  checkpoint: z
    .object({
      id: name,
      seq: count,
      state: z.looseObject({}),
      blobs: z.record(z.string().regex(/^[a-z0-9.-]{1,64}$/i), hash),
      islandsSaved: z.boolean().default(true),
      missing: z.array(name).default([]),
    })
    .optional(),
  events: z.array(z.object({ seq: count, atMs: z.number(), event: z.looseObject({ kind: z.string() }) })),
  merges: z.array(
    z.object({
      seq: count,
      fragment: count,
      version: count,
      blob: hash,
      what: z
        .object({
          contributions: z.array(contribution),
          runStep: count,
          progress: z.number(),
          nextStep: count,
          isCopy: z.literal(true).optional(),
          log: mergeLogSchema.optional(),
        })
        .nullable()
        .default(null),
    }),
  ),
  sessions: z.array(z.object({ seq: count, settings: z.looseObject({}) })).min(1),
});

/** @throws HelioError HELIO-3001 if the history is malformed or does not replay to the recorded merges */
export function readHistory(file: string): History {
  const invalid = (why: string): HelioError =>
    new HelioError(
      'HELIO-3001',
      `The archive is not an exported run: its history ${why}.`,
      'Pass the complete file that `heliotrope runs export` wrote.',
    );
  let json: unknown;
  try {
    json = JSON.parse(readFileSync(file, 'utf8'));
  } catch {
    throw invalid('is not JSON');
  }
  const { data, error } = historySchema.safeParse(json);
  if (error !== undefined) throw invalid(`is malformed: ${z.prettifyError(error).slice(0, 500)}`);
  const { checkpoint, ...log } = data as unknown as History;
  try {
    const history = { ...log, checkpoint: checkpoint && { ...checkpoint, state: upgradeSnapshot(checkpoint.state) } };
    recover(history);
    return history;
  } catch (cause) {
    // Events are only loosely validated, so the state machine may throw any error.
    throw invalid(`cannot be replayed: ${cause instanceof HelioError ? cause.what : 'it contains invalid events'}`);
  }
}

/**
 * Appends an event that clears the islands' keys, so that their names can be reused at the new host. Events that a
 * replay would skip are dropped first.
 */
export function withoutKeys(history: History): History {
  const recovery = recover(history);
  if (recovery === undefined) return history;
  const events = history.events.filter(({ seq }) => seq <= recovery.seq);
  const event = { kind: 'keys-forgotten' } as const;
  return { ...history, events: [...events, { seq: recovery.seq + 1, atMs: events.at(-1)?.atMs ?? 0, event }] };
}

export const blobsOf = ({ checkpoint, merges }: History): ReadonlySet<string> =>
  new Set([
    ...Object.values(checkpoint?.blobs ?? {}),
    ...merges.flatMap(({ blob, what }) => blobsOfMerge(blob, what?.log)),
  ]);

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
  refuseDamagedWeights(folder);
  await refuseChangedWeights(folder);
  for (const name of readdirSync(folder))
    if (isModelFile(name) || name === 'preparation.json') refuseTruncated(path.join(folder, name));
  // Renamed runs keep their name in run.yaml, and their archives must not replace each other.
  const out = path.resolve(options.out ?? `${path.basename(realpathSync(folder))}.heliotrope.tar.gz`);
  const temporary = mkdtempSync(path.join(tmpdir(), 'heliotrope-export-'));
  const scratch = path.join(temporary, 'archive');
  try {
    mkdirSync(scratch);
    cpSync(folder, scratch, {
      recursive: true,
      filter: (source) => {
        const name = path.relative(folder, source).replaceAll(path.sep, '/');
        // Blobs are copied from the blob store below.
        if (name === BLOBS || name.startsWith(`${BLOBS}/`)) return false;
        if (ARCHIVED_FOLDERS.includes(name)) return statSync(source).isDirectory();
        return name === '' || isArchivedFile(name, withKeys);
      },
    });
    if (withKeys) await copyKeys(folder, scratch);
    const { store, blobs } = await openStoresToRead(folder, temporary);
    const whole = await store.history();
    // An import refuses such an archive, and by then the original may be gone.
    if (whole.sessions.length === 0) {
      await store.close();
      throw new HelioError(
        'HELIO-3001',
        `The store of ${folder} has no history of this run, so there is nothing to export.`,
        'If the run has trained, restore its store and run.id from a backup. Otherwise copy its run.yaml.',
      );
    }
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
    const mode = withKeys ? 0o600 : 0o666;
    await streamPiecesAtomic(out, create({ gzip: true, cwd: scratch, portable: true }, ['.']), mode);
  } catch (error) {
    throw explainSystemError(error, `export the run to ${out}`);
  } finally {
    rmSync(temporary, { recursive: true, force: true });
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
  /** New path of an earlier run with the same name, which was renamed to make room. */
  readonly keptAs: string | undefined;
  /** Whether the archive has the host's keys, imported or not. */
  readonly hasKeys: boolean;
  readonly skippedFiles: number;
  /** Lines of the receipt file that could not be imported into the store. Absent without the host's keys. */
  readonly damagedReceipts?: number | undefined;
  /** Local data and model paths that the imported run would read on this machine. */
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
    disableUntrustedSettings(job, path.join(unpacked, 'run.yaml'));
    const read = readHistory(path.join(unpacked, HISTORY));
    // Without the host's keys this is a new host, so previously admitted islands must join again.
    const asHost = withKeys && hasKeys;
    const history = asHost ? read : withoutKeys(read);
    await verifyBlobs(path.join(unpacked, BLOBS), blobsOf(history));
    const damagedReceipts = asHost ? await countDamagedReceipts(unpacked) : undefined;
    refuseOtherFiles(path.join(runs, job.name));
    const made = replaceRunFolder(runs, job.name);
    const { folder, keptAs } = made;
    unlock = made.unlock;
    await moveIntoRunFolder(unpacked, folder, history, { run: job.name, asHost });
    return {
      run: job.name,
      folder,
      keptAs,
      hasKeys,
      skippedFiles: others,
      damagedReceipts,
      reads: localPathsOf(job),
    };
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
      renamePath(path.join(unpacked, name), isRunSecret(name) ? secretFile(folder, name) : path.join(folder, name));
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
  if (unlessDamaged(() => readRunId(folder)) !== undefined) return;
  throw new HelioError(
    'HELIO-3001',
    `${file} is not an exported run: its run.id is not valid.`,
    'Pass a complete file written by `heliotrope runs export`.',
  );
}

/** The local paths that a run reads on its host. */
const localPathsOf = (job: Job): readonly string[] =>
  [
    ...allNamedData(job),
    job.model.base,
    job.model.weights,
    job.rl?.heldOut,
    ...(job.tasks ?? []).map(({ file }) => file),
  ].filter((place): place is string => place !== undefined && hubNameOf(place) === undefined && !isHubDataset(place));
