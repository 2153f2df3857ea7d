import type { Hop } from '../../../coordinator/core/schedule/download-time.ts';
import type { MeasuredLink } from '../../../coordinator/core/schedule/overlap.ts';
import { MIN_SAMPLE_BYTES, smoothedRate } from '../../../exchange/protocol/stream-rate.ts';
import type { Timeline } from '../core/timeline.ts';
import type { Pipe } from './pipe.ts';
import { lossyBitsPerS, Stream, type TransferProgress } from './stream.ts';

/** The network path of a connection. */
export interface Path {
  readonly roundTripMs: number;
  /** Packet loss rate. Defaults to 0. */
  readonly packetLoss?: number;
}

/** Both directions of a link. */
export interface Link {
  readonly up: Pipe;
  readonly down: Pipe;
}

export interface Traffic {
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

/** A connection from an island or relay to the coordinator. Simulates transfer times and counts bytes. */
export class Connection {
  readonly #timeline: Timeline;
  readonly #own: Link;
  readonly #roundTripMs: number;
  readonly #packetLoss: number;
  /** Number of disconnections. */
  #breaks = 0;
  /** The simulated byte streams to and from the coordinator. */
  readonly #up: Stream;
  readonly #down: Stream;
  #reception = new DownloadMeter();
  /** Time with a transfer in flight, in either direction, to the coordinator or any peer. */
  readonly #busy = new BusyTime();
  /** Peer traffic: finished bytes, and a function that ends each active transfer. */
  readonly #direct = { sentBytes: 0, receivedBytes: 0 };
  readonly #directEnds = new Set<() => void>();

  /** @param own the client's link @param host the coordinator's link, whose uplink feeds the client's downlink */
  constructor(timeline: Timeline, own: Link, host: Link, { roundTripMs, packetLoss = 0 }: Path) {
    const maxBitsPerS = lossyBitsPerS(roundTripMs, packetLoss);
    this.#timeline = timeline;
    this.#own = own;
    this.#up = new Stream(timeline, [own.up, host.down], maxBitsPerS);
    this.#down = new Stream(timeline, [host.up, own.down], maxBitsPerS);
    this.#roundTripMs = roundTripMs;
    this.#packetLoss = packetLoss;
  }

  /** Download measurements for what the coordinator sends. */
  hops(): readonly Hop[] {
    return [this.#reception.at(this.#timeline.nowMs)];
  }

  /** Upload bandwidth as the receiver measures it; null before the first measurement. */
  get upBitsPerS(): number | null {
    return this.#up.bitsPerS;
  }

  get measured(): MeasuredLink {
    const { outBitsPerS } = this.#reception.at(this.#timeline.nowMs);
    return { inBitsPerS: this.upBitsPerS, outBitsPerS, roundTripMs: this.#roundTripMs };
  }

  /** Sends from the coordinator. */
  sendDown(bytes: number, arrive: () => void): void {
    this.#reception.sent(bytes, this.#timeline.nowMs);
    this.#send(this.#down, bytes, () => {
      this.#reception.arrived(this.#timeline.nowMs);
      arrive();
    });
  }

  /** Sends to the coordinator. @param ready delays delivery, in real time only, until the payload is computed */
  sendUp(bytes: number, arrive: () => void, ready?: Promise<unknown>): TransferProgress {
    return this.#send(this.#up, bytes, arrive, ready);
  }

