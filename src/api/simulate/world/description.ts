import type { RunRecord } from '../../../coordinator/core/events.ts';
import type { RunSettings } from '../../../coordinator/core/state.ts';
import type { EnergyInterval } from '../../../energy/accounting/index.ts';
import type { OuterSettings } from '../../../exchange/outer/settings.ts';
import type { EnergyTotals } from '../../../exchange/protocol/energy.ts';
import type { HomeRecord } from '../homes/home-records.ts';
import type { SimulatedSite } from '../homes/homes-file.ts';
import type { Path } from '../network/connection.ts';
import type { IdleTime } from './time-sheet.ts';

/** The input of a simulation. */
export interface WorldDescription {
  readonly run: SimulatedRun;
  readonly host: {
    readonly upBitsPerS: number;
    readonly downBitsPerS: number;
    /** Time to merge updates and store the result. Defaults to 0. */
    readonly mergeMs?: number | undefined;
  };
  readonly islands: readonly SimulatedIsland[];
  readonly relays?: readonly SimulatedRelay[] | undefined;
  /** Random seed for failures. */
  readonly seed?: number;
  /** Start time in Unix milliseconds, which determines the position of the sun. */
  readonly startMs?: number;
  /** Simulates a large population of homes in hourly steps, and a single home only while it is selected to train. */
  readonly byTheHour?: boolean;
}

export interface SimulatedRun {
  readonly outer: OuterSettings;
  readonly steps: number;
  /** Number of model parameters, split into equal fragments. */
  readonly parameters: number;
  readonly tokensPerStep: number;
  /** `serve --heartbeat-timeout`: the longest time that a merge waits for an update. */
  readonly leaseMs: number;
  /** Overrides for the stop conditions, the evaluation schedule, the sampling seed and the measured schedule. */
  readonly more?:
    | Partial<
        Pick<
          RunSettings,
          | 'stop'
          | 'evaluation'
          | 'seed'
          | 'measured'
          | 'work'
          | 'elasticFineTune'
          | 'takesPlainMean'
          | 'discountsOutliers'
          | 'mixture'
          | 'startsWarm'
        >
      >
    | undefined;
}

/** A relay; simulated relays never fail. */
export interface SimulatedRelay extends Path {
  readonly name: string;
  readonly upBitsPerS: number;
  readonly downBitsPerS: number;
}

export interface SimulatedIsland extends Path {
  readonly name: string;
  /** Duration of a step, or a list of measured durations that repeats. */
  readonly stepMs: number | readonly number[];
  /** The time that an island spends encoding, decoding and applying each merged fragment. Defaults to 0. */
  readonly exchange?: ExchangeCosts | undefined;
  readonly upBitsPerS: number;
  readonly downBitsPerS: number;
  /** Name of the relay that the island's link leads to. */
  readonly relay?: string | undefined;
  /** Islands with the same value share one link. */
  readonly sharedLink?: string | undefined;
  /** Whether peers can connect to the island (`outer.topology: butterfly`). Defaults to true. */
  readonly isReached?: boolean | undefined;
  /** Mean time between random crashes, and the downtime. A restarted island keeps only its identity key. */
  readonly failures?: { readonly everyMs: number; readonly backMs: number } | undefined;
  /** The home whose energy policy controls training. Without one, the island always trains. */
  readonly home?: SimulatedSite | undefined;
}

/** Compute times per fragment. */
export interface ExchangeCosts {
  /** Time for encoding an update and decoding the merge result. It overlaps with training. */
  readonly packMs: number;
  readonly openMs: number;
  /** Time for applying merged parameters. It blocks training. */
  readonly takeMs: number;
}

/** One evaluation of the global model on the validation data. */
export interface CurvePoint {
  readonly merges: number;
  readonly atMs: number;
  readonly runStep: number;
  readonly loss: number;
  /** Validation accuracy; only for classifiers. */
  readonly accuracy?: number | undefined;
  /** The loss of each source of a data mixture. */
  readonly sourceLosses?: Readonly<Record<string, number>>;
}

export type IslandOutcome = WorldOutcome['islands'][number];

/** The result of a simulation. */
export interface WorldOutcome {
  /** `stalled`: no merge for a month, for example because no home has enough sun. */
  readonly status: 'finished' | 'interrupted' | 'failed' | 'stalled';
  /** Why the run ended. */
  readonly reason: string;
  readonly endedMs: number;
  /** Number of simulated events: steps, messages and ticks. */
  readonly events: number;
  readonly merges: number;
  /** Tokens in merged updates. A fragment's merge adds its tokens divided by the number of fragments. */
  readonly mergedTokens: number;
  /** Equivalent tokens of synchronous training, if `plan/` has measurements for these settings. */
  readonly effectiveTokens?: {
    readonly least: number;
    readonly likely: number;
    readonly most: number;
    readonly extrapolated?: true;
  };
  /** Total traffic of the coordinator. */
  readonly hostBytes: { readonly received: number; readonly sent: number };
  /** Traffic and busy time of each relay's link. */
  readonly relays: readonly {
    readonly name: string;
    readonly upBytes: number;
    readonly downBytes: number;
    readonly busyMs: number;
  }[];
  /** Validation curve; only if a model is trained. */
  readonly curve?: readonly CurvePoint[];
  /** Whether the token counts in this result are text tokens or examples. */
  readonly unit?: 'tokens' | 'examples';
  readonly islands: readonly {
    readonly name: string;
    readonly steps: number;
    /** When the island first had the model; undefined if it never did. */
    readonly readyMs?: number | undefined;
    /** Start of the first step. */
    readonly beganMs: number;
    /** Total time spent in training steps. */
    readonly computedMs: number;
    /** Utilization between the start of the first step and the end of the last. */
    readonly computingShare: number;
    readonly failures: number;
    /** Breakdown of the island's idle time; absent for homes that are simulated only by the hour. */
    readonly idle?: IdleTime | undefined;
    readonly upBytes: number;
    readonly downBytes: number;
    /** This island's tokens in merged updates, averaged over the model's fragments. */
    readonly mergedTokens: number;
    /** Training energy; null for islands without a home. */
    readonly energy: EnergyTotals | null;
  }[];
}

/** Receives a simulation's records for later display. */
export interface SimulationObserver {
  /** @param bytes total traffic so far of the record's island */
  recorded(
    record: RunRecord,
    atMs: number,
    bytes: { readonly sentBytes: number; readonly receivedBytes: number } | undefined,
  ): void;
  /** Receives 15 minutes of a home's energy flows. */
  lived(home: string, record: HomeRecord): void;
  /** Receives an interval of training energy and its emissions. */
  used(home: string, record: EnergyInterval): void;
}
