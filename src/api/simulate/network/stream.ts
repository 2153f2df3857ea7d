import { MIN_SAMPLE_BYTES, MIN_SAMPLE_MS } from '../../../exchange/protocol/stream-rate.ts';
import type { Timeline } from '../core/timeline.ts';
import type { Flow, Pipe } from './pipe.ts';

/** Progress of a transfer. */
export interface TransferProgress {
  readonly bytes: number;
  readonly carriedBytes: number;
}

/** Messages up to this size take time but no bandwidth from other transfers. */
const SMALL_MESSAGE_BYTES = 512;
const MIN_ACTIVE_MS = 1_000;

class Transfer implements TransferProgress {
  readonly bytes: number;
  readonly through: () => void;
  /** When the transfer began; undefined while it is queued. */
  beganMs: number | undefined;
  flows: readonly Flow[] = [];
  next: Transfer | undefined;

  constructor(bytes: number, through: () => void) {
    this.bytes = bytes;
    this.through = through;
  }

  get carriedBytes(): number {
    return this.beganMs === undefined ? 0 : Math.min(this.bytes, ...this.flows.map((flow) => flow.bytes()));
  }
}

/** One direction of a TCP connection. Transfers run in order, and finish when they have crossed every link. */
export class Stream {
  readonly #timeline: Timeline;
  readonly #pipes: readonly Pipe[];
  readonly #maxBitsPerS: number;
  #first: Transfer | undefined;
  #last: Transfer | undefined;
  /** Bytes of finished transfers. */
  #bytes = 0;
  #bitsPerS: number | null = null;

  /** @param maxBitsPerS a throughput limit in addition to the links' bandwidth */
  constructor(timeline: Timeline, pipes: readonly Pipe[], maxBitsPerS = Number.POSITIVE_INFINITY) {
    this.#timeline = timeline;
    this.#pipes = pipes.filter(({ bitsPerS }) => Number.isFinite(bitsPerS));
    this.#maxBitsPerS = Math.min(maxBitsPerS, ...pipes.map(({ bitsPerS }) => bitsPerS));
  }

  /** Bytes transferred so far, excluding queued ones. */
  get carriedBytes(): number {
    return this.#bytes + (this.#first?.carriedBytes ?? 0);
  }

  /** Bandwidth as the receiver measures it (`protocol/stream-rate.ts`); null until a transfer is long enough. */
  get bitsPerS(): number | null {
    return this.#rateOf(this.#first, MIN_ACTIVE_MS) ?? this.#bitsPerS;
  }

  #rateOf(transfer: Transfer | undefined, minMs: number): number | undefined {
    if (transfer === undefined || transfer.bytes < MIN_SAMPLE_BYTES) return undefined;
    const passedMs = this.#timeline.nowMs - transfer.beganMs!;
    return passedMs < minMs ? undefined : (8_000 * transfer.carriedBytes) / passedMs;
  }

  send(bytes: number, through: () => void): TransferProgress {
    const transfer = new Transfer(bytes, through);
    if (this.#last === undefined) this.#begin(transfer);
    else this.#last.next = transfer;
    this.#last = transfer;
    return transfer;
  }

  /** Drops all active and queued transfers. */
  clear(): void {
    this.#bytes = this.carriedBytes;
    for (const flow of this.#first?.flows ?? []) flow.cancel();
    this.#first = this.#last = undefined;
  }

  #begin(transfer: Transfer): void {
    const { nowMs } = this.#timeline;
    const { bytes } = transfer;
    this.#first = transfer;
    transfer.beganMs = nowMs;
    let open = this.#pipes.length;
    if (bytes <= SMALL_MESSAGE_BYTES || open === 0)
      return this.#timeline.at(nowMs + (8_000 * bytes) / this.#maxBitsPerS, () => this.#end(transfer));
    const through = (): void => {
      if (--open === 0) this.#end(transfer);
    };
    transfer.flows = this.#pipes.map((pipe) => pipe.carry(bytes, this.#maxBitsPerS, through));
  }

  #end(transfer: Transfer): void {
    if (transfer !== this.#first) return;
    this.#bytes += transfer.bytes;
    this.#bitsPerS = this.#rateOf(transfer, MIN_SAMPLE_MS) ?? this.#bitsPerS;
    if (transfer.next === undefined) this.#first = this.#last = undefined;
    else this.#begin(transfer.next);
    transfer.through();
  }
}

/** TCP payload of one Ethernet frame. */
const SEGMENT_BITS = 8 * 1_448;

/**
 * Maximum throughput of one TCP connection under random packet loss: the larger of the mean CUBIC and Reno windows (RFC
 * 8312, section 5.1). Infinite without loss. Timeouts are ignored, so it overestimates above a few percent loss.
 */
export function lossyBitsPerS(roundTripMs: number, packetLoss: number): number {
  if (packetLoss === 0 || roundTripMs === 0) return Number.POSITIVE_INFINITY;
  const roundTripS = roundTripMs / 1_000;
  const segments = Math.max(1.2 / Math.sqrt(packetLoss), 1.054 * (roundTripS / packetLoss) ** 0.75);
  return (segments * SEGMENT_BITS) / roundTripS;
}
