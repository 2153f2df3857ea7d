import { rmSync } from 'node:fs';
import { type FileHandle, open, readFile } from 'node:fs/promises';
import path from 'node:path';
import type { DataIndex, DataPart, DataSource, Making } from '../../coordinator/server/data-source.ts';
import { streamedDatasetOf } from '../../island/node/data/hub-dataset-files.ts';
import { explainSystemError, type HelioError } from '../../util/errors.ts';
import { ThreadClient } from '../../util/threads.ts';
import { DatasetStream } from './dataset-stream.ts';
import type { PartFile, ThreadOptions } from './shards-thread.ts';

/** After an error, such as a full disk, nothing is tried again for so long. */
const AGAIN_MS = 10_000;

interface Failure {
  readonly error: HelioError;
  readonly atMs: number;
}

/**
 * A run's data for islands that have none: a thread turns shard after shard into pieces, in files of the run's folder, those first that somebody asks for.
 * Memory holds where each piece is, and no piece.
 */
export class DeliveredShards implements DataSource {
  readonly stream: DatasetStream | undefined;
  readonly #options: ThreadOptions;
  readonly #say: (sentence: string) => void;
  readonly #made = new Map<DataPart, OpenPart>();
  readonly #failed = new Map<DataPart, Failure>();
  readonly #wanted: DataPart[] = [];
  #thread: ThreadClient | undefined;
  #making: { readonly part: DataPart; done: number } | undefined;
  #isClosed = false;

  /** @param options `folder`: of this run's pieces alone */
  constructor(options: ThreadOptions, say: (sentence: string) => void) {
    this.#options = options;
    this.#say = say;
    if (streamedDatasetOf(options.job) !== undefined) this.stream = new DatasetStream(options, say);
  }

  /** Begins with all parts, before anybody asks. */
  prepareAll(): void {
    const length = this.stream === undefined ? this.#options.job.islands : 0;
    this.#wanted.push('held-out', ...Array.from({ length }, (_, shard) => shard));
    void this.#work();
  }

  async index(part: DataPart): Promise<DataIndex | Making> {
    const made = this.stream !== undefined && part !== 'held-out' ? this.stream.index : this.#made.get(part);
    if (made !== undefined) return made;
    const failure = this.#failed.get(part);
    if (failure !== undefined && performance.now() - failure.atMs < AGAIN_MS) throw failure.error;
    if (this.#making?.part === part) return { done: this.#making.done };
    const place = this.#wanted.indexOf(part);
    if (place >= 0) this.#wanted.splice(place, 1);
    this.#wanted.unshift(part);
    void this.#work();
    return { done: 0 };
  }

  /** @param isOver the run needs its pieces no more */
  async close(isOver: boolean): Promise<void> {
    this.#isClosed = true;
    await this.#thread?.end();
    await this.stream?.close();
    await Promise.all(Array.from(this.#made.values(), (part) => part.close()));
    if (isOver) rmSync(this.#options.folder, { recursive: true, force: true });
  }

  async #work(): Promise<void> {
    if (this.#making !== undefined || this.#isClosed) return;
    const part = this.#wanted.shift();
    if (part === undefined) return;
    const making = { part, done: 0 };
    this.#making = making;
    try {
      this.#thread ??= await this.#begin();
      await this.#thread.call('make', [part]);
      this.#made.set(part, await OpenPart.open(path.join(this.#options.folder, String(part))));
      this.#failed.delete(part);
    } catch (cause) {
      if (this.#isClosed) return;
      const error = explainSystemError(cause, "turn the run's data into pieces for islands");
      if (this.#failed.size === 0) this.#say(`the run's data cannot be delivered to islands: ${error.message}`);
      this.#failed.set(part, { error, atMs: performance.now() });
    } finally {
      this.#making = undefined;
    }
    void this.#work();
  }

  async #begin(): Promise<ThreadClient> {
    const thread = new ThreadClient(new URL('./shards-thread', import.meta.url), 'data', (share) => {
      if (this.#making !== undefined) this.#making.done = share as number;
    });
    await thread.call('begin', [this.#options]);
    return thread;
  }
}

/** One part's file of pieces. */
class OpenPart implements DataIndex {
  readonly json: Uint8Array;
  readonly pieces: number;
  readonly #file: FileHandle;
  readonly #places: ReadonlyMap<string, { readonly at: number; readonly bytes: number }>;

  private constructor(file: FileHandle, { index, hashes, ends }: PartFile) {
    this.#file = file;
    this.json = new TextEncoder().encode(JSON.stringify(index));
    this.pieces = hashes.length;
    this.#places = new Map(
      hashes.map((hash, i) => [hash, { at: ends[i - 1] ?? 0, bytes: ends[i]! - (ends[i - 1] ?? 0) }]),
    );
  }

  static async open(name: string): Promise<OpenPart> {
    const about = JSON.parse(await readFile(`${name}.json`, 'utf8')) as PartFile;
    return new OpenPart(await open(`${name}.pieces`, 'r'), about);
  }

  async read(hash: string): Promise<Uint8Array | undefined> {
    const place = this.#places.get(hash);
    if (place === undefined) return undefined;
    const bytes = new Uint8Array(place.bytes);
    for (let at = 0; at < bytes.length; ) {
      const { bytesRead } = await this.#file.read(bytes, at, bytes.length - at, place.at + at);
      if (bytesRead === 0) throw new Error(`a file of the run's pieces is shorter than it was`);
      at += bytesRead;
    }
    return bytes;
  }

  close(): Promise<void> {
    return this.#file.close();
  }
}
