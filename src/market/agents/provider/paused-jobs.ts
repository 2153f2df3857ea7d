/**
 * Keeps the state of jobs that have paused on this machine, from the end of one lease to the start of the next. It is
 * filed under the tenant's key, which the market authenticates and which a community server creates for each job.
 */
import { createHash } from 'node:crypto';
import { copyFileSync, existsSync, globSync, renameSync, rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { loadOrCreateIdentity } from '../../../coordinator/config/identity-file.ts';
import type { SendScheduler } from '../../../exchange/protocol/channel.ts';
import { piecesIn } from '../../../island/node/data/piece-files.ts';
import { deliverPausedState } from '../../../island/node/deliver-paused.ts';
import { PausedFiles, pausedIn } from '../../../island/node/storage/paused-files.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { makeFolder, writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import type { LeasedIslandSpec } from './leased-island.ts';

const PREFIX = 'paused-';
export const isPausedJob = (name: string): boolean => name.startsWith(PREFIX);
/** The island that wrote the state. The host accepts the state only from that island. */
const writerSchema = z.object({ name: z.string(), invitation: z.string() });
const writerFile = (folder: string): string => path.join(pausedIn(folder), 'writer.json');
const keyFile = (folder: string): string => path.join(pausedIn(folder), 'island.key');

export interface PausedJobsOptions {
  /** The folder of the leases. */
  readonly folder: string;
  /** Opens a limiter for the owner's upload cap. */
  readonly openLink?: (() => { readonly up: SendScheduler; close(): void }) | undefined;
  readonly say: (sentence: string) => void;
  readonly signal: AbortSignal;
}

export class PausedJobs {
  readonly #options: PausedJobsOptions;
  /** By folder: the uploads in progress, and those that have been tried since the server first asked. */
  readonly #uploading = new Set<string>();
  readonly #tried = new Set<string>();

  constructor(options: PausedJobsOptions) {
    this.#options = options;
  }

  get isUploading(): boolean {
    return this.#uploading.size > 0;
  }

  /** Call when a lease's island has ended, before its folder is deleted. @returns whether it left a paused state */
  keep(tenant: string, { name, invitation, folder }: LeasedIslandSpec): boolean {
    if (new PausedFiles(folder).modelHash === undefined) return false;
    const kept = this.#folderOf(tenant);
    return (
      orUndefined(() => {
        if (!existsSync(writerFile(folder))) {
          copyFileSync(path.join(folder, 'island.key'), keyFile(folder));
          writeFileAtomic(writerFile(folder), JSON.stringify({ name, invitation }));
        }
        remove(kept);
        move(folder, kept);
        return true;
      }) ?? false
    );
  }

  /** Call before a lease's first island starts. If this fails, the island downloads the state. */
  restore(tenant: string, folder: string): void {
    const kept = this.#folderOf(tenant);
    if (!existsSync(kept)) return;
    orUndefined(() => move(kept, folder));
    remove(kept);
  }

  /**
   * Deletes the states that the server no longer needs, and uploads those of jobs that move to another machine.
   * @param keeps the tenants whose states stay, including those of `delivers`
   */
  follow(keeps: readonly string[], delivers: readonly string[]): void {
    const { folder } = this.#options;
    const kept = keeps.map((tenant) => this.#folderOf(tenant));
    for (const each of globSync(`${PREFIX}*`, { cwd: folder }).map((name) => path.join(folder, name, '1')))
      if (!kept.includes(each) && !this.#uploading.has(each)) remove(each);
    const wanted = delivers.map((tenant) => this.#folderOf(tenant));
    for (const each of this.#tried) if (!wanted.includes(each)) this.#tried.delete(each);
    for (const each of wanted) if (existsSync(each) && !this.#tried.has(each)) void this.#deliver(each);
  }

  async #deliver(folder: string): Promise<void> {
    const { say, signal, openLink } = this.#options;
    const writer = readRebuildable(writerFile(folder), writerSchema);
    if (writer === undefined || this.#uploading.has(folder)) return;
    this.#tried.add(folder);
    this.#uploading.add(folder);
    const link = openLink?.();
    try {
      const identity = await loadOrCreateIdentity(keyFile(folder));
      const store = new PausedFiles(folder);
      if (await deliverPausedState({ ...writer, identity, store, up: link?.up, signal }))
        say('uploaded the optimizer state of a paused job, which moves to another machine');
    } catch (error) {
      say(`the optimizer state of a paused job was not uploaded: ${error instanceof Error ? error.message : error}`);
    } finally {
      link?.close();
      this.#uploading.delete(folder);
    }
  }

  /** Laid out like a lease's island, so that the disk quota counts it. */
  #folderOf(tenant: string): string {
    return path.join(
      this.#options.folder,
      PREFIX + createHash('sha256').update(tenant).digest('hex').slice(0, 32),
      '1',
    );
  }
}

/** The cached data go with the state. */
function move(from: string, to: string): void {
  makeFolder(to);
  for (const part of [pausedIn, piecesIn, (folder: string) => path.join(folder, 'tokens')])
    if (existsSync(part(from))) renameSync(part(from), part(to));
}

const remove = (kept: string): void => orUndefined(() => rmSync(path.dirname(kept), { recursive: true, force: true }));
