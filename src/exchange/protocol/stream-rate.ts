/** A gap longer than this starts a new sample. */
const GAP_MS = 1_000;
/** Control messages and very short transfers are too small to measure bandwidth. */
const MIN_CHUNK_BYTES = 1_024;
export const MIN_SAMPLE_BYTES = 64 * 1024;
export const MIN_SAMPLE_MS = 50;
const MAX_SAMPLES = 5;
/** A burst this large within `MIN_SAMPLE_MS` cannot be one piece from a capped link, so gives a minimum bandwidth. */
const BURST_BYTES = 32 * 1024;

const NEWEST_WEIGHT = 0.3;

/** Updates an exponential moving average of bandwidth. `before` is null for the first sample. */
export const smoothedRate = (before: number | null, bitsPerS: number): number =>
  (1 - NEWEST_WEIGHT) * (before ?? bitsPerS) + NEWEST_WEIGHT * bitsPerS;

interface Sample {
  /** The sample's start time, shifted forward to exclude the idle time between transfers. */
  beginsMs: number;
  endsMs: number;
  /** Bytes received in this sample, excluding the first chunk, whose send time is unknown. */
  bytes: number;
}

/** Estimates bandwidth passively from received data, without probe traffic. */
export class StreamRate {
  readonly #samples: Sample[] = [];
  #isBetween = false;

  /** Marks the end of a transfer, so that the time until the next one counts as idle. */
  ended(): void {
    this.#isBetween = true;
  }

  came(bytes: number, nowMs: number): void {
    if (bytes < MIN_CHUNK_BYTES) return;
    const wasBetween = this.#isBetween;
    this.#isBetween = false;
    const last = this.#samples.at(-1);
    if (last !== undefined && nowMs - last.endsMs <= GAP_MS) {
      if (wasBetween) last.beginsMs += nowMs - last.endsMs;
      else last.bytes += bytes;
      last.endsMs = nowMs;
      return;
    }
    if (last !== undefined && !isMeasurable(last)) {
      this.#samples.pop();
      // A fast burst shows that the estimate is too low. Discard it until the next long transfer.
      if ((this.bitsPerS ?? 0) < minBitsPerS(last)) this.#samples.length = 0;
    }
    this.#samples.push({ beginsMs: nowMs, endsMs: nowMs, bytes: 0 });
    if (this.#samples.length > MAX_SAMPLES) this.#samples.shift();
  }

  /** Bandwidth over the recent samples; null if none was long enough, or a faster burst has invalidated them. */
  get bitsPerS(): number | null {
    const measurable = this.#samples.filter(isMeasurable);
    const ms = measurable.reduce((sum, { beginsMs, endsMs }) => sum + endsMs - beginsMs, 0);
    return ms === 0 ? null : (8_000 * measurable.reduce((sum, { bytes }) => sum + bytes, 0)) / ms;
  }
}

const isMeasurable = ({ beginsMs, endsMs, bytes }: Sample): boolean =>
  bytes >= MIN_SAMPLE_BYTES && endsMs - beginsMs >= MIN_SAMPLE_MS;

const minBitsPerS = ({ beginsMs, endsMs, bytes }: Sample): number =>
  bytes >= BURST_BYTES && endsMs - beginsMs < MIN_SAMPLE_MS ? (8_000 * bytes) / MIN_SAMPLE_MS : 0;
