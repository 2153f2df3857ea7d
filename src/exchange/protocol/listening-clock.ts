/**
 * A clock for heartbeat timeouts that excludes time in which this process was stopped, blocked or suspended. Messages
 * queue up in the sockets during such a stall, so it must not count as a peer's silence.
 */
export class ListeningClock {
  /** Maximum time that one tick counts. A longer gap is a stall of this process. */
  readonly #maxTickMs: number;
  #tickedMs: number;
  #countedMs = 0;

  constructor(maxTickMs: number, nowMs: number) {
    this.#maxTickMs = maxTickMs;
    this.#tickedMs = nowMs;
  }

  /** Call this at intervals shorter than `maxTickMs`. */
  tick(nowMs: number): void {
    this.#countedMs = this.at(nowMs);
    this.#tickedMs = nowMs;
  }

  /** The clock's reading at `nowMs`, in ms. */
  at(nowMs: number): number {
    return this.#countedMs + Math.max(0, Math.min(this.#maxTickMs, nowMs - this.#tickedMs));
  }
}