  /**
   * Sends to another island. World files have no peer latencies, so the path via the coordinator is assumed.
   * @param asked 'asked' if the receiver's request has already arrived; otherwise its one-way delay is added
   * @returns a function that cancels the transfer
   */
  sendTo(other: Connection, bytes: number, arrive: () => void, asked: 'asked' | 'with question' = 'asked'): () => void {
    const timeline = this.#timeline;
    const roundTripMs = this.#roundTripMs + other.#roundTripMs;
    const maxBitsPerS = lossyBitsPerS(roundTripMs, this.#packetLoss + other.#packetLoss);
    const latencyMs = roundTripMs / (asked === 'asked' ? 2 : 1);
    // Islands that share a link are on the same LAN.
    const stream =
      this.#own === other.#own
        ? new Stream(timeline, [])
        : new Stream(timeline, [this.#own.up, other.#own.down], maxBitsPerS);
    const end = (): boolean => {
      if (!this.#directEnds.has(end)) return false;
      stream.clear();
      this.#direct.sentBytes += stream.carriedBytes;
      other.#direct.receivedBytes += stream.carriedBytes;
      for (const side of [this, other]) {
        side.#directEnds.delete(end);
        side.#busy.ends(timeline.nowMs);
      }
      return true;
    };
    for (const side of [this, other]) {
      side.#directEnds.add(end);
      side.#busy.begins(timeline.nowMs);
    }
    stream.send(bytes, () => timeline.at(timeline.nowMs + latencyMs, () => end() && arrive()));
    return end;
  }

  /** Traffic with the coordinator so far. */
  get hostTraffic(): Traffic {
    return { sentBytes: this.#up.carriedBytes, receivedBytes: this.#down.carriedBytes };
  }

  /** All traffic on the client's link, including peer traffic. */
  get traffic(): Traffic {
    const { sentBytes, receivedBytes } = this.hostTraffic;
    return {
      sentBytes: Math.round(sentBytes + this.#direct.sentBytes),
      receivedBytes: Math.round(receivedBytes + this.#direct.receivedBytes),
    };
  }

  /** Total time with a transfer in flight, including time limited by the remote link. */
  get busyMs(): number {
    return this.#busy.at(this.#timeline.nowMs);
  }

  /** Wraps a callback so that it does nothing once the connection has broken. */
  unlessBroken<Told extends readonly unknown[]>(callback: (...args: Told) => void): (...args: Told) => void {
    const isSame = this.untilBroken();
    return (...args) => {
      if (isSame()) callback(...args);
    };
  }

  /** @returns a function that is true until the connection next breaks */
  untilBroken(): () => boolean {
    const breaks = this.#breaks;
    return () => breaks === this.#breaks;
  }

  /** Breaks the connection and drops all transfers in flight. */
  break(): void {
    this.#breaks++;
    this.#up.clear();
    this.#down.clear();
    for (const end of this.#directEnds) end();
    this.#busy.allEnd(this.#timeline.nowMs);
    this.#reception = new DownloadMeter();
  }

  #send(stream: Stream, bytes: number, arrive: () => void, ready?: Promise<unknown>): TransferProgress {
    const timeline = this.#timeline;
    const end = this.unlessBroken(() => {
      this.#busy.ends(timeline.nowMs);
      arrive();
    });
    this.#busy.begins(timeline.nowMs);
    return stream.send(bytes, () => timeline.at(timeline.nowMs + this.#roundTripMs / 2, end, ready));
  }
}

/** Total time with at least one transfer in flight; overlapping transfers count once. */
export class BusyTime {
  #beforeMs = 0;
  #sinceMs = 0;
  #open = 0;

  begins(nowMs: number): void {
    if (this.#open++ === 0) this.#sinceMs = nowMs;
  }

  ends(nowMs: number): void {
    if (--this.#open === 0) this.#beforeMs += nowMs - this.#sinceMs;
  }

  allEnd(nowMs: number): void {
    this.#beforeMs = this.at(nowMs);
    this.#open = 0;
  }

  at(nowMs: number): number {
    return this.#beforeMs + (this.#open === 0 ? 0 : nowMs - this.#sinceMs);
  }
}

/** The sender's estimate of a download's duration and bandwidth, like the real bandwidth meter. */
export class DownloadMeter {
  #beganMs = 0;
  #open = 0;
  /** Bytes in the current uninterrupted burst. */
  #bytes = 0;
  #bitsPerS: number | null = null;

  sent(bytes: number, nowMs: number): void {
    if (this.#open++ === 0) this.#beganMs = nowMs;
    this.#bytes += bytes;
  }

  arrived(nowMs: number): void {
    if (--this.#open > 0) return;
    const tookMs = nowMs - this.#beganMs;
    if (this.#bytes >= MIN_SAMPLE_BYTES && tookMs > 0)
      this.#bitsPerS = smoothedRate(this.#bitsPerS, (8_000 * this.#bytes) / tookMs);
    this.#bytes = 0;
  }

  at(nowMs: number): Hop {
    return { receivingMs: this.#open === 0 ? 0 : nowMs - this.#beganMs, outBitsPerS: this.#bitsPerS };
  }
}
