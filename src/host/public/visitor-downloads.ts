/** Sends checkpoints to visitors without a token, within limits that leave the port and the uplink to the islands. */

import type { IncomingMessage, ServerResponse } from 'node:http';
import { pipeline } from 'node:stream/promises';

export interface VisitorLimits {
  /** Lifts the timeout of an unauthenticated connection, without giving its address an island's priority. */
  readonly pass?: ((socket: IncomingMessage['socket']) => void) | undefined;
  /** Waits until the host's bandwidth limit allows `bytes` to be sent. */
  readonly pace?: ((bytes: number) => Promise<void>) | undefined;
  /** A visitor that accepts no data for so long is disconnected. */
  readonly stalledMs?: number;
}

export const MAX_VISITOR_DOWNLOADS = 8;
export const MAX_PER_ADDRESS = 2;
const STALLED_MS = 60_000;
const SAMPLE_MS = 1_000;
/** A visitor that has accepted less than 1 Mbit/s for so many samples gives up its slot when another needs it. */
const SLOW = { samples: 10, bytesPerS: 125_000 } as const;

type Socket = IncomingMessage['socket'];

export class VisitorDownloads {
  readonly #limits: VisitorLimits;
  /** The address of each download in progress. */
  readonly #open: string[] = [];
  /** The bytes sent on each connection, at the latest consecutive samples at which data waited for the visitor. */
  readonly #backlogs = new Map<Socket, number[]>();
  /** All visitors wait in one queue, so together they get the bandwidth of one island. */
  #turn: Promise<void> = Promise.resolve();

  constructor(limits: VisitorLimits = {}) {
    this.#limits = limits;
  }

  /** Runs `work` in a download slot. @returns undefined, without running it, if none is free or held by a slow visitor */
  async inSlot<T>(address: string, work: () => Promise<T>): Promise<T | undefined> {
    const own = this.#open.filter((each) => each === address).length;
    if (own >= MAX_PER_ADDRESS || (this.#open.length >= MAX_VISITOR_DOWNLOADS && !this.#dropSlowest()))
      return undefined;
    this.#open.push(address);
    try {
      return await work();
    } finally {
      this.#open.splice(this.#open.indexOf(address), 1);
    }
  }

  /** The visitor sees a short file, and can resume. @returns whether one was slow enough */
  #dropSlowest(): boolean {
    const [slowest] = [...this.#backlogs]
      .filter(([, sent]) => sent.length > SLOW.samples)
      .map(([socket, sent]) => ({ socket, bytesPerS: (1000 * (sent.at(-1)! - sent[0]!)) / (SLOW.samples * SAMPLE_MS) }))
      .sort((a, b) => a.bytesPerS - b.bytesPerS);
    if (slowest === undefined || slowest.bytesPerS >= SLOW.bytesPerS) return false;
    this.#backlogs.delete(slowest.socket);
    slowest.socket.destroy();
    return true;
  }

  /** Lets `transfer` use the connection for as long as data flows, and closes the connection afterwards. */
  async during({ socket }: IncomingMessage, response: ServerResponse, transfer: () => Promise<void>): Promise<void> {
    if (socket.destroyed) return;
    response.shouldKeepAlive = false;
    this.#limits.pass?.(socket);
    // Not the socket's own timeout, which a visitor could reset by sending bytes.
    let sentBytes = -1;
    const watchdog = setInterval(() => {
      if (socket.bytesWritten === sentBytes) socket.destroy();
      sentBytes = socket.bytesWritten;
    }, this.#limits.stalledMs ?? STALLED_MS);
    const sent: number[] = [];
    this.#backlogs.set(socket, sent);
    const sampler = setInterval(() => {
      // Without a backlog, the host's own bandwidth limit or disk sets the pace.
      if (socket.writableLength === 0) sent.length = 0;
      else if (sent.push(socket.bytesWritten) > SLOW.samples + 1) sent.shift();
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
    const { pace } = this.#limits;
    const { socket } = response.req;
    const closed = new AbortController();
    socket.once('close', () => closed.abort());
    const paced = async function* (this: VisitorDownloads): AsyncGenerator<Uint8Array> {
      for await (const piece of pieces) {
        if (pace !== undefined) this.#turn = this.#turn.then(() => pace(piece.length));
        await this.#turn;
        yield piece;
      }
    };
    const signal = withdrawn === undefined ? closed.signal : AbortSignal.any([closed.signal, withdrawn]);
    await pipeline(paced.call(this), response, { signal }).catch(() => socket.destroy());
  }
}
