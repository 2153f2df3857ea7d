import { createHmac, timingSafeEqual } from 'node:crypto';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import type { BandwidthLimiter } from '../../exchange/net/bandwidth-limiter.ts';
import { TokenBucket } from '../../exchange/net/limits.ts';
import type { RequestHandler } from '../../exchange/net/listener.ts';
import { DATA_PATH, type DataOffer, rowRequestOf, type WebFile } from '../../exchange/protocol/delivery.ts';
import { HelioError } from '../../util/errors.ts';
import { joinRejection } from '../core/membership/membership.ts';
import { islandOf } from '../core/membership/roster.ts';
import { shardOf } from '../core/membership/shards.ts';
import { isOver, type RunState, runStepOf } from '../core/state.ts';
import { type DataIndex, type DataPart, type DataSource, partOf } from './data-source.ts';

export interface ShardServerOptions {
  readonly run: string;
  /** Secret for signing tokens. It survives restarts, so tokens stay valid. */
  readonly secret: string;
  /** Undefined if the run's data are private. */
  readonly source: DataSource | undefined;
  /** Public URLs of the same data. */
  readonly files?: readonly WebFile[] | undefined;
  readonly shards: number;
  /** Rows that one step reads. Without it, every request for rows counts against the rate limit. */
  readonly rowsPerStep?: number;
  readonly state: () => RunState;
  /** Whether model tensors are queued for sending. They have priority over data. */
  readonly isSending: () => boolean;
  /** Upload bandwidth limit, if any. */
  readonly up?: BandwidthLimiter | undefined;
  readonly nowMs: () => number;
}

/** Maximum concurrent responses, per island and in total. Further requests get HTTP 429. */
const MAX_OPEN = { island: 16, all: 256 };
/** Maximum time that a data download waits for model traffic, since an island without data cannot train. */
const YIELD_MS = 1_000;
const POLL_MS = 20;
/** Rate limit: a burst of this many times the island's shard, for example after a lost disk, then `PIECES_PER_S`. */
const BURST_SHARDS = 4;
const BURST_PIECES = 1_000;
const PIECES_PER_S = 20;
const RETRY_AFTER_S = 1;
/** How often a request looks again for a part that is being prepared, so that an island gets it without a retry. */
const PREPARATION_POLLS = 150;
const IDLE_TIMEOUT_MS = 120_000;

/** Serves each authenticated island its part of the training data and the validation data, and nothing else. */
export class ShardServer {
  readonly #options: ShardServerOptions;
  readonly #clients = new Map<string, Client>();
  #open = 0;
  #sending = { atMs: Number.NEGATIVE_INFINITY, is: false };

  constructor(options: ShardServerOptions) {
    this.#options = options;
  }

