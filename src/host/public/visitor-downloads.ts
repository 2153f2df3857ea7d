/**
 * Sends checkpoints to visitors without a token, within limits that leave the port and the uplink to the islands.
 * A slot bounds descriptors and memory, so there are many. The uplink is shared in short turns, which a slow visitor
 * cannot keep.
 */

import { once } from 'node:events';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { pipeline } from 'node:stream/promises';
import pLimit from 'p-limit';
import { rateLimitKey } from '../../exchange/net/address.ts';
import { addressOfRequest } from '../../exchange/net/request-address.ts';

export interface VisitorLimits {
  /** Lifts the timeout of an unauthenticated connection, without giving its address an island's priority. */
  readonly pass?: ((socket: IncomingMessage['socket']) => void) | undefined;
  /** Waits until the host's bandwidth limit allows `bytes` to be sent. */
  readonly pace?: ((bytes: number) => Promise<void>) | undefined;
  /** A visitor that accepts no data for so long is disconnected. */
  readonly stalledMs?: number;
  /** Default: {@link MAX_VISITOR_DOWNLOADS}. */
  readonly slots?: number;
}

export const MAX_VISITOR_DOWNLOADS = 64;
/** A class or an Internet provider's customers may share one address. */
export const MAX_PER_ADDRESS = 16;
/** So many visitors are sent to at once. Each then queues again. */
const TURN = { visitors: 8, ms: 1_000 } as const;
const STALLED_MS = 60_000;
const SAMPLE_MS = 1_000;
/** A visitor that has accepted less than 1 Mbit/s for so many samples gives up its slot when another needs it. */
const SLOW = { samples: 10, bytesPerS: 125_000 } as const;

type Socket = IncomingMessage['socket'];

export class VisitorDownloads {
  readonly #limits: VisitorLimits;
  /** The address of each download in progress. */
  readonly #open: string[] = [];
  /** The bytes sent on each connection, at the latest samples at which data waited for the visitor. */
  readonly #backlogs = new Map<Socket, { readonly address: string; readonly sent: readonly number[] }>();
  readonly #turns = pLimit(TURN.visitors);
  /** The connections that wait for a turn or for the host's bandwidth limit, which is not their fault. */
  readonly #held = new Set<Socket>();
  /** All visitors wait in one queue, so together they get the bandwidth of one island. */
  #paced: Promise<void> = Promise.resolve();

  constructor(limits: VisitorLimits = {}) {
    this.#limits = limits;
  }

  /** Runs `work` in a download slot. @returns undefined, without running it, if none is free or held by a slow visitor */
  async inSlot<T>(address: string, work: () => Promise<T>): Promise<T | undefined> {
    const own = this.#open.filter((each) => each === address).length;
    const isFull = this.#open.length >= (this.#limits.slots ?? MAX_VISITOR_DOWNLOADS);
    if (own >= MAX_PER_ADDRESS ? !this.#dropSlowest(address) : isFull && !this.#dropSlowest()) return undefined;
    this.#open.push(address);
    try {
      return await work();
    } finally {
      this.#open.splice(this.#open.indexOf(address), 1);
    }
  }

  /** The visitor sees a short file, and can resume. @returns whether one, of `only` this address, was slow enough */
  #dropSlowest(only?: string): boolean {
    const [slowest] = [...this.#backlogs]
      .filter(([, { address, sent }]) => address === (only ?? address) && sent.length > SLOW.samples)
      .map(([socket, { sent }]) => ({
        socket,
        bytesPerS: (1000 * (sent.at(-1)! - sent[0]!)) / (SLOW.samples * SAMPLE_MS),
      }))
      .sort((a, b) => a.bytesPerS - b.bytesPerS);
    if (slowest === undefined || slowest.bytesPerS >= SLOW.bytesPerS) return false;
    this.#backlogs.delete(slowest.socket);
    slowest.socket.destroy();
    return true;
  }

  /** Lets `transfer` use the connection for as long as data flows, and closes the connection afterwards. */
  async during(request: IncomingMessage, response: ServerResponse, transfer: () => Promise<void>): Promise<void> {
    const { socket } = request;
    if (socket.destroyed) return;
    response.shouldKeepAlive = false;
    this.#limits.pass?.(socket);
    // Not the socket's own timeout, which a visitor could reset by sending bytes.
    let sentBytes = -1;
    const watchdog = setInterval(() => {
      if (socket.bytesWritten === sentBytes && !this.#held.has(socket)) socket.destroy();
      sentBytes = socket.bytesWritten;
    }, this.#limits.stalledMs ?? STALLED_MS);
    const sent: number[] = [];
    this.#backlogs.set(socket, { address: rateLimitKey(addressOfRequest(request)), sent });
    const sampler = setInterval(() => {
      // Without a backlog, the host's own bandwidth limit or disk sets the pace.
      if (socket.writableLength > 0 && sent.push(socket.bytesWritten) > SLOW.samples + 1) sent.shift();
    }, SAMPLE_MS);
    // A response that waits behind a pipelined one is not told when the connection closes.
    const closed = new Promise<void>((resolve) => socket.once('close', () => resolve()));
    try {
      await Promise.race([transfer(), closed]);
    } finally {
      clearInterval(watchdog);
      clearInterval(sampler);
      this.#backlogs.delete(socket);
    }
  }

  /** After a failure the connection is closed, so the visitor sees a short file and can resume. */
  async send(pieces: AsyncIterable<Uint8Array>, response: ServerResponse, withdrawn?: AbortSignal): Promise<void> {
    const { socket } = response.req;
    const closed = new AbortController();
    socket.once('close', () => closed.abort());
    const signal = withdrawn === undefined ? closed.signal : AbortSignal.any([closed.signal, withdrawn]);
    await pipeline(this.#inTurns(pieces, socket), response, { signal }).catch(() => socket.destroy());
  }

  /** A visitor asks for its next piece only when it has accepted the last, so a slow one is seldom in the queue. */
  async *#inTurns(pieces: AsyncIterable<Uint8Array>, socket: Socket): AsyncGenerator<Uint8Array> {
    const { pace } = this.#limits;
    let turn: AbortController | undefined;
    try {
      for await (const piece of pieces) {
        this.#held.add(socket);
        if (turn?.signal.aborted !== false) turn = await this.#nextTurn();
        if (pace !== undefined) this.#paced = this.#paced.then(() => pace(piece.length));
        await this.#paced;
        this.#held.delete(socket);
        yield piece;
      }
    } finally {
      this.#held.delete(socket);
      turn?.abort();
    }
  }

  /** @returns a turn, which is aborted when its time is over */
  #nextTurn(): Promise<AbortController> {
    return new Promise((resolve) => {
      void this.#turns(async () => {
        const turn = new AbortController();
        const timer = setTimeout(() => turn.abort(), TURN.ms);
        resolve(turn);
        await once(turn.signal, 'abort');
        clearTimeout(timer);
      });
    });
  }
}
