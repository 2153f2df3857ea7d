import { randomBytes } from 'node:crypto';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { BandwidthLimiter } from '../../../exchange/net/bandwidth-limiter.ts';
import {
  cryptPiece,
  type HeldPart,
  type Listens,
  PROBE,
  peerToken,
  readPiecePath,
} from '../../../exchange/protocol/butterfly.ts';
import type { Payload } from '../../../exchange/protocol/frame.ts';

/** Bytes encrypted at a time. This limits memory when many peers download a large piece. */
const WINDOW_BYTES = 1024 * 1024;
/** A peer may request a piece before it has arrived. These limit the wait and the number of waiting requests. */
const WAIT_MS = 20_000;
const MAX_WAITING = 1_024;
/** Limit on stored groups of pieces: an update and a merge result for each of about a thousand fragments. */
const MAX_GROUPS = 2_048;
/** Enough for all islands of a merge, including retries. */
const MAX_CONNECTIONS = 1_024;
const IDLE_TIMEOUT_MS = 30_000;

interface Serving {
  readonly onBytes?: (bytes: number) => void;
  /** Looks up a byte range of a merged fragment. */
  readonly held?: (part: HeldPart) => Payload | undefined;
  readonly up?: BandwidthLimiter | undefined;
}

/** HTTP server from which peers download pieces by hash. Requests without its key get only 401. */
export class PieceServer {
  readonly #key = randomBytes(32).toString('base64url');
  readonly #server: Server;
  readonly #port: Promise<number | undefined>;
  /** The pieces that peers may download, in named groups. A new group replaces an older one of the same name. */
  readonly #groups = new Map<string, ReadonlyMap<string, Uint8Array>>();
  readonly #waiting = new Map<string, Set<(isOver: boolean) => void>>();
  #waiters = 0;
  readonly #onBytes: (bytes: number) => void;
  readonly #held: (part: HeldPart) => Payload | undefined;
  readonly #up: BandwidthLimiter | undefined;

  /** @param port 0 for any free port */
  constructor(port: number, { onBytes = () => {}, held = () => undefined, up }: Serving = {}) {
    this.#onBytes = onBytes;
    this.#held = held;
    this.#up = up;
    this.#server = createServer((request, response) => {
      this.#answer(request, response).catch(() => response.destroy());
    });
    this.#server.maxConnections = MAX_CONNECTIONS;
    this.#server.setTimeout(IDLE_TIMEOUT_MS);
    this.#port = new Promise((resolve) => {
      this.#server.once('error', () => resolve(undefined));
      this.#server.listen(port, () => resolve((this.#server.address() as AddressInfo).port));
    });
    // Do not keep the process alive after the run ends.
    this.#server.unref();
  }

  /** The port and key for peers; undefined if the port is in use. */
  async listens(): Promise<Listens | undefined> {
    const port = await this.#port;
    return port === undefined ? undefined : { kind: 'listens', port, key: this.#key };
  }

  /** Stores a group of pieces, replacing any of the same name. The oldest group is evicted at the limit. */
  put(group: string, pieces: ReadonlyMap<string, Uint8Array>): void {
    this.#groups.delete(group);
    this.#groups.set(group, pieces);
    if (this.#groups.size > MAX_GROUPS) this.drop(this.#groups.keys().next().value!);
    for (const hash of pieces.keys()) this.giveUp(hash);
  }

  /** Wakes the requests waiting for a piece, because it has arrived or never will. */
  giveUp(hash: string): void {
    for (const wake of this.#waiting.get(hash) ?? []) wake(true);
  }

  drop(group: string): void {
    this.#groups.delete(group);
  }

  find(hash: string): Uint8Array | undefined {
    for (const pieces of this.#groups.values()) {
      const piece = pieces.get(hash);
      if (piece !== undefined) return piece;
    }
    return undefined;
  }

  /** Resolves to the piece, to 'late' on timeout, or to undefined if it will never arrive. */
  async awaited(hash: string, waitMs: number): Promise<Uint8Array | 'late' | undefined> {
    const piece = this.find(hash);
    if (piece !== undefined || this.#waiters >= MAX_WAITING) return piece;
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const waiting = this.#waiting.get(hash) ?? new Set();
    this.#waiting.set(hash, waiting.add(resolve));
    this.#waiters++;
    const timer = setTimeout(resolve, waitMs, false);
    const isOver = await promise;
    clearTimeout(timer);
    this.#waiters--;
    waiting.delete(resolve);
    if (waiting.size === 0) this.#waiting.delete(hash);
    return this.find(hash) ?? (isOver ? undefined : 'late');
  }

  close(): void {
    this.#server.close();
    this.#server.closeAllConnections();
    for (const hash of this.#waiting.keys()) this.giveUp(hash);
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const end = (status: number): void => void response.writeHead(status).end();
    if (request.headers.authorization !== `Bearer ${await peerToken(this.#key)}`) return end(401);
    const asked = readPiecePath(request.url ?? '');
    if (request.method !== 'GET' || asked === undefined) return end(404);
    const { name, held } = asked;
    const piece =
      name === PROBE.name
        ? new Uint8Array(PROBE.bytes)
        : held === undefined
          ? await this.awaited(name, WAIT_MS)
          : this.#held(held);
    if (piece === undefined) return end(404);
    if (piece === 'late') return end(503);
    const from = Number(/^bytes=(\d{1,15})-$/.exec(request.headers.range ?? '')?.[1] ?? 0);
    if (from > piece.length || from % 16 !== 0) return end(416);
    response.writeHead(from === 0 ? 200 : 206, { 'content-length': piece.length - from });
    for (let at = from; at < piece.length && !response.destroyed;) {
      const window = 16 * Math.ceil(Math.min(WINDOW_BYTES, this.#up?.pieceBytes ?? WINDOW_BYTES) / 16);
      const part = await cryptPiece(this.#key, name, piece.subarray(at, at + window), at);
      await this.#up?.turn(part.length);
      this.#onBytes(part.length);
      if (!response.write(part)) await drained(response);
      at += window;
    }
    response.end();
  }
}

const drained = (response: ServerResponse): Promise<void> =>
  new Promise((resolve) => {
    response.once('drain', resolve);
    response.once('close', resolve);
  });
