import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import { LEAST_BYTES, StreamRate, smoothedRate } from '../protocol/stream-rate.ts';

/** A round trip is measured so often; the shortest of so many counts, as others were behind something else. */
const PING_MS = 30_000;
const ROUND_TRIPS = 5;

/**
 * What a connection carries in each direction, from what is exchanged anyway. Every WebSocket answers a ping (RFC 6455, section 5.5.2), those of browsers and of other
 * implementations too: behind a transfer, its answer says when all of it was there.
 */
export class LinkMeter {
  readonly #socket: WebSocket;
  readonly #nowMs: () => number;
  readonly #in = new StreamRate();
  readonly #roundTripsMs: number[] = [];
  #outBitsPerS: number | null = null;
  #hasLeft = false;
  #pingedMs = Number.NEGATIVE_INFINITY;
  /** The ping that is under way, and the transfer that it is behind. */
  #asked: { readonly atMs: number; readonly transfer: Transfer | undefined } | undefined;
  #transfer: Transfer | undefined;

  constructor(socket: WebSocket, wire: Socket, nowMs: () => number) {
    this.#socket = socket;
    this.#nowMs = nowMs;
    // Before the WebSocket reads them, and finds that they end a transfer.
    wire.prependListener('data', ({ length }: Buffer) => this.#in.came(length, nowMs()));
    socket.on('pong', () => this.#answered());
  }

  /** From the other side; null while no transfer has told. */
  get inBitsPerS(): number | null {
    return this.#in.bitsPerS;
  }

  get outBitsPerS(): number | null {
    return this.#outBitsPerS;
  }

  get roundTripMs(): number | null {
    return this.#roundTripsMs.length === 0 ? null : Math.min(...this.#roundTripsMs);
  }

  /** For how long the other side has been receiving what it was sent; 0 when it has all. */
  get receivingMs(): number {
    const beganMs = this.#asked?.transfer?.beginsMs ?? this.#transfer?.beginsMs ?? this.#asked?.atMs;
    return beganMs === undefined ? 0 : this.#nowMs() - beganMs;
  }

  /** To be called regularly. @param isIdle whether nothing is being sent */
  look(isIdle: boolean): void {
    if (!isIdle || this.#asked !== undefined || this.#nowMs() - this.#pingedMs < PING_MS) return;
    this.#ping(undefined);
  }

  /** A transfer from the other side is whole. */
  arrived(): void {
    this.#in.ended();
  }

  /** A transfer is handed over to be sent. Those that follow before it is there count with it. */
  begins(bytes: number): void {
    this.#hasLeft = false;
    if (this.#transfer === undefined) this.#transfer = { beginsMs: this.#nowMs(), bytes };
    else this.#transfer.bytes += bytes;
  }

  /** All that was handed over has left. */
  left(): void {
    // One ping at a time: what has left meanwhile is asked about next.
    this.#hasLeft = this.#asked !== undefined;
    if (this.#hasLeft) return;
    const transfer = this.#transfer;
    this.#transfer = undefined;
    if (transfer !== undefined && transfer.bytes >= LEAST_BYTES) this.#ping(transfer);
  }

  #ping(transfer: Transfer | undefined): void {
    this.#pingedMs = this.#nowMs();
    this.#asked = { atMs: this.#pingedMs, transfer };
    if (this.#socket.readyState === this.#socket.OPEN) this.#socket.ping();
  }

  #answered(): void {
    if (this.#asked === undefined) return;
    const { atMs, transfer } = this.#asked;
    this.#asked = undefined;
    if (this.#hasLeft) this.left();
    const nowMs = this.#nowMs();
    if (transfer === undefined) {
      this.#roundTripsMs.push(nowMs - atMs);
      if (this.#roundTripsMs.length > ROUND_TRIPS) this.#roundTripsMs.shift();
      return;
    }
    const tookMs = nowMs - transfer.beginsMs - (this.roundTripMs ?? 0);
    if (tookMs <= 0) return;
    this.#outBitsPerS = smoothedRate(this.#outBitsPerS, (8_000 * transfer.bytes) / tookMs);
  }
}

interface Transfer {
  readonly beginsMs: number;
  bytes: number;
}
