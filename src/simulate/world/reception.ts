import type { Hop } from '../../coordinator/core/download-time.ts';
import { MIN_SAMPLE_BYTES, smoothedRate } from '../../protocol/stream-rate.ts';

/** What somebody is sent, as whoever sends it learns of it (`link-meter.ts`): for how long it has been coming, and how fast. */
export class Reception {
  #beganMs = 0;
  #open = 0;
  /** Of what has followed without a break. */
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
