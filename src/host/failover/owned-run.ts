import { existsSync } from 'node:fs';
import path from 'node:path';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import type { Given } from '../../coordinator/store/fencing.ts';
import { within } from '../../coordinator/store/retry.ts';
import type { Hosting } from '../../run/folder/hosting-file.ts';
import { FolderCopy, type Restored } from './folder-copy.ts';
import { type Ask, freeRun, removeRun, type SharedRun, writeFile, writeLine, writeStage } from './tables.ts';

const TELL_MS = 10_000;

export interface HeldOptions {
  readonly ask: Ask;
  /** Folder of runs. */
  readonly runs: string;
  /** Of its files. */
  readonly blobs: BlobStore;
  /** What its folder was made of, where another host had it. */
  readonly restored?: Restored | undefined;
}

/** A run that this host has: what it is told to the database, and what the others need to go on with it. */
export class Held {
  readonly given: Given;
  /** Others see the run so. */
  hosting: SharedRun['hosting'];
  readonly #options: HeldOptions;
  readonly #copy: FolderCopy;
  #name: string;
  #isTold = true;
  #line = '';

  constructor({ name, copy, host, term, hosting }: SharedRun, options: HeldOptions) {
    this.given = { copy, host, term };
    this.hosting = hosting;
    this.#name = name;
    this.#options = options;
    const write = (file: string, content: string) => writeFile(options.ask, this.given, file, content);
    this.#copy = new FolderCopy(this.folder, { blobs: options.blobs, write }, options.restored);
  }

  get name(): string {
    return this.#name;
  }

  /** One that is over makes room for another of its name. */
  rename(name: string): void {
    this.#name = name;
  }

  get folder(): string {
    return path.join(this.#options.runs, this.#name);
  }

  /** Whether the others do not know yet what has become of it, or of it at all. */
  get hasNews(): boolean {
    return !this.#isTold || this.#line === '';
  }

  get isUnderWay(): boolean {
    return this.hosting.stage === 'live' || this.hosting.stage === 'preparing';
  }

  /** The others hear of it with the next {@link sync}. */
  enter(hosting: Hosting): void {
    this.hosting = hosting;
    this.#isTold = false;
  }

  /**
   * Tells the database what has changed: files first, so that whoever reads that a run is over finds its model.
   *
   * @param line what lists show of it
   * @throws HelioError where a store does not take it
   */
  async sync(line?: string): Promise<void> {
    const { hosting } = this;
    // Its run file is still being read.
    if (!existsSync(this.folder)) return;
    await this.#copy.look(this.folder, !this.#isTold);
    if (!this.#isTold) await writeStage(this.#options.ask, { ...this.given, hosting });
    this.#isTold ||= hosting === this.hosting;
    if (line === undefined || line === this.#line) return;
    await writeLine(this.#options.ask, this.given, line);
    this.#line = line;
  }

  /** Whoever goes on from the checkpoint that is about to be begins with these logs. @throws HelioError where a store does not take them */
  copyLogs(): Promise<void> {
    return this.#copy.look(this.folder, true);
  }

  /** Whoever has room takes it. One that is under way goes on without the newest logs, where they cannot be copied in time. */
  async free(): Promise<void> {
    const told = this.copyLogs().then(() => this.sync());
    if (this.isUnderWay) await within(told, TELL_MS).catch(() => {});
    else await told;
    await freeRun(this.#options.ask, this.given);
  }

  async remove(): Promise<void> {
    await removeRun(this.#options.ask, this.given);
    for (const blob of await this.#options.blobs.list()) await this.#options.blobs.delete(blob);
  }
}
