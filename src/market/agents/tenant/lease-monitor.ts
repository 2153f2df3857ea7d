import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import { backoffS } from '../../../util/backoff.ts';
import { type HealthState, type LeaseHealth, SUSPENDED } from '../../core/model/health.ts';
import type { LeaseView } from '../../server/schema.ts';

/**
 * Decides when a rented island counts as stalled, from what the run's own coordinator sees of it. Pure: time is an argument.
 *
 * An island that is downloading the model, taking a slow step or waiting for the run is healthy. Timeouts back off exponentially, so that a cause which all
 * providers share (a closed port, a start delay) does not replace one island after the other for ever.
 */

export interface SeenIsland {
  readonly standing: ExplainedStatus;
  /** Tokens trained so far, merged or not. */
  readonly tokens: number;
}

/** Time for a rented island to connect. With 15 s for new bids, a lease is replaced within a minute. */
const CONNECT_TIMEOUT_S = 40;
/** Added if the island first builds the model in PyTorch, whose first import can take minutes. */
const REVIEW_TIMEOUT_S = 180;
/** How long an island may be paused or disconnected before it counts as stalled; enough to restart or reconnect. */
const PAUSE_TIMEOUT_S = 15;
/** The default `policy.startDelayS`: every solar home waits this long before its first step, so a replacement would be no faster. */
const START_DELAY_S = 60;
const MAX_TIMEOUT_S = 900;
/** Time allowed for loading the data and taking the first step. The model's download time is added. */
const START_TIMEOUT_S = 900;
const MIN_DOWNLINK_BITS_PER_S = 1e6;
/** After this many consecutive replacements without a started island, all timeouts back off. */
const MAX_QUICK_REPLACEMENTS = 2;
/** After a replacement, its provider cannot replace another lease for this long. */
const COOLDOWN_S = 45;
const MAX_COOLDOWN_S = 3_600;
/** A provider whose island has been healthy for this long starts again with the shortest timeouts. */
const RECOVERED_S = 600;
const MAX_DETAIL_CHARS = 300;

/** Best first: a lease is as healthy as its best island. */
const PHASES = ['ready', 'loading', 'paused', 'disconnected', 'not-connected'] as const;
type Phase = (typeof PHASES)[number];

function phaseOf({ standing: { state, reason }, tokens }: SeenIsland): Phase {
  switch (state) {
    case 'joining':
      return 'loading';
    case 'training':
      return tokens === 0 && reason === 'at-work' ? 'loading' : 'ready';
    case 'away':
      // The run's own energy plan told the island to wait, so the provider is not at fault.
      return reason === 'planned-later' ? 'ready' : 'paused';
    case 'gone':
    case 'banned':
      return 'disconnected';
    default:
      return 'ready';
  }
}

const startsSoon = ({ standing: { reason, next } }: SeenIsland, unixS: number): boolean =>
  reason === 'starts-soon' && (next?.atS ?? Number.POSITIVE_INFINITY) <= unixS + START_DELAY_S;

type Monitored = Pick<LeaseView, 'id' | 'provider'>;

interface Track {
  /** When the lease last had a ready island (`readyS`), and a ready or loading one (`connectedS`). */
  readyS: number;
  connectedS: number;
  /** When the lease was last seen without an island that is ready to train. */
  troubledS: number;
  hasTrained: boolean;
}

export class LeaseMonitor {
  readonly #startTimeoutS: number;
  readonly #connectTimeoutS: number;
  readonly #tracks = new Map<string, Track>();
  readonly #replacedLeases = new Set<string>();
  /** Number of replaced leases and time of the last replacement, by provider. */
  readonly #replacements = new Map<string, { readonly count: number; readonly atS: number }>();
  #replacedInARow = 0;

