import { rmSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import path from 'node:path';
import {
  type DataIndex,
  type DataPart,
  type DataSource,
  type PendingPart,
  partOf,
  type RowReader,
} from '../../coordinator/server/data-source.ts';
import { type RowRequest, rowShapeOf, type ShardIndex } from '../../exchange/protocol/delivery.ts';
import { assignsWork } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { explainSystemError, type HelioError } from '../../util/errors.ts';
import type { Say } from '../../util/notices.ts';
import { ThreadClient } from '../../util/threads.ts';
import { isStreamed } from '../loading/hub-dataset-files.ts';
import { DatasetStream } from './dataset-stream.ts';
import { type PartFile, readPartFile } from './part-file.ts';
import type { ThreadOptions } from './shards-thread.ts';
import type { CursorStore } from './stream-cursors.ts';

/** Backoff after an error such as a full disk. */
const RETRY_MS = 10_000;

interface Failure {
  readonly error: HelioError;
  readonly atMs: number;
}

/**
 * Prepares a run's data for delivery to islands. A worker thread writes each shard as a file of pieces in the run
 * folder, requested shards first. Only the piece offsets stay in memory.
 */
export class DeliveredShards implements DataSource {
  readonly stream: DatasetStream | undefined;
  readonly #options: ThreadOptions;
  readonly #say: Say;
  readonly #ready = new Map<DataPart, OpenPart>();
  readonly #failed = new Map<DataPart, Failure>();
  readonly #queue: DataPart[] = [];
  #thread: ThreadClient | undefined;
  #current: { readonly part: DataPart; done: number } | undefined;
  #isClosed = false;

  /** @param options `folder` must be used for nothing else: it is deleted when the run is over */
  constructor(options: ThreadOptions, say: Say, store?: CursorStore) {
    this.#options = options;
    this.#say = say;
    if (isStreamed(options.job)) this.stream = new DatasetStream(options, say, store);
  }

  /** Starts preparing the data before islands request them. A run with ranges cuts fixed shards only on demand. */
  prepareAll(): void {
    const { job } = this.#options;
    const count = assignsWork(job) ? 1 : job.islands;
    const length = this.stream === undefined ? count : 0;
    this.#queue.push('held-out', ...Array.from({ length }, (_, index) => partOf({ index, count })));
    void this.#work();
  }

  async index(part: DataPart): Promise<DataIndex | PendingPart> {
    const made = this.stream !== undefined && part !== 'held-out' ? this.stream.index : this.#ready.get(part);
    if (made !== undefined) return made;
    const failure = this.#failed.get(part);
    if (failure !== undefined && performance.now() - failure.atMs < RETRY_MS) throw failure.error;
    if (this.#current?.part === part) return { done: this.#current.done };
    const place = this.#queue.indexOf(part);
    if (place >= 0) this.#queue.splice(place, 1);
    this.#queue.unshift(part);
    void this.#work();
    return { done: 0 };
  }

  /** @param isOver also delete the files, because the run has ended */
  async close(isOver: boolean): Promise<void> {
    this.#isClosed = true;
    await this.#thread?.end();
    await this.stream?.close();
    await Promise.all(Array.from(this.#ready.values(), (part) => part.close()));
    if (isOver) rmSync(this.#options.folder, { recursive: true, force: true });
  }

  async #work(): Promise<void> {
    if (this.#current !== undefined || this.#isClosed) return;
    const part = this.#queue.shift();
    if (part === undefined) return;
    const making = { part, done: 0 };
    this.#current = making;
    try {
      this.#thread ??= await this.#startThread();
      const name = path.join(this.#options.folder, String(part));
      // The thread replaces a damaged file, but cannot report it.
      readPartFile(name, this.#say);
      await this.#thread.call('make', [part]);
      this.#ready.set(part, await OpenPart.open(name, this.#options.job));
      this.#failed.delete(part);
    } catch (cause) {
      if (this.#isClosed) return;
      const error = explainSystemError(cause, "prepare the run's data for delivery");
      if (this.#failed.size === 0) this.#say(`the run's data cannot be delivered to islands: ${error.what}`);
      this.#failed.set(part, { error, atMs: performance.now() });
    } finally {
      this.#current = undefined;
    }
    void this.#work();
  }

  async #startThread(): Promise<ThreadClient> {
    const thread = new ThreadClient(new URL('./shards-thread', import.meta.url), 'data', (share) => {
      if (this.#current !== undefined) this.#current.done = share as number;
    });
    await thread.call('begin', [this.#options]);
    return thread;
  }
}

class OpenPart implements DataIndex {
  readonly json: Uint8Array;
  readonly pieces: number;
  readonly rows: ThreadedRows | undefined;
  readonly #file: FileHandle;
  readonly #offsets: ReadonlyMap<string, { readonly at: number; readonly bytes: number }>;

  private constructor(file: FileHandle, { index, hashes, ends }: PartFile, rows: ThreadedRows | undefined) {
    this.rows = rows;
    this.#file = file;
    this.json = new TextEncoder().encode(JSON.stringify(index));
    this.pieces = hashes.length;
    this.#offsets = new Map(
      hashes.map((hash, i) => [hash, { at: ends[i - 1] ?? 0, bytes: ends[i]! - (ends[i - 1] ?? 0) }]),
    );
  }

  static async open(name: string, job: Job): Promise<OpenPart> {
    const about = readPartFile(name);
    if (about === undefined) throw new Error(`${name}.json was changed while the data was prepared`);
    const rows = about.index.servesRows === true ? new ThreadedRows(`${name}.arrays`, about.index, job) : undefined;
    return new OpenPart(await open(`${name}.pieces`, 'r'), about, rows);
  }

  async read(hash: string): Promise<Uint8Array | undefined> {
    const place = this.#offsets.get(hash);
    if (place === undefined) return undefined;
    const bytes = new Uint8Array(place.bytes);
    for (let at = 0; at < bytes.length;) {
      const { bytesRead } = await this.#file.read(bytes, at, bytes.length - at, place.at + at);
      if (bytesRead === 0) throw new Error('a piece file of the run was truncated');
      at += bytesRead;
    }
    return bytes;
  }

  async close(): Promise<void> {
    await this.rows?.close();
    await this.#file.close();
  }
}

/** Reads rows in a worker thread, which starts with the first request. */
class ThreadedRows implements RowReader {
  readonly maxRows: number;
  readonly #source: readonly [file: string, index: ShardIndex, job: Job];
  #started: { readonly thread: ThreadClient; readonly ready: Promise<void> } | undefined;
  #isClosed = false;

  constructor(file: string, index: ShardIndex, job: Job) {
    this.maxRows = rowShapeOf(index, job.context).maxRows;
    this.#source = [file, index, job];
  }

  async read(request: RowRequest): Promise<Uint8Array> {
    try {
      if (this.#isClosed) throw new Error('the run has ended');
      if (this.#started === undefined) {
        const thread = new ThreadClient(new URL('./rows-thread', import.meta.url), 'data rows');
        this.#started = { thread, ready: thread.call('begin', this.#source) };
      }
      await this.#started.ready;
      return await this.#started.thread.call('rows', [request]);
    } catch (error) {
      throw explainSystemError(error, "read the run's training rows");
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#started?.thread.end();
  }
}
