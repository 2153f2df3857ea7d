/**
 * Snapshots: checkpoints of a live run, written as model folders. They are read from the blob store, so the coordinator
 * takes no part. Each is written once, shared by its readers, and deleted after the last.
 */

import { randomUUID } from 'node:crypto';
import { readdirSync } from 'node:fs';
import { link, mkdir, rm } from 'node:fs/promises';
import path from 'node:path';
import { inBackgroundProcess } from '../../../util/background-process.ts';
import { requireDiskSpace } from '../../../util/disk-space.ts';
import { HelioError } from '../../../util/errors.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { runIdentity } from '../../run-folder/run-identity.ts';
import { blobStoreUrlOf } from '../../run-folder/stores.ts';
import type { BlobStore } from '../../store/blobs.ts';
import { hasForeignTokenizer } from '../prepare/foreign-tokenizer.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { type CardFacts, checkpointCard } from './checkpoint-card.ts';
import { weightBlobs } from './run-checkpoint.ts';
import { descriptionOf } from './run-description.ts';
import { resultBytes, writeCheckpointModel } from './save-model.ts';
import type { SnapshotRequest } from './snapshot-process.ts';

/** A model folder that exists until it is released. */
export interface HeldModel {
  readonly folder: string;
  release(): void;
}

export interface StoredCheckpoint {
  /** For the model card. */
  readonly facts: Pick<CardFacts, 'runStep' | 'validationLoss'> | undefined;
  /** The blob hashes by part. */
  readonly blobs: Readonly<Record<string, string>>;
}

export interface SnapshotsOptions {
  readonly folder: string;
  readonly prepared: PreparedRun;
  readonly blobs: BlobStore;
  /** A model up to this size is written in this process, in less time than another takes to start. */
  readonly maxInlineParameters?: number;
}

/** Two for a public page, one for the Hub, and one for the dashboard. */
export const MAX_SNAPSHOTS = 4;
const MAX_INLINE_PARAMETERS = 2_000_000;
/** A large snapshot outlives its last reader this long, so that an interrupted download need not write it again. */
const LINGER_MS = 600_000;
/** Per trained parameter: while the snapshot is written, and for the run's next checkpoint unless it goes to a bucket. */
const SPARE_BYTES = { writing: 4, checkpoint: 12 } as const;
const PREFIX = '.checkpoint-';

/** The folders in use in this process. A download may outlast the session that wrote its folder. */
const inUse = new Set<string>();

interface Snapshot {
  readonly written: Promise<string>;
  readers: number;
  expiry?: NodeJS.Timeout;
}

export class Snapshots {
  readonly #options: SnapshotsOptions;
  readonly #isSmall: boolean;
  readonly #closed = new AbortController();
  readonly #snapshots = new Map<string, Snapshot>();
  /** One snapshot is written or deleted at a time, which bounds the memory and the disk space. */
  #queue: Promise<unknown> = Promise.resolve();

  constructor(options: SnapshotsOptions) {
    const { folder, prepared, maxInlineParameters = MAX_INLINE_PARAMETERS } = options;
    this.#options = options;
    this.#isSmall = prepared.parameterCount <= maxInlineParameters;
    // Left by a process that was killed.
    for (const name of readdirSync(folder))
      if (name.startsWith(PREFIX) && !inUse.has(path.join(folder, name)))
        void this.#enqueue(() => remove(path.join(folder, name)));
  }

