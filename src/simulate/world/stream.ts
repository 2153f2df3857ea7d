import { MIN_SAMPLE_BYTES, MIN_SAMPLE_MS } from '../../protocol/stream-rate.ts';
import type { Flow, Pipe } from './pipe.ts';
import type { Timeline } from './timeline.ts';

/** How far a transfer has come. */
export interface Passage {
  readonly bytes: number;
  readonly carriedBytes: number;
}

/** A control message slips between the packets of others: it takes its time, and nobody's share. */
const SLIPS_BYTES = 512;
const UNDER_WAY_MS = 1_000;

class Transfer implements Passage {
  readonly bytes: number;
  readonly through: () => void;
  /** Undefined while it waits behind others. */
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

/** One direction of a TCP connection: what is sent goes one after the other, and is through when it is through every link on its way. */
export class Stream {
  readonly #timeline: Timeline;
  readonly #pipes: readonly Pipe[];
  readonly #mostBitsPerS: number;
  #first: Transfer | undefined;
  #last: Transfer | undefined;
  /** Of transfers that are over. */
  #bytes = 0;
  #bitsPerS: number | null = null;

  /** @param mostBitsPerS however wide its links are */
  constructor(timeline: Timeline, pipes: readonly Pipe[], mostBitsPerS = Number.POSITIVE_INFINITY) {
    this.#timeline = timeline;
    this.#pipes = pipes.filter(({ bitsPerS }) => Number.isFinite(bitsPerS));
    this.#mostBitsPerS = Math.min(mostBitsPerS, ...pipes.map(({ bitsPerS }) => bitsPerS));
  }

  /** What has gone through by now: not what waits. */
  get carriedBytes(): number {
    return this.#bytes + (this.#first?.carriedBytes ?? 0);
  }

  /** As its receiver measures it (`protocol/stream-rate.ts`): by what has been coming for a while, or by the last transfer that was long enough; null before. */
  get bitsPerS(): number | null {
    return this.#rateOf(this.#first, UNDER_WAY_MS) ?? this.#bitsPerS;
  }

  #rateOf(transfer: Transfer | undefined, leastMs: number): number | undefined {
    if (transfer === undefined || transfer.bytes < MIN_SAMPLE_BYTES) return undefined;
    const passedMs = this.#timeline.nowMs - transfer.beganMs!;
    return passedMs < leastMs ? undefined : (8_000 * transfer.carriedBytes) / passedMs;
  }

  send(bytes: number, through: () => void): Passage {
    const transfer = new Transfer(bytes, through);
    if (this.#last === undefined) this.#begin(transfer);
    else this.#last.next = transfer;
    this.#last = transfer;
    return transfer;
  }

  /** Its connection is gone, with all that was still to be sent. */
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
    if (bytes <= SLIPS_BYTES || open === 0)
      return this.#timeline.at(nowMs + (8_000 * bytes) / this.#mostBitsPerS, () => this.#end(transfer));
    const through = (): void => {
      if (--open === 0) this.#end(transfer);
    };
    transfer.flows = this.#pipes.map((pipe) => pipe.carry(bytes, this.#mostBitsPerS, through));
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
