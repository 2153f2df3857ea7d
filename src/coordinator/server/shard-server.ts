import { createHmac, timingSafeEqual } from 'node:crypto';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import type { LinkTurns } from '../../net/bandwidth-limiter.ts';
import { byteRange } from '../../net/byte-range.ts';
import { TokenBucket } from '../../net/limits.ts';
import type { Answer } from '../../net/listener.ts';
import { DATA_PATH, type DataOffer, type WebFile } from '../../protocol/delivery.ts';
import { HelioError } from '../../util/errors.ts';
import { objectionTo } from '../membership.ts';
import { islandOf } from '../roster.ts';
import type { RunState } from '../state.ts';
import { isOver, runStepOf } from '../state-machine.ts';
import type { DataIndex, DataPart, DataSource } from './data-source.ts';

export interface DataDeskOptions {
  readonly run: string;
  /** Known to the host alone, and the same after a restart: tokens stay good. */
  readonly secret: string;
  /** Undefined where data stay with their owners. */
  readonly source: DataSource | undefined;
  /** The same as files that anybody can fetch. */
  readonly files?: readonly WebFile[] | undefined;
  readonly shards: number;
  readonly state: () => RunState;
  /** Whether tensors wait to leave: they come first. */
  readonly isSending: () => boolean;
  /** What may be sent, where that has a cap. */
  readonly up?: LinkTurns | undefined;
  readonly nowMs: () => number;
}

/** Answers to one island, and to all, that are under way at once. Others are asked to come again. */
const MOST_OPEN = { island: 16, all: 256 };
/** A piece waits for tensors no longer than this: without data an island has no tensors to send. */
const YIELD_MS = 1_000;
const LOOK_MS = 20;
/** An island may have its pieces this many times at once, after a disk that was lost, say; then so many a second. */
const TIMES = 4;
const SPARE = 1_000;
const PIECES_PER_S = 20;
const MAKING_S = 1;
/** Whoever takes nothing of an answer for so long is gone. */
const STUCK_MS = 120_000;

/** Gives each island its shard of the run's data, and what is held out; nobody else gets anything, and nobody more than his own. */
export class DataDesk {
  readonly #options: DataDeskOptions;
  readonly #guests = new Map<string, Guest>();
  #open = 0;
  #sending = { atMs: Number.NEGATIVE_INFINITY, is: false };

  constructor(options: DataDeskOptions) {
    this.#options = options;
  }

