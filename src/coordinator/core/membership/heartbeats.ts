import { ListeningClock } from '../../../exchange/protocol/listening-clock.ts';

/** A longer gap between ticks is a coordinator stall, and the excess does not count against islands. */
const MAX_TICK_MS = 1_000;
/** Browsers run the timers of a hidden tab only once a minute. */
const TAB_TIMEOUT_MS = 90_000;
/** After this share of the timeout without a complete message, any received bytes count as a heartbeat. */
const QUIET = 1 / 3;

interface Heartbeat {
  readonly timeoutMs: number;
  /** When the island was last heard from, on a clock that skips coordinator stalls ({@link ListeningClock}). */
  seenMs: number;
}

export interface SilentIsland {
  readonly island: string;
  readonly silentMs: number;
}

/** Tracks each island's heartbeat timeout. Heartbeats are frequent, so only their absence is an event. */
export class HeartbeatMonitor {
  readonly #timeoutMs: number;
  readonly #heartbeats = new Map<string, Heartbeat>();
  #clock: ListeningClock | undefined;

  /** @param timeoutMs the default heartbeat timeout */
  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  seen(island: string, nowMs: number, timeoutMs?: number): void {
    this.#clock ??= new ListeningClock(MAX_TICK_MS, nowMs);
    const seenMs = this.#clock.at(nowMs);
    const heartbeat = this.#heartbeats.get(island);
    if (heartbeat !== undefined && timeoutMs === undefined) heartbeat.seenMs = seenMs;
    else this.#heartbeats.set(island, { timeoutMs: timeoutMs ?? this.#timeoutMs, seenMs });
  }

  end(island: string): void {
    this.#heartbeats.delete(island);
  }

  /**
   * Returns the islands that have timed out, each once. Call it on every tick, after reading the sockets.
   *
   * @param isHeard whether bytes have arrived from an island, e.g. part of a large frame on a slow link
   */
  expire(nowMs: number, isHeard: (island: string) => boolean = () => false): readonly SilentIsland[] {
    this.#clock ??= new ListeningClock(MAX_TICK_MS, nowMs);
    this.#clock.tick(nowMs);
    const atMs = this.#clock.at(nowMs);
    const silent: SilentIsland[] = [];
    for (const [island, heartbeat] of this.#heartbeats) {
      const silentMs = atMs - heartbeat.seenMs;
      if (silentMs <= heartbeat.timeoutMs * QUIET) continue;
      if (isHeard(island)) heartbeat.seenMs = atMs;
      else if (silentMs > heartbeat.timeoutMs) silent.push({ island, silentMs });
    }
    for (const { island } of silent) this.end(island);
    return silent;
  }
}

export const heartbeatTimeoutOf = (host: 'process' | 'tab' | 'cluster', timeoutMs: number): number =>
  host === 'tab' ? Math.max(timeoutMs, TAB_TIMEOUT_MS) : timeoutMs;

export const timeoutReason = (silentMs: number): string => `silent for ${Math.round(silentMs / 1000)} s`;
