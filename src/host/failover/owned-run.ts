import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Hosting } from '../../coordinator/run-folder/hosting-file.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import type { RunAssignment } from '../../coordinator/store/fencing.ts';
import { within } from '../../coordinator/store/retry.ts';
import { FolderCopy, type RestoredFiles } from './folder-copy.ts';
import {
  releaseRun,
  removeFile,
  removeRun,
  type SharedRun,
  type SqlQuery,
  writeFile,
  writeLine,
  writeStage,
} from './tables.ts';

const FINAL_SYNC_TIMEOUT_MS = 10_000;

export interface OwnedRunOptions {
  readonly ask: SqlQuery;
  readonly runs: string;
  /** Blob store for the replica of the run's folder. */
  readonly blobs: BlobStore;
  /** Files restored from the replica, if the run was taken over from another host. */
  readonly restored?: RestoredFiles | undefined;
}

/** A run that this host owns. Replicates the stage and files that another host needs for a failover. */
export class OwnedRun {
  readonly given: RunAssignment;
  /** The run's lifecycle stage, as published to the other hosts. */
  hosting: SharedRun['hosting'];
  readonly #options: OwnedRunOptions;
  readonly #copy: FolderCopy;
  #name: string;
  #isStagePublished = true;
  #line = '';

  constructor({ name, copy, host, term, hosting }: SharedRun, options: OwnedRunOptions) {
    this.given = { copy, host, term };
    this.hosting = hosting;
    this.#name = name;
    this.#options = options;
    const write = (file: string, content: string) => writeFile(options.ask, this.given, file, content);
    const remove = (file: string) => removeFile(options.ask, this.given, file);
    this.#copy = new FolderCopy(this.folder, { blobs: options.blobs, write, remove }, options.restored);
  }

  get name(): string {
    return this.#name;
  }

  /** Renames a finished run so that a new run can use its name. */
  rename(name: string): void {
    this.#name = name;
  }

  get folder(): string {
    return path.join(this.#options.runs, this.#name);
  }

  /** Whether the run's stage or its entry in the run list has changed and is not yet in the database. */
  get hasNews(): boolean {
    return !this.#isStagePublished || this.#line === '';
  }

  get isUnderWay(): boolean {
    return this.hosting.stage === 'live' || this.hosting.stage === 'preparing';
  }

  /** Sets the stage, which the next {@link sync} publishes. */
  enter(hosting: Hosting): void {
    this.hosting = hosting;
    this.#isStagePublished = false;
  }

  /**
   * Publishes changes to the database. Files go first, so that a reader who sees a finished run also finds its model.
   * @param line the run's entry in run lists, as JSON
   * @throws HelioError if a store rejects a write
   */
  async sync(line?: string): Promise<void> {
    const { hosting } = this;
    // The run is still being prepared and has no folder yet.
    if (!existsSync(this.folder)) return;
    await this.#copy.look(this.folder, !this.#isStagePublished);
    if (!this.#isStagePublished) await writeStage(this.#options.ask, { ...this.given, hosting });
    this.#isStagePublished ||= hosting === this.hosting;
    if (line === undefined || line === this.#line) return;
    await writeLine(this.#options.ask, this.given, line);
    this.#line = line;
  }

  /** Replicates the logs before a checkpoint, for failover. @throws HelioError if a store rejects a write */
  copyLogs(): Promise<void> {
    return this.#copy.look(this.folder, true);
  }

  /** Releases the run to any host with capacity. An active run is released even if copying its logs times out. */
  async free(): Promise<void> {
    const synced = this.copyLogs().then(() => this.sync());
    if (this.isUnderWay) await within(synced, FINAL_SYNC_TIMEOUT_MS).catch(() => {});
    else await synced;
    await releaseRun(this.#options.ask, this.given);
  }

  async remove(): Promise<void> {
    await removeRun(this.#options.ask, this.given);
    // A copy in progress would otherwise upload blobs after the listing, and nothing would ever delete them.
    await this.#copy.end();
    for (const blob of await this.#options.blobs.list()) await this.#options.blobs.delete(blob);
  }
}
