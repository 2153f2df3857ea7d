/** For how long something was on its way: what travels at the same time counts once. */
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

  /** Until now. */
  at(nowMs: number): number {
    return this.#beforeMs + (this.#open === 0 ? 0 : nowMs - this.#sinceMs);
  }
}
