/**
 * Which hosts are gone, as one that is there sees it. Nobody's clock counts but its own, and only while the database answers it: after a database that was away, all
 * others look as if they had been silent for long.
 */

/** How often a host shows that it is there, and looks for the others. */
export const BEAT_MS = 1_000;
/** The database has lost its connection, and it makes no other: a process that was killed. */
export const DISCONNECTED_MS = 3_000;
/** It says nothing over a connection that is there: a process that was stopped, a machine without power, a network that was cut. */
export const SILENT_MS = 10_000;
/** Looks that are further apart than this have a gap between them in which nobody was heard. */
const GAP_MS = 3 * BEAT_MS;

/** What the database says of a host. */
export interface Heard {
  readonly host: string;
  /** Rises while it is there. */
  readonly beat: number;
  readonly isConnected: boolean;
}

interface Known {
  readonly beat: number;
  /** When its beat was seen to change, and its connection to be there. */
  readonly beatMs: number;
  readonly connectedMs: number;
}

export class SilenceWatch {
  #known = new Map<string, Known>();
  #lookedMs = Number.NEGATIVE_INFINITY;

  /**
   * Takes in one look at the database.
   *
   * @param nowMs of a clock that only goes forward
   * @returns hosts that are gone
   */
  look(all: readonly Heard[], nowMs: number): ReadonlySet<string> {
    const isGap = nowMs - this.#lookedMs > GAP_MS;
    this.#lookedMs = nowMs;
    const before = isGap ? new Map<string, Known>() : this.#known;
    this.#known = new Map(
      all.map(({ host, beat, isConnected }) => {
        const known = before.get(host);
        const hasBeaten = known === undefined || known.beat !== beat;
        return [
          host,
          {
            beat,
            beatMs: hasBeaten ? nowMs : known.beatMs,
            connectedMs: hasBeaten || isConnected ? nowMs : known.connectedMs,
          },
        ];
      }),
    );
    const gone = [...this.#known].filter(
      ([, { beatMs, connectedMs }]) => nowMs - beatMs >= SILENT_MS || nowMs - connectedMs >= DISCONNECTED_MS,
    );
    return new Set(gone.map(([host]) => host));
  }
}

/** Longest until a host whose database is back has a connection again: the others may have theirs before. */
const RECONNECTED_MS = 6 * BEAT_MS;

/**
 * Whether the database is away for one host alone. Others say that it answers them also in the first seconds after it has gone for everybody, and before this host has found it
 * again: only who hears so for a while without a break is alone.
 */
export class AloneWatch {
  #sinceMs: number | undefined;

  /** Takes in what others say while the database does not answer this host. @param nowMs of a clock that only goes forward */
  look(answersOthers: boolean, nowMs: number): boolean {
    this.#sinceMs = answersOthers ? (this.#sinceMs ?? nowMs) : undefined;
    return this.#sinceMs !== undefined && nowMs - this.#sinceMs >= RECONNECTED_MS;
  }
}
