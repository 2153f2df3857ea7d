/** Total time with at least one transfer in flight; overlapping transfers count once. */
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

  at(nowMs: number): number {
    return this.#beforeMs + (this.#open === 0 ? 0 : nowMs - this.#sinceMs);
  }
}
