import { randomBytes } from 'node:crypto';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { LinkTurns } from '../../../net/bandwidth-limiter.ts';
import {
  askingToken,
  crypted,
  type HeldPart,
  type Listens,
  PROBE,
  readPiecePath,
} from '../../../protocol/butterfly.ts';

/** Encrypted at once: a piece may be large, and many may ask for it. */
const WINDOW_BYTES = 1024 * 1024;
/** A piece may be asked for before it is here: so long it is waited for, by so many at most. */
const WAIT_MS = 20_000;
const MOST_WAITING = 1_024;
/** Of a thousand fragments each has two. */
const MOST_SHELVES = 2_048;
/** All islands of a merge, and their second tries. */
const MOST_CONNECTIONS = 1_024;
/** Whoever takes nothing for so long is given up. */
const SILENCE_MS = 30_000;

interface Serving {
  /** Told what it sends. */
  readonly onBytes?: (bytes: number) => void;
  /** Finds a part of a fragment as it was merged. */
  readonly held?: (part: HeldPart) => Uint8Array | undefined;
  /** What may leave, where that has a cap. */
  readonly up?: LinkTurns | undefined;
}

/** Answers other islands that ask for pieces by their hashes. Whoever does not know its key is answered nothing else than 401. */
export class PieceServer {
  readonly #key = randomBytes(32).toString('base64url');
  readonly #server: Server;
  readonly #port: Promise<number | undefined>;
  /** By what they belong to: what is newer takes its place. */
  readonly #shelves = new Map<string, ReadonlyMap<string, Uint8Array>>();
  readonly #waiting = new Map<string, Set<(isOver: boolean) => void>>();
  #waiters = 0;
  readonly #onBytes: (bytes: number) => void;
  readonly #held: (part: HeldPart) => Uint8Array | undefined;
  readonly #up: LinkTurns | undefined;

  /** @param port 0: any */
  constructor(port: number, { onBytes = () => {}, held = () => undefined, up }: Serving = {}) {
    this.#onBytes = onBytes;
    this.#held = held;
    this.#up = up;
    this.#server = createServer((request, response) => {
      this.#answer(request, response).catch(() => response.destroy());
    });
    this.#server.maxConnections = MOST_CONNECTIONS;
    this.#server.setTimeout(SILENCE_MS);
    this.#port = new Promise((resolve) => {
      this.#server.once('error', () => resolve(undefined));
      this.#server.listen(port, () => resolve((this.#server.address() as AddressInfo).port));
    });
    // An island ends when its run does, whoever still asks.
    this.#server.unref();
  }

  /** How it is reached; undefined where the port is taken. */
  async listens(): Promise<Listens | undefined> {
    const port = await this.#port;
    return port === undefined ? undefined : { kind: 'listens', port, key: this.#key };
  }

  /** @param shelf what was on it before is forgotten; of many that are filled, the oldest */
  put(shelf: string, pieces: ReadonlyMap<string, Uint8Array>): void {
    this.#shelves.delete(shelf);
    this.#shelves.set(shelf, pieces);
    if (this.#shelves.size > MOST_SHELVES) this.drop(this.#shelves.keys().next().value!);
    for (const hash of pieces.keys()) this.giveUp(hash);
  }

  /** Nobody waits for a piece any more: it is here, or does not come. */
  giveUp(hash: string): void {
    for (const wake of this.#waiting.get(hash) ?? []) wake(true);
  }

  drop(shelf: string): void {
    this.#shelves.delete(shelf);
  }

  find(hash: string): Uint8Array | undefined {
    for (const pieces of this.#shelves.values()) {
      const piece = pieces.get(hash);
      if (piece !== undefined) return piece;
    }
    return undefined;
  }

  /** Resolves when it is here; 'late' when it does not come in time, and undefined when it does not come at all. */
  async awaited(hash: string, waitMs: number): Promise<Uint8Array | 'late' | undefined> {
    const piece = this.find(hash);
    if (piece !== undefined || this.#waiters >= MOST_WAITING) return piece;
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
    if (request.headers.authorization !== `Bearer ${await askingToken(this.#key)}`) return end(401);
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
    for (let at = from; at < piece.length && !response.destroyed; ) {
      const window = 16 * Math.ceil(Math.min(WINDOW_BYTES, this.#up?.pieceBytes ?? WINDOW_BYTES) / 16);
      const part = await crypted(this.#key, name, piece.subarray(at, at + window), at);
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
