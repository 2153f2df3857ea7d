/**
 * Detects failed hosts from their heartbeats in the database. Only the local clock is used, and only while the database
 * responds. Otherwise every peer would appear to have timed out after a database outage.
 */

/** Interval at which a host writes its heartbeat and polls those of its peers. */
export const HOST_HEARTBEAT_MS = 1_000;
/** Timeout for a host whose database connection has closed, such as a killed process. */
export const DISCONNECTED_MS = 3_000;
/** Timeout for a connected host without heartbeats: a suspended process, a power loss or a network partition. */
export const HOST_TIMEOUT_MS = 10_000;
/** A longer interval between polls is treated as a database outage and resets all timeouts. */
const GAP_MS = 3 * HOST_HEARTBEAT_MS;

export interface HostHeartbeat {
  readonly host: string;
  /** Counter that increases with each heartbeat. */
  readonly beat: number;
  readonly isConnected: boolean;
}

interface Known {
  readonly beat: number;
  /** When the counter was last seen to change, and when the connection was last seen open. */
  readonly beatMs: number;
  readonly connectedMs: number;
}

export class HostFailureDetector {
  #known = new Map<string, Known>();
  #polledMs = Number.NEGATIVE_INFINITY;

  /** Processes one poll of the database. @param nowMs time on a monotonic clock @returns the hosts that are down */
  look(all: readonly HostHeartbeat[], nowMs: number): ReadonlySet<string> {
    const isGap = nowMs - this.#polledMs > GAP_MS;
    this.#polledMs = nowMs;
    const before = isGap ? new Map<string, Known>() : this.#known;
    this.#known = new Map(
      all.map(({ host, beat, isConnected }) => {
        const known = before.get(host);
        const hasNewBeat = known === undefined || known.beat !== beat;
        return [
          host,
          {
            beat,
            beatMs: hasNewBeat ? nowMs : known.beatMs,
            connectedMs: hasNewBeat || isConnected ? nowMs : known.connectedMs,
          },
        ];
      }),
    );
    const gone = [...this.#known].filter(
      ([, { beatMs, connectedMs }]) => nowMs - beatMs >= HOST_TIMEOUT_MS || nowMs - connectedMs >= DISCONNECTED_MS,
    );
    return new Set(gone.map(([host]) => host));
  }
}

/** Longest time that a host needs to reconnect after a database outage. Its peers may reconnect sooner. */
const RECONNECTED_MS = 6 * HOST_HEARTBEAT_MS;

/**
 * Detects that only this host has lost the database. Peers also report ready in the first seconds of a general outage,
 * and before this host has reconnected, so their reports must persist for a while.
 */
export class PartitionDetector {
  #sinceMs: number | undefined;

  /** Whether this host is partitioned, given whether a peer reaches the database. `nowMs` is monotonic. */
  look(peersReachDatabase: boolean, nowMs: number): boolean {
    this.#sinceMs = peersReachDatabase ? (this.#sinceMs ?? nowMs) : undefined;
    return this.#sinceMs !== undefined && nowMs - this.#sinceMs >= RECONNECTED_MS;
  }
}
