import { createHash } from 'node:crypto';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { gunzipSync } from 'node:zlib';
import type { BlockSource, DataIndex, TrainingPart } from '../../coordinator/server/data-source.ts';
import { bytesPerTokenOf } from '../../data/token-stream.ts';
import { rowsPerStep, type StreamIndex } from '../../exchange/protocol/delivery.ts';
import { PieceFiles } from '../../island/node/data/piece-files.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import type { Say } from '../../util/notices.ts';
import type { Thread } from '../../util/remote-calls.ts';
import { ThreadClient } from '../../util/threads.ts';
import { tokenizerOf } from '../loading/preparation.ts';
import type { ThreadOptions } from './shards-thread.ts';
import { type CursorStore, StreamCursors } from './stream-cursors.ts';
import { type StreamOrder, streamOrderOf } from './stream-order.ts';
import type { StreamNotice } from './stream-thread.ts';
import type { Window, WindowShape } from './stream-windows.ts';

/**
 * Serves the blocks of a streamed Hub data set (stream-windows.ts) or mixture (mixed-windows.ts) from an LRU
 * cache on disk, and prepares the next window while islands train. The run's store records where windows start, so a
 * resumed run or a standby host seeks instead of replaying. Both are only caches: without them the same blocks are
 * computed from the start of the data.
 */

/** The rest of `cacheGB` is for the initial sample and the validation tokens. */
const BLOCK_CACHE_SHARE = 0.5;
/** A request waits this long for its window. Islands give up on a silent host after 30 s. */
const WAIT_MS = 5_000;
const MAX_QUEUED_WINDOWS = 64;
/** How far an island may read beyond the assigned ranges. Without a limit, one request could download the data set. */
const MAX_AHEAD = { rounds: 64, steps: 1_000, blocks: 64 };

const startStreamThread = (onNotice: (notice: unknown) => void): Thread =>
  new ThreadClient(new URL('./stream-thread', import.meta.url), 'data stream', onNotice);

export class DatasetStream implements BlockSource {
  readonly index: DataIndex;
  readonly #options: ThreadOptions;
  readonly #say: Say;
  readonly #order: StreamOrder;
  readonly #shape: WindowShape;
  readonly #blocks: PieceFiles;
  readonly #cursors: StreamCursors;
  readonly #startThread: typeof startStreamThread;
  readonly #queued = new Map<number, PromiseWithResolvers<void>>();
  #working: Promise<void> | undefined;
  #newestRequested = -1;
  #thread: Thread | undefined;
  #isHubDown = false;
  #lastFailure = '';
  #isClosed = false;

  constructor(options: ThreadOptions, say: Say, store?: CursorStore, startThread = startStreamThread) {
    const { job, preparation, folder } = options;
    if (preparation.kind !== 'text') throw new TypeError('only text is streamed');
    this.#order = streamOrderOf(job, preparation);
    const { shape, cacheGB, key, tagOf } = this.#order;
    const { vocabularySize } = tokenizerOf(preparation);
    this.#options = options;
    this.#say = say;
    this.#shape = shape;
    this.#blocks = new PieceFiles(path.join(folder, 'blocks'), BLOCK_CACHE_SHARE * cacheGB * 1e9, () => {});
    this.#cursors = new StreamCursors(key, store, path.dirname(folder), tagOf);
    this.#startThread = startThread;
    const type = bytesPerTokenOf(vocabularySize) === 2 ? 'u16' : 'u32';
    const index: StreamIndex = { kind: 'stream', vocabularySize, type, rowsPerBlock: this.#shape.rowsPerBlock };
    this.index = { json: Buffer.from(JSON.stringify(index)), pieces: 0, read: async () => undefined };
  }

  get rowsPerBlock(): number {
    return this.#shape.rowsPerBlock;
  }

  async block(part: TrainingPart, number: number, reached: number): Promise<Uint8Array | string> {
    const { job } = this.#options;
    const maxStep = reached + MAX_AHEAD.rounds * job.outer.innerSteps + MAX_AHEAD.steps;
    if (number > (maxStep * rowsPerStep(job)) / this.#shape.rowsPerBlock + MAX_AHEAD.blocks)
      return 'this island is too far ahead of the run';
    const place = part === 'whole' ? number : number * job.islands + part;
    const window = Math.floor(place / this.#shape.blocksPerWindow);
    let block = await this.#read(place);
    const isMade = block === undefined ? this.#make(window)?.then(() => true) : undefined;
    if (window > this.#newestRequested) {
      this.#newestRequested = window;
      this.#make(window + 1)?.catch(() => {});
    }
    if (isMade !== undefined && (await Promise.race([isMade, sleep(WAIT_MS, false, { ref: false })]))) {
      block = await this.#read(place);
      if (block === undefined) {
        const what = "The streamed text does not fit on the host's disk or in its cache.";
        throw this.#report(
          new HelioError(
            'HELIO-3002',
            what,
            'Free some space in the --runs folder, or change cacheGB in run.yaml and resume.',
          ),
        );
      }
    }
    if (block !== undefined) return block;
    return this.#isHubDown
      ? 'the host cannot reach the Hugging Face Hub, and is retrying'
      : 'the host is fetching text';
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#thread?.end();
    await this.#working;
  }

  #nameOf(place: number): string {
    const tag = this.#order.tagOf?.(Math.floor(place / this.#shape.blocksPerWindow) + 1) ?? '';
    return createHash('sha256').update(`${this.#order.key}${tag} ${this.#options.job.seed} ${place}`).digest('hex');
  }

  /** Cache files are not synced, so one that a crash has damaged counts as missing. */
  async #read(place: number): Promise<Uint8Array | undefined> {
    const block = await this.#blocks.get(this.#nameOf(place));
    try {
      return block !== undefined && gunzipSync(block).length > 0 ? block : undefined;
    } catch {
      return undefined;
    }
  }

