import { pieceTimeoutMs, stragglerTimeoutMs } from '../../../island/features/butterfly/timeouts.ts';
import type { Timeline } from '../timeline.ts';

/** Pieces that an island has asked others for at once. It waits for them as a real one does (`island/node/butterfly/most-of.ts`). */
export class Awaited {
  readonly #timeline: Timeline;
  readonly #sinceMs: number;
  /** Places of those that are not here yet. */
  readonly #open: Set<number>;
  /** So many are open when half of them are here. */
  readonly #half: number;
  readonly #giveUps: (() => void)[] = [];
  #over: ((missing: readonly number[]) => void) | undefined;

  /** @param bytes of all @param over told once what never came */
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

  /** Has a piece sent, for as long as it is waited for. @param send returns what gives it up */
  fetch(place: number, send: (arrive: () => void) => () => void): void {
    if (this.#over !== undefined) this.#giveUps.push(send(() => this.#came(place)));
  }

  #came(place: number): void {
    const { nowMs } = this.#timeline;
    this.#open.delete(place);
    if (this.#open.size === 0) this.#end();
    else if (this.#open.size === this.#half)
      this.#timeline.at(nowMs + stragglerTimeoutMs(nowMs - this.#sinceMs), () => this.#end());
  }

  #end(): void {
    const over = this.#over;
    this.#over = undefined;
    for (const giveUp of this.#giveUps.splice(0)) giveUp();
    over?.([...this.#open]);
  }
}
