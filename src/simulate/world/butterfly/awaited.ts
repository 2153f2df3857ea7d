import { pieceTimeoutMs, stragglerTimeoutMs } from '../../../island/features/butterfly/timeouts.ts';
import type { Timeline } from '../timeline.ts';

/** A set of pieces that an island requested from its peers, with the same timeouts as a real island. */
export class Awaited {
  readonly #timeline: Timeline;
  readonly #sinceMs: number;
  /** Indexes of the outstanding pieces. */
  readonly #open: Set<number>;
  /** Number of outstanding pieces at which the straggler timeout starts. */
  readonly #half: number;
  readonly #cancels: (() => void)[] = [];
  #over: ((missing: readonly number[]) => void) | undefined;

  /**
   * @param bytes total size of the pieces
   * @param over called once, with the pieces that did not arrive
   */
  constructor(
    timeline: Timeline,
    places: readonly number[],
    bytes: number,
    over: (missing: readonly number[]) => void,
  ) {
    this.#timeline = timeline;
    this.#sinceMs = timeline.nowMs;
    this.#open = new Set(places);
    this.#half = Math.floor(places.length / 2);
    this.#over = over;
    timeline.at(timeline.nowMs + pieceTimeoutMs(bytes), () => this.#end());
  }

  /** Starts a transfer unless the wait is over. @param send returns a function that cancels the transfer */
  fetch(place: number, send: (arrive: () => void) => () => void): void {
    if (this.#over !== undefined) this.#cancels.push(send(() => this.#arrived(place)));
  }

  #arrived(place: number): void {
    const { nowMs } = this.#timeline;
    this.#open.delete(place);
    if (this.#open.size === 0) this.#end();
    else if (this.#open.size === this.#half)
      this.#timeline.at(nowMs + stragglerTimeoutMs(nowMs - this.#sinceMs), () => this.#end());
  }

  #end(): void {
    const over = this.#over;
    this.#over = undefined;
    for (const cancel of this.#cancels.splice(0)) cancel();
    over?.([...this.#open]);
  }
}