  /** Queues a shuffle window of the streamed data set to be prepared. @returns undefined if the queue is full */
  #make(window: number): Promise<void> | undefined {
    if (!this.#queued.has(window) && this.#queued.size < MAX_QUEUED_WINDOWS)
      this.#queued.set(window, Promise.withResolvers());
    this.#working ??= this.#work();
    return this.#queued.get(window)?.promise;
  }

  async #work(): Promise<void> {
    // A Map's iterator also visits the entries that are added meanwhile.
    for (const [window, { reject }] of this.#queued) {
      try {
        await this.#advanceTo(window);
      } catch (error) {
        reject(this.#report(explainSystemError(error, "stream the run's text")));
        this.#queued.delete(window);
        await this.#thread?.end();
        this.#thread = undefined;
      }
    }
    this.#working = undefined;
  }

  /** Prepares every shuffle window from the nearest saved stream position up to `last`. */
  async #advanceTo(last: number): Promise<void> {
    let [number, start] = await this.#cursors.nearest(last);
    if (this.#isClosed) throw new Error('the run has ended');
    if (this.#thread === undefined) {
      this.#thread = this.#startThread((notice) => this.#onNotice(notice as StreamNotice));
      await this.#thread.call('begin', [this.#options.job, this.#options.preparation, this.#options.dataFolder]);
    }
    for (; number <= last; number++) {
      const { blocks, next, notices } = await this.#thread.call<Window<readonly number[]>>('window', [number, start]);
      for (const [i, block] of blocks.entries())
        await this.#blocks.put(this.#nameOf(number * blocks.length + i), block);
      for (const notice of notices) this.#say(`in the streamed text (reported once): ${notice}`);
      this.#cursors.add(number + 1, next);
      start = next;
      this.#queued.get(number)?.resolve();
      this.#queued.delete(number);
    }
  }

  #onNotice(notice: StreamNotice): void {
    if (typeof notice === 'string') return this.#say(notice);
    if (notice.outage === undefined) this.#say('the Hub answers again, and streaming continues');
    else if (!this.#isHubDown)
      this.#say(
        `the Hub is unavailable; training pauses when the fetched text runs out, and the host keeps retrying: ${notice.outage}`,
      );
    this.#isHubDown = notice.outage !== undefined;
  }

  #report(error: HelioError): HelioError {
    // The codes HELIO-3xxx are those of storage. Other errors concern the data.
    const code = error.code.startsWith('HELIO-3') ? 'stream-storage-failed' : undefined;
    if (!this.#isClosed && error.what !== this.#lastFailure) this.#say(`streaming is paused: ${error.message}`, code);
    this.#lastFailure = error.what;
    return error;
  }
}