  /** @param modelBytes the size of an island's initial download */
  constructor(modelBytes: number, startsPyTorch = false) {
    this.#connectTimeoutS = CONNECT_TIMEOUT_S + (startsPyTorch ? REVIEW_TIMEOUT_S : 0);
    this.#startTimeoutS = START_TIMEOUT_S + (8 * modelBytes) / MIN_DOWNLINK_BITS_PER_S;
  }

  /**
   * @param islands the islands that joined with the lease's invitation
   * @param nowS the time on a monotonic clock
   * @param unixS the same instant as Unix time
   * @returns the lease's health; undefined while a fault is within its timeout
   */
  observe(
    { id, provider }: Monitored,
    islands: readonly SeenIsland[],
    nowS: number,
    unixS: number,
  ): LeaseHealth | undefined {
    const track = this.#tracks.get(id) ?? { readyS: nowS, connectedS: nowS, troubledS: nowS, hasTrained: false };
    this.#tracks.set(id, track);
    const phase = PHASES.find((each) => islands.some((island) => phaseOf(island) === each)) ?? 'not-connected';
    if (phase === 'ready') {
      if (!track.hasTrained && islands.some(({ tokens }) => tokens > 0)) {
        track.hasTrained = true;
        this.#replacedInARow = 0;
      }
      if (nowS - track.troubledS >= RECOVERED_S) this.#replacements.delete(provider);
      track.readyS = track.connectedS = nowS;
      return { state: 'ready' };
    }
    track.troubledS = nowS;
    if (phase === 'disconnected' && islands.some(({ standing }) => standing.reason === 'suspended')) return SUSPENDED;
    const strikes = this.#replacements.get(provider)?.count ?? 0;
    const backoff = 2 ** Math.max(strikes, this.#replacedInARow - MAX_QUICK_REPLACEMENTS);
    if (phase === 'loading') {
      track.connectedS = nowS;
      const state: HealthState = nowS - track.readyS < backoff * this.#startTimeoutS ? 'loading' : 'slow-start';
      return { state };
    }
    const delayS = islands.some((island) => startsSoon(island, unixS)) ? START_DELAY_S : 0;
    // After an outage of the host, an island that holds its round reconnects with a backoff.
    const isReturning = islands.some(({ standing }) => standing.reason === 'coordinator-restarted');
    const timeoutS = phase === 'not-connected' || isReturning ? this.#connectTimeoutS : PAUSE_TIMEOUT_S + delayS;
    if (nowS - track.connectedS < Math.min(backoff * timeoutS, MAX_TIMEOUT_S)) return undefined;
    if (phase !== 'paused') return { state: phase };
    // An island that resumes after a long pause gets the full startup timeout again.
    track.readyS = nowS;
    const { reason, next } = islands.find((island) => phaseOf(island) === phase)!.standing;
    return { state: phase, detail: (next?.what ?? reason.replaceAll('-', ' ')).slice(0, MAX_DETAIL_CHARS) };
  }

  /** Resets the timeouts of a lease that cannot be observed now, or is not expected to train. */
  forget(lease: string): void {
    this.#tracks.delete(lease);
  }

  /** Records a replacement. Idempotent per lease. */
  noteReplaced({ id, provider }: Monitored, nowS: number): void {
    if (this.#replacedLeases.has(id)) return;
    this.#replacedLeases.add(id);
    this.#replacements.set(provider, { count: (this.#replacements.get(provider)?.count ?? 0) + 1, atS: nowS });
    this.#replacedInARow++;
  }

  /** Whether a lease of this provider was replaced in this run. Its bids then rank last. */
  wasReplaced(provider: string): boolean {
    return this.#replacements.has(provider);
  }

  /** Whether it is too early to replace a stalled lease with a bid from this provider. */
  isCoolingDown(provider: string, nowS: number): boolean {
    const last = this.#replacements.get(provider);
    return last !== undefined && nowS < last.atS + backoffS(last.count - 1, COOLDOWN_S, MAX_COOLDOWN_S);
  }
}
