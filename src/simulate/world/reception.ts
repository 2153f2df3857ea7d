import type { Hop } from '../../coordinator/core/download-time.ts';
import { MIN_SAMPLE_BYTES, smoothedRate } from '../../protocol/stream-rate.ts';

/** The sender's estimate of a download's duration and bandwidth, like the real bandwidth meter. */
export class Reception {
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
