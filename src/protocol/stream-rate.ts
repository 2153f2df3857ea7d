/** Silence between two transfers: what comes after it is another. */
const GAP_MS = 1_000;
/** Control messages say nothing of a link, nor does what arrives at once. */
const LEAST_CHUNK_BYTES = 1_024;
export const LEAST_BYTES = 64 * 1024;
export const LEAST_MS = 50;
/** Transfers that count. */
const MOST = 5;
/** What comes within {@link LEAST_MS}, and is more than a link with a cap lets through at once, shows that it carries as much at least. */
const BURST_BYTES = 32 * 1024;

/** Weight of the newest transfer, where whole ones are timed. */
const NEWEST = 0.3;

/** What a link carries, after one more transfer was timed from end to end. @param before null before the first */
export const smoothedRate = (before: number | null, bitsPerS: number): number =>
  (1 - NEWEST) * (before ?? bitsPerS) + NEWEST * bitsPerS;

interface Stretch {
  /** Later by the pauses between its transfers. */
  beginsMs: number;
  endsMs: number;
  /** Without what came first: since when that was under way nobody knows. */
  bytes: number;
}

/** How fast data come, by the transfers themselves: a link is never filled to measure it. */
export class StreamRate {
  readonly #stretches: Stretch[] = [];
  #isBetween = false;

  /** A transfer is whole. Until the next one the link is idle and not slow, however soon that comes. */
  ended(): void {
    this.#isBetween = true;
  }

  came(bytes: number, nowMs: number): void {
    if (bytes < LEAST_CHUNK_BYTES) return;
    const wasBetween = this.#isBetween;
    this.#isBetween = false;
    const last = this.#stretches.at(-1);
    if (last !== undefined && nowMs - last.endsMs <= GAP_MS) {
      if (wasBetween) last.beginsMs += nowMs - last.endsMs;
      else last.bytes += bytes;
      last.endsMs = nowMs;
      return;
    }
    if (last !== undefined && !isTelling(last)) {
      this.#stretches.pop();
      // The link was slower, and is no more. How fast it is now the next long transfer tells.
      if ((this.bitsPerS ?? 0) < leastBitsPerS(last)) this.#stretches.length = 0;
    }
    this.#stretches.push({ beginsMs: nowMs, endsMs: nowMs, bytes: 0 });
    if (this.#stretches.length > MOST) this.#stretches.shift();
  }

  /** Of the last transfers together; null while none was long enough to tell, and once a short one was faster than they were. */
  get bitsPerS(): number | null {
    const telling = this.#stretches.filter(isTelling);
    const ms = telling.reduce((sum, { beginsMs, endsMs }) => sum + endsMs - beginsMs, 0);
    return ms === 0 ? null : (8_000 * telling.reduce((sum, { bytes }) => sum + bytes, 0)) / ms;
  }
}

const isTelling = ({ beginsMs, endsMs, bytes }: Stretch): boolean =>
  bytes >= LEAST_BYTES && endsMs - beginsMs >= LEAST_MS;

const leastBitsPerS = ({ beginsMs, endsMs, bytes }: Stretch): number =>
  bytes >= BURST_BYTES && endsMs - beginsMs < LEAST_MS ? (8_000 * bytes) / LEAST_MS : 0;