  /** What an island that is let in is told. */
  offerTo(island: string, key: string): DataOffer {
    if (this.#options.source === undefined) return { kind: 'private' };
    // A port may have many runs: this way leads to this one.
    const path = DATA_PATH.replace('/v1/', `/v1/runs/${this.#options.run}/coordinator/`);
    const { files } = this.#options;
    const token = this.#tokenOf(island, key);
    return { kind: 'delivered', path, token, ...(files === undefined ? {} : { files: [...files] }) };
  }

  /** The island that asks, if it may take part in the run now. */
  islandOf({ url, headers }: IncomingMessage): string | undefined {
    const token = /^Bearer ([a-z0-9-]{1,63}\.[A-Za-z0-9_-]{43})$/.exec(headers.authorization ?? '')?.[1];
    if (token === undefined || url?.startsWith(`${DATA_PATH}/`) !== true) return undefined;
    const name = token.slice(0, token.indexOf('.'));
    const state = this.#options.state();
    const island = islandOf(state.islands, name);
    if (island === undefined) return undefined;
    if (!timingSafeEqual(Buffer.from(token), Buffer.from(this.#tokenOf(name, island.key)))) return undefined;
    return objectionTo(state, { island: name, key: island.key, invitation: null }) === null ? name : undefined;
  }

  /**
   * Answers islands' questions for their data, which have limits of their own.
   *
   * @param others what answers all else
   * @param known hears of connections of islands
   */
  orElse(others: Answer, known: (socket: Socket) => void): Answer {
    return async (request, response) => {
      if (request.url?.startsWith(`${DATA_PATH}/`) !== true) return others(request, response);
      const island = this.islandOf(request);
      if (island !== undefined) known(request.socket);
      await this.answer(island, request, response);
    };
  }

  async answer(island: string | undefined, request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (island === undefined)
      return problem(response, 401, 'Only islands that take part in this run get its data, each with its own token.');
    if (request.method !== 'GET') return problem(response, 405, 'Only GET is answered here.');
    // Whoever waits for data hears from the coordinator that it need not.
    if (isOver(this.#options.state().phase)) return problem(response, 503, 'the run is over', 10);
    const guest = this.#guestOf(island);
    if (guest.open >= MOST_OPEN.island || this.#open >= MOST_OPEN.all)
      return problem(response, 429, 'Too much is asked for at once.', 1);
    guest.open++;
    this.#open++;
    response.once('close', () => {
      guest.open--;
      this.#open--;
    });
    response.setTimeout(STUCK_MS, () => response.destroy());
    try {
      await this.#answer(guest, island, request, response);
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      problem(response, 503, `the host cannot deliver its data: ${error.what}`, 10);
    }
  }

  async #answer(guest: Guest, island: string, request: IncomingMessage, response: ServerResponse): Promise<void> {
    const asked = request.url!.slice(DATA_PATH.length + 1);
    const shard = islandOf(this.#options.state().islands, island)!.shard % this.#options.shards;
    if (asked === 'training' || asked === 'held-out') {
      const index = await this.#index(asked === 'training' ? shard : 'held-out', response);
      if (index !== undefined) send(request, response, index.json, 'application/json', undefined);
      return;
    }
    const { stream } = this.#options.source!;
    const number = /^blocks\/(\d{1,12})$/.exec(asked)?.[1];
    if (stream !== undefined && number !== undefined) {
      if (!this.#mayHave(guest, shard, { pieces: 0 }))
        return problem(response, 429, 'This island requests data too often.', 1);
      const block = await stream.block(shard, Number(number), runStepOf(this.#options.state()));
      if (typeof block === 'string') return problem(response, 503, block, MAKING_S);
      await this.#yieldToTensors();
      await this.#options.up?.turn(block.length);
      return send(request, response, block, 'application/octet-stream', undefined);
    }
    const hash = /^pieces\/([0-9a-f]{64})$/.exec(asked)?.[1];
    if (hash === undefined) return problem(response, 404, 'There is nothing here: training, held-out or pieces/HASH.');
    for (const part of [shard, 'held-out'] as const) {
      const index = await this.#index(part, response);
      if (index === undefined) return;
      if (!this.#mayHave(guest, part, index))
        return problem(response, 429, 'This island has had its data several times.', 1);
      const piece = await index.read(hash);
      if (piece === undefined) continue;
      await this.#yieldToTensors();
      await this.#options.up?.turn(piece.length);
      return send(request, response, piece, 'application/octet-stream', hash);
    }
    problem(response, 404, 'No piece of this island’s data has that hash.');
  }

  /** @returns undefined where it was said that it is not there yet */
  async #index(part: DataPart, response: ServerResponse): Promise<DataIndex | undefined> {
    const index = await this.#options.source!.index(part);
    if (!('done' in index)) return index;
    problem(response, 503, 'the host still turns its data into numbers', MAKING_S);
    return undefined;
  }

  /** Counted once for each request, by what there is for this island. */
  #mayHave(guest: Guest, part: DataPart, { pieces }: Pick<DataIndex, 'pieces'>): boolean {
    if (part === 'held-out') return true;
    const nowMs = this.#options.nowMs();
    guest.bucket ??= new TokenBucket(TIMES * pieces + SPARE, PIECES_PER_S, nowMs);
    return guest.bucket.take(nowMs);
  }

  /** What islands send and are sent of the model comes before data, but for a moment. */
  async #yieldToTensors(): Promise<void> {
    const untilMs = this.#options.nowMs() + YIELD_MS;
    while (this.#isSending() && this.#options.nowMs() < untilMs) await sleep(LOOK_MS);
  }

  #isSending(): boolean {
    const nowMs = this.#options.nowMs();
    if (nowMs - this.#sending.atMs >= LOOK_MS) this.#sending = { atMs: nowMs, is: this.#options.isSending() };
    return this.#sending.is;
  }

  #guestOf(island: string): Guest {
    const before = this.#guests.get(island);
    if (before !== undefined) return before;
    const guest = { open: 0, bucket: undefined };
    this.#guests.set(island, guest);
    return guest;
  }

  /** Bound to run, name and key: whoever has it learns no other. */
  #tokenOf(island: string, key: string): string {
    const { secret, run } = this.#options;
    const mac = createHmac('sha256', secret)
      .update(JSON.stringify(['data', run, island, key]))
      .digest('base64url');
    return `${island}.${mac}`;
  }
}

interface Guest {
  open: number;
  bucket: TokenBucket | undefined;
}

function problem(response: ServerResponse, status: number, error: string, retryAfterS?: number): void {
  if (response.headersSent) return void response.destroy();
  response.writeHead(status, {
    'content-type': 'application/json',
    ...(retryAfterS === undefined ? {} : { 'retry-after': String(retryAfterS) }),
  });
  response.end(`${JSON.stringify({ error })}\n`);
}

/** @param hash of what is in it: it never changes */
function send(
  request: IncomingMessage,
  response: ServerResponse,
  all: Uint8Array,
  type: string,
  hash: string | undefined,
): void {
  const tag = hash === undefined ? undefined : `"${hash}-${all.length}"`;
  const common = {
    'content-type': type,
    'accept-ranges': tag === undefined ? 'none' : 'bytes',
    'cache-control': hash === undefined ? 'no-store' : 'private, max-age=31536000, immutable',
    ...(tag === undefined ? {} : { etag: tag }),
  };
  if (tag !== undefined && request.headers['if-none-match'] === tag) return void response.writeHead(304, common).end();
  const isSame = request.headers['if-range'] === undefined || request.headers['if-range'] === tag;
  const range = tag !== undefined && isSame ? byteRange(request.headers.range, all.length) : 'all';
  if (range === 'none')
    return void response.writeHead(416, { ...common, 'content-range': `bytes */${all.length}` }).end();
  const [begin, end] = range === 'all' ? [0, all.length] : range;
  response.writeHead(range === 'all' ? 200 : 206, {
    ...common,
    'content-length': end - begin,
    ...(range === 'all' ? {} : { 'content-range': `bytes ${begin}-${end - 1}/${all.length}` }),
  });
  response.end(all.subarray(begin, end));
}
