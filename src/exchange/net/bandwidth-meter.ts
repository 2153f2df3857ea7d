import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import { MIN_SAMPLE_BYTES, StreamRate, smoothedRate } from '../protocol/stream-rate.ts';

/** The ping interval, and the number of samples whose minimum is the round-trip time; the others include queuing. */
const PING_MS = 30_000;
const ROUND_TRIPS = 5;

/**
 * Measures a connection's bandwidth and latency from its regular traffic. Every WebSocket implementation answers pings
 * (RFC 6455, section 5.5.2), so a ping sent after a transfer shows when the transfer has arrived.
 */
export class BandwidthMeter {
  readonly #socket: WebSocket;
  readonly #nowMs: () => number;
  readonly #in = new StreamRate();
  readonly #roundTripsMs: number[] = [];
  #outBitsPerS: number | null = null;
  /** The incoming bandwidth of transfers that did not pass through this process. */
  #reportedInBitsPerS: number | null = null;
  #hasLeft = false;
  #pingedMs = Number.NEGATIVE_INFINITY;
  /** The ping that awaits its reply, and the upload behind which it was sent. */
  #asked: { readonly atMs: number; readonly transfer: Transfer | undefined } | undefined;
  #transfer: Transfer | undefined;

  constructor(socket: WebSocket, wire: Socket, nowMs: () => number) {
    this.#socket = socket;
    this.#nowMs = nowMs;
    // Counts the bytes before the WebSocket parses them and reports the end of a transfer.
    wire.prependListener('data', ({ length }: Buffer) => this.came(length));
    socket.on('pong', () => this.#answered());
  }

  /** Incoming bandwidth; null until a transfer has been measured. */
  get inBitsPerS(): number | null {
    return this.#reportedInBitsPerS ?? this.#in.bitsPerS;
  }

  get outBitsPerS(): number | null {
    return this.#outBitsPerS;
  }

  get roundTripMs(): number | null {
    return this.#roundTripsMs.length === 0 ? null : Math.min(...this.#roundTripsMs);
  }

  /** How long the peer's current download has been running; 0 if the peer has received everything. */
  get receivingMs(): number {
    const beganMs = this.#asked?.transfer?.beginsMs ?? this.#transfer?.beginsMs ?? this.#asked?.atMs;
    return beganMs === undefined ? 0 : this.#nowMs() - beganMs;
  }

  /** Sends a periodic ping. Call it regularly. @param isIdle whether nothing is being sent */
  look(isIdle: boolean): void {
    if (!isIdle || this.#asked !== undefined || this.#nowMs() - this.#pingedMs < PING_MS) return;
    this.#ping(undefined);
  }

  /** Counts incoming bytes, which may belong to another connection over the same link. */
  came(bytes: number): void {
    this.#in.came(bytes, this.#nowMs());
  }

  /** Adds a transfer over other connections, which was timed elsewhere. */
  measured(direction: 'in' | 'out', bytes: number, tookMs: number): void {
    if (bytes < MIN_SAMPLE_BYTES) return;
    const bitsPerS = (8_000 * bytes) / Math.max(1, tookMs);
    if (direction === 'in') this.#reportedInBitsPerS = smoothedRate(this.#reportedInBitsPerS, bitsPerS);
    else this.#outBitsPerS = smoothedRate(this.#outBitsPerS, bitsPerS);
  }

  /** Marks the end of an incoming transfer. */
  arrived(): void {
    this.#in.ended();
  }

  /** Marks the start of an outgoing transfer. Overlapping transfers are measured as one. */
  begins(bytes: number): void {
    this.#hasLeft = false;
    if (this.#transfer === undefined) this.#transfer = { beginsMs: this.#nowMs(), bytes };
    else this.#transfer.bytes += bytes;
  }

  /** Marks that all outgoing transfers have been written to the socket. */
  left(): void {
    // Only one ping is outstanding at a time; the next covers what was sent meanwhile.
    this.#hasLeft = this.#asked !== undefined;
    if (this.#hasLeft) return;
    const transfer = this.#transfer;
    this.#transfer = undefined;
    if (transfer !== undefined && transfer.bytes >= MIN_SAMPLE_BYTES) this.#ping(transfer);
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
