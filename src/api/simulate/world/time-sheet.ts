/** Why an island was not training. The remaining idle time was spent waiting for other islands or to be sampled. */
export interface IdleTime {
  /** Paused time by status reason, such as `no-sun`. */
  readonly restingMs: Readonly<Record<string, number>>;
  /** Time waiting for transfers. */
  readonly linkMs: number;
  /** Downtime after failures. */
  readonly failedMs: number;
}

/** An island's activity since the last update. */
export type Occupation =
  { readonly kind: 'training' | 'idle' | 'failed' } | { readonly kind: 'resting'; readonly reason: string };

/** Accumulates an island's idle time. Call `passed` before every change of activity. */
export class TimeSheet {
  readonly #restingMs: Record<string, number> = {};
  #linkMs = 0;
  #failedMs = 0;
  #updatedMs = 0;
  #busyMs = 0;

  /** @param busyMs total busy time of the island's link */
  passed(occupation: Occupation, nowMs: number, busyMs: number): void {
    const passedMs = nowMs - this.#updatedMs;
    const carriedMs = busyMs - this.#busyMs;
    this.#updatedMs = nowMs;
    this.#busyMs = busyMs;
    switch (occupation.kind) {
      case 'training':
        return;
      case 'idle':
        this.#linkMs += carriedMs;
        return;
      case 'failed':
        this.#failedMs += passedMs;
        return;
      case 'resting':
        this.#restingMs[occupation.reason] = (this.#restingMs[occupation.reason] ?? 0) + passedMs;
    }
  }

  get idle(): IdleTime {
    return { restingMs: this.#restingMs, linkMs: this.#linkMs, failedMs: this.#failedMs };
  }
}
