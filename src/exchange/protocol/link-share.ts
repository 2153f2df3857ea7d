import { SHORT_PIECE_BYTES } from './frame.ts';
import { PIECE_BYTES } from './hash.ts';

/** Wire bytes per payload byte: a full Ethernet frame of 1,514 bytes carries 1,448 bytes of TCP payload. */
export const ON_WIRE = 1_514 / 1_448;
/** Maximum send time of one piece at the capped rate: short enough not to disturb other traffic on the link. */
const PIECE_S = 0.1;
/** Maximum lost send time that is made up after a late timer, e.g. during training. A longer gap counts as idle. */
const CREDIT_US = 250_000n;

/**
 * A bandwidth cap for one direction of a link, without bursts. It is a leaky bucket stored as the time at which the
 * link is next free (the virtual scheduling algorithm of ITU-T I.371). The state is in shared memory, so that all
 * threads of a process share one cap.
 */
export class LinkShare {
  /** [0]: when the link is next free, in µs on the process clock. [1]: the cap in bit/s, or 0 for none. */
  readonly #state: BigInt64Array;

  /** @param memory the `memory` of an instance in another thread */
  constructor(memory: SharedArrayBuffer = new SharedArrayBuffer(16)) {
    this.#state = new BigInt64Array(memory);
  }

  /** Pass this to another thread to share the cap. */
  get memory(): SharedArrayBuffer {
    return this.#state.buffer as SharedArrayBuffer;
  }

  /** The cap; null if there is none. */
  get bitsPerS(): number | null {
    const bitsPerS = Number(Atomics.load(this.#state, 1));
    return bitsPerS === 0 ? null : bitsPerS;
  }

  /** Applies to later sends. */
  set bitsPerS(cap: number | null) {
    Atomics.store(this.#state, 1, BigInt(Math.round(cap ?? 0)));
  }

  /** The piece size for this cap. Larger pieces need fewer headers; smaller ones delay control messages less. */
  get pieceBytes(): number {
    const { bitsPerS } = this;
    if (bitsPerS === null) return PIECE_BYTES;
    const pieces = Math.floor((bitsPerS * PIECE_S) / 8 / SHORT_PIECE_BYTES);
    return Math.min(PIECE_BYTES, SHORT_PIECE_BYTES * Math.max(1, pieces));
  }

  /** Reserves link time for `bytes` and returns the delay in ms. `nowUs` is from a clock that all threads share. */
  take(bytes: number, nowUs: bigint): number {
    const { bitsPerS } = this;
    if (bitsPerS === null) return 0;
    const durationUs = BigInt(Math.round((bytes * ON_WIRE * 8e6) / bitsPerS));
    for (;;) {
      const freeUs = Atomics.load(this.#state, 0);
      const beginsUs = freeUs > nowUs - CREDIT_US ? freeUs : nowUs;
      // Retry if another thread has reserved this slot in the meantime.
      if (Atomics.compareExchange(this.#state, 0, freeUs, beginsUs + durationUs) === freeUs)
        return Math.max(0, Number(beginsUs - nowUs) / 1000);
    }
  }
}