  offerTo(island: string, key: string): DataOffer {
    if (this.#options.source === undefined) return { kind: 'private' };
    // Several runs can share a port, so the path names the run.
    const path = DATA_PATH.replace('/v1/', `/v1/runs/${this.#options.run}/coordinator/`);
    const { files } = this.#options;
    const token = this.#tokenOf(island, key);
    return { kind: 'delivered', path, token, ...(files === undefined ? {} : { files: [...files] }) };
  }

  /** Authenticates a request. @returns the island's name, if it may currently take part in the run */
  islandOf({ url, headers }: IncomingMessage): string | undefined {
    const token = /^Bearer ([a-z0-9-]{1,63}\.[A-Za-z0-9_-]{43})$/.exec(headers.authorization ?? '')?.[1];
    if (token === undefined || url?.startsWith(`${DATA_PATH}/`) !== true) return undefined;
    const name = token.slice(0, token.indexOf('.'));
    const state = this.#options.state();
    const island = islandOf(state.islands, name);
    if (island === undefined) return undefined;
    if (!timingSafeEqual(Buffer.from(token), Buffer.from(this.#tokenOf(name, island.key)))) return undefined;
    return joinRejection(state, { island: name, key: island.key, invitation: null }) === null ? name : undefined;
  }

  /**
   * Handles data requests, which have their own rate limits.
   *
   * @param others handles all other requests
   * @param known called with the socket of each authenticated island
   */
  orElse(others: RequestHandler, known: (socket: Socket) => void): RequestHandler {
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
    if (request.method !== 'GET') return problem(response, 405, 'Only GET is allowed.');
    // Not a final error: the island learns over its WebSocket that the run has ended.
    if (isOver(this.#options.state().phase)) return problem(response, 503, 'the run is over', 10);
    const client = this.#clientOf(island);
    if (client.open >= MAX_OPEN.island || this.#open >= MAX_OPEN.all)
      return problem(response, 429, 'Too many concurrent requests.', 1);
    client.open++;
    this.#open++;
    response.once('close', () => {
      client.open--;
      this.#open--;
    });
    response.setTimeout(IDLE_TIMEOUT_MS, () => response.destroy());
    try {
      await this.#answer(client, island, request, response);
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      problem(response, 503, `the host cannot deliver its data: ${error.what}`, 10);
    }
  }

  async #answer(client: Client, island: string, request: IncomingMessage, response: ServerResponse): Promise<void> {
    const route = request.url!.slice(DATA_PATH.length + 1);
    const state = this.#options.state();
    const shard = partOf(shardOf(islandOf(state.islands, island)!, this.#options.shards));
    const reached = Math.max(runStepOf(state), shard === 'whole' ? (state.work?.next ?? 0) : 0);
    if (route === 'training' || route === 'held-out') {
      const index = await this.#index(route === 'training' ? shard : 'held-out', response);
      if (index !== undefined) send(request, response, index.json, 'application/json', undefined);
      return;
    }
    const { stream } = this.#options.source!;
    const number = /^blocks\/(\d{1,12})$/.exec(route)?.[1];
    if (stream !== undefined && number !== undefined) {
      if (!this.#mayReadRows(client, stream.rowsPerBlock, reached, { pieces: 0 })) return tooOften(response);
      const block = await stream.block(shard, Number(number), reached);
      if (typeof block === 'string') return problem(response, 503, block, RETRY_AFTER_S);
      return this.#sendData(island, request, response, block);
    }
    const wanted = rowRequestOf(route);
    if (wanted !== undefined) {
      const index = await this.#index(shard, response);
      if (index === undefined) return;
      if (index.rows === undefined) return problem(response, 404, 'This island’s data are not served by row.');
      if (wanted.count > index.rows.maxRows)
        return problem(response, 400, `Request at most ${index.rows.maxRows} rows, not ${wanted.count}.`);
      if (!this.#mayReadRows(client, wanted.count, reached, index)) return tooOften(response);
      return this.#sendData(island, request, response, await index.rows.read(wanted));
    }
    const hash = /^pieces\/([0-9a-f]{64})$/.exec(route)?.[1];
    if (hash === undefined)
      return problem(response, 404, 'Unknown path. Use training, held-out, pieces/HASH or rows/SEED/FIRST/COUNT.');
    for (const part of [shard, 'held-out'] as const) {
      const index = await this.#index(part, response);
      if (index === undefined) return;
      if (!this.#withinRateLimit(client, part, index))
        return problem(response, 429, 'Rate limit reached: this island has downloaded its data several times.', 1);
      const piece = await index.read(hash);
      if (piece !== undefined) return this.#sendData(island, request, response, piece, hash);
    }
    problem(response, 404, 'No piece of this island’s data has that hash.');
  }

  /** @returns undefined after responding that the part is not ready */
  async #index(part: DataPart, response: ServerResponse): Promise<DataIndex | undefined> {
    for (let polls = 0; polls < PREPARATION_POLLS && !response.destroyed; polls++) {
      const index = await this.#options.source!.index(part);
      if (!('done' in index)) return index;
      await sleep(POLL_MS);
    }
    problem(response, 503, 'the host is still preparing the data', RETRY_AFTER_S);
    return undefined;
  }

  /** Applies the rate limit, once per request. The burst size depends on the island's shard. */
  #withinRateLimit(client: Client, part: DataPart, { pieces }: Pick<DataIndex, 'pieces'>): boolean {
    if (part === 'held-out') return true;
    const nowMs = this.#options.nowMs();
    client.bucket ??= new TokenBucket(BURST_SHARDS * pieces + BURST_PIECES, PIECES_PER_S, nowMs);
    return client.bucket.take(nowMs);
  }

  /** The allowance of rows grows with the run, so that the rate limit never slows an island that trains on them. */
  #mayReadRows(client: Client, rows: number, reached: number, index: Pick<DataIndex, 'pieces'>): boolean {
    if (client.rows + rows > BURST_SHARDS * reached * (this.#options.rowsPerStep ?? 0))
      return this.#withinRateLimit(client, 'whole', index);
    client.rows += rows;
    return true;
  }

  async #sendData(
    island: string,
    request: IncomingMessage,
    response: ServerResponse,
    data: Uint8Array,
    hash?: string,
  ): Promise<void> {
    await this.#yieldToTensors();
    await this.#options.up?.turn(data.length);
    // The island may have lost its access while the response waited for its turn.
    if (islandOf(this.#options.state().islands, island)?.sentAway === true) return void response.destroy();
    send(request, response, data, 'application/octet-stream', hash);
  }

  /** Gives model traffic priority over data, for at most `YIELD_MS`. */
  async #yieldToTensors(): Promise<void> {
    const untilMs = this.#options.nowMs() + YIELD_MS;
    while (this.#isSending() && this.#options.nowMs() < untilMs) await sleep(POLL_MS);
  }

  #isSending(): boolean {
    const nowMs = this.#options.nowMs();
    if (nowMs - this.#sending.atMs >= POLL_MS) this.#sending = { atMs: nowMs, is: this.#options.isSending() };
    return this.#sending.is;
  }

  #clientOf(island: string): Client {
    const before = this.#clients.get(island);
    if (before !== undefined) return before;
    const client = { open: 0, rows: 0, bucket: undefined };
    this.#clients.set(island, client);
    return client;
  }

  /** An HMAC of run, island name and key, so one token reveals no other. */
  #tokenOf(island: string, key: string): string {
    const { secret, run } = this.#options;
    const mac = createHmac('sha256', secret)
      .update(JSON.stringify(['data', run, island, key]))
      .digest('base64url');
    return `${island}.${mac}`;
  }
}

interface Client {
  open: number;
  /** Rows that were served outside the rate limit. */
  rows: number;
  bucket: TokenBucket | undefined;
}

const tooOften = (response: ServerResponse): void => problem(response, 429, 'This island requests data too often.', 1);

function problem(response: ServerResponse, status: number, error: string, retryAfterS?: number): void {
  if (response.headersSent) return void response.destroy();
  response.writeHead(status, {
    'content-type': 'application/json',
    ...(retryAfterS === undefined ? {} : { 'retry-after': String(retryAfterS) }),
  });
  response.end(`${JSON.stringify({ error })}\n`);
}

/** @param hash of immutable content; enables caching and range requests */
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

/**
 * Parses a single byte range (RFC 9110, 14.1.2) into [begin, end). Multiple or malformed ranges yield `all`, as the RFC
 * permits; an unsatisfiable range yields `none`.
 */
export function byteRange(header: string | undefined, length: number): 'all' | 'none' | readonly [number, number] {
  const match = /^bytes=(\d{0,15})-(\d{0,15})$/.exec(header ?? '');
  if (match === null || (match[1] === '' && match[2] === '')) return 'all';
  const [first, last] = [match[1]!, match[2]!];
  if (first === '') {
    const count = Math.min(length, Number(last));
    return count === 0 ? 'none' : [length - count, length];
  }
  const begin = Number(first);
  const end = last === '' ? length : Math.min(length, Number(last) + 1);
  if (last !== '' && Number(last) < begin) return 'all';
  return begin < length ? [begin, end] : 'none';
}