  /**
   * @param find called only if there is no snapshot of this checkpoint yet
   * @throws HelioError HELIO-3006 if too many snapshots are in use, HELIO-3002 without disk space
   */
  async hold(id: string, find: () => Promise<StoredCheckpoint>): Promise<HeldModel> {
    const snapshot = this.#snapshots.get(id) ?? this.#begin(id, find);
    snapshot.readers++;
    clearTimeout(snapshot.expiry);
    const folder = await snapshot.written;
    let isReleased = false;
    return {
      folder,
      release: () => {
        if (isReleased) return;
        isReleased = true;
        if (--snapshot.readers > 0) return;
        if (this.#isSmall || this.#closed.signal.aborted) this.#drop(id, snapshot);
        else snapshot.expiry = setTimeout(() => this.#drop(id, snapshot), LINGER_MS).unref();
      },
    };
  }

  /** Cancels the writing, and deletes the snapshots without readers. The others go when they are released. */
  async close(): Promise<void> {
    this.#closed.abort();
    this.#dropUnread();
    await this.#queue;
  }

  #begin(id: string, find: () => Promise<StoredCheckpoint>): Snapshot {
    this.#dropUnread();
    if (this.#snapshots.size >= MAX_SNAPSHOTS)
      throw new HelioError(
        'HELIO-3006',
        `${MAX_SNAPSHOTS} other checkpoints are being downloaded, which is the limit.`,
        'Try again when one of them is complete.',
      );
    const snapshot = { written: this.#enqueue(async () => this.#write(id, await find())), readers: 0 };
    this.#snapshots.set(id, snapshot);
    snapshot.written.catch(() => this.#snapshots.delete(id));
    return snapshot;
  }

  #dropUnread(): void {
    for (const [id, snapshot] of this.#snapshots) if (snapshot.readers === 0) this.#drop(id, snapshot);
  }

  #drop(id: string, { written, expiry }: Snapshot): void {
    clearTimeout(expiry);
    this.#snapshots.delete(id);
    void this.#enqueue(() => written.then(remove));
  }

  #enqueue<T>(task: () => Promise<T>): Promise<T> {
    const done = this.#queue.then(task);
    this.#queue = done.catch(() => {});
    return done;
  }

  async #write(id: string, { blobs, facts }: StoredCheckpoint): Promise<string> {
    const { folder, prepared } = this.#options;
    if (this.#closed.signal.aborted)
      throw new HelioError('HELIO-3006', 'The run is ending.', 'Download its model when it has been saved.');
    const spareBytes = SPARE_BYTES.writing + (blobStoreUrlOf(folder) === undefined ? SPARE_BYTES.checkpoint : 0);
    const neededBytes = resultBytes(prepared) + spareBytes * prepared.trainedCount;
    requireDiskSpace(`checkpoint ${id} as a model`, neededBytes, folder, "Free some space on the host's disk.");
    // Backups skip names with this ending.
    const out = path.join(folder, `${PREFIX}${id}-${randomUUID().slice(0, 8)}.tmp`);
    inUse.add(out);
    try {
      await mkdir(out);
      const named = weightBlobs(blobs);
      const isInline = this.#isSmall && !hasForeignTokenizer(prepared);
      if (isInline) await writeCheckpointModel(out, prepared, this.#options.blobs, named);
      else await this.#writeInProcess(out, named);
      const card = facts && checkpointCard(out, prepared.job, { ...facts, parameters: prepared.parameterCount });
      if (card !== undefined) writeFileAtomic(path.join(out, 'README.md'), card);
      return out;
    } catch (error) {
      await remove(out);
      throw error;
    }
  }

  async #writeInProcess(out: string, named: StoredCheckpoint['blobs']): Promise<void> {
    const { folder, prepared } = this.#options;
    const url = blobStoreUrlOf(folder);
    const isLinked = url === undefined && (await linkBlobs(folder, out, Object.values(named)));
    const store = { url, folder: isLinked ? out : folder, run: runIdentity(prepared.job.name, folder) };
    const request: SnapshotRequest = { run: descriptionOf(prepared), runFolder: folder, out, store, named };
    const module = new URL('./snapshot-process', import.meta.url);
    await inBackgroundProcess(module, 'Writing the checkpoint', request, this.#closed.signal);
    await rm(path.join(out, 'blobs'), { recursive: true, force: true });
  }
}

/** Hard links keep the weights if the run deletes its checkpoint meanwhile. @returns false if they are unsupported */
async function linkBlobs(from: string, to: string, hashes: readonly string[]): Promise<boolean> {
  await mkdir(path.join(to, 'blobs'));
  const links = [...new Set(hashes)].map((hash) => link(path.join(from, 'blobs', hash), path.join(to, 'blobs', hash)));
  return (await Promise.allSettled(links)).every(({ status }) => status === 'fulfilled');
}

/** A folder that cannot be deleted now is deleted by the run's next session. */
async function remove(folder: string): Promise<void> {
  await rm(folder, { recursive: true, force: true }).catch(() => {});
  inUse.delete(folder);
}
