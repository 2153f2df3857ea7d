import type { RunSettings } from '../../coordinator/core/state.ts';
import type { OuterSettings } from '../../outer/settings.ts';
import type { EnergyTotals } from '../../protocol/energy.ts';
import type { SimulatedSite } from '../homes-file.ts';
import type { IdleTime } from './time-sheet.ts';

/** A world as it is described: what there is, and nothing of what happens in it. */
export interface WorldDescription {
  readonly run: SimulatedRun;
  readonly host: {
    readonly upBitsPerS: number;
    readonly downBitsPerS: number;
    /** Until updates are merged, and the result is safe; left out, no time. */
    readonly mergeMs?: number | undefined;
  };
  readonly islands: readonly SimulatedIsland[];
  readonly relays?: readonly SimulatedRelay[] | undefined;
  /** Of failures. */
  readonly seed?: number;
  /** When it begins, in milliseconds since 1970: what homes' sun goes by. */
  readonly startMs?: number;
  /** Very many homes, of which some train at a time: all are looked at once an hour, and only those that are asked are simulated one by one. */
  readonly byTheHour?: boolean;
}

export interface SimulatedRun {
  readonly outer: OuterSettings;
  readonly steps: number;
  /** Of the model; fragments are equal. */
  readonly parameters: number;
  readonly tokensPerStep: number;
  /** `serve --lease`: the longest that a merge waits for an update. */
  readonly leaseMs: number;
  /** Of a run that learns: when it ends, when it is measured, and who is picked. */
  readonly more?: Partial<Pick<RunSettings, 'stop' | 'evaluation' | 'seed'>> | undefined;
}

/** The way to the other end of a connection. */
export interface Path {
  readonly roundTripMs: number;
  /** Share of packets; left out, none. */
  readonly packetLoss?: number;
}

/** It is always there. */
export interface SimulatedRelay extends Path {
  readonly name: string;
  readonly upBitsPerS: number;
  readonly downBitsPerS: number;
}

export interface SimulatedIsland extends Path {
  readonly name: string;
  /** Of one step, or of each as it was measured, again from the first when there are more. */
  readonly stepMs: number | readonly number[];
  /** What a merge of a fragment costs it besides its link; left out, nothing. */
  readonly exchange?: ExchangeCosts | undefined;
  readonly upBitsPerS: number;
  readonly downBitsPerS: number;
  /** The relay that it is behind: its own link leads there. */
  readonly relay?: string | undefined;
  /** Islands that name the same one have this link together. */
  readonly sharedLink?: string | undefined;
  /** Whether other islands reach it, where they exchange among each other (`outer.topology: butterfly`); left out, they do. */
  readonly isReached?: boolean | undefined;
  /** Its machine or its line fails by chance, so long apart on average, and is back after a while with nothing but its key. */
  readonly failures?: { readonly everyMs: number; readonly backMs: number } | undefined;
  /** It trains when this home lets it; left out, always. */
  readonly home?: SimulatedSite | undefined;
}

/** Of a fragment. */
export interface ExchangeCosts {
  /** Before it is sent, and after it has come, beside training. */
  readonly packMs: number;
  readonly openMs: number;
  /** Between two steps. */
  readonly takeMs: number;
}

/** The merged model on what is held out. */
export interface CurvePoint {
  readonly merges: number;
  readonly atMs: number;
  readonly runStep: number;
  readonly loss: number;
  /** Of a classifier. */
  readonly accuracy?: number | undefined;
}

/** What became of an island. */
export type IslandOutcome = WorldOutcome['islands'][number];

/** What became of it. */
export interface WorldOutcome {
  /** stalled: nothing was merged for a month, as where no home ever has enough sun. */
  readonly status: 'finished' | 'interrupted' | 'failed' | 'stalled';
  /** Why it ended. */
  readonly reason: string;
  readonly endedMs: number;
  /** What happened in it: steps, messages, looks at a clock. */
  readonly events: number;
  readonly merges: number;
  /** Of whole models: a fragment counts for its part. */
  readonly mergedTokens: number;
  /** What they are worth in one synchronous cluster, where somebody has measured that (`plan/`). */
  readonly effectiveTokens?: {
    readonly least: number;
    readonly likely: number;
    readonly most: number;
    readonly extrapolated?: true;
  };
  /** All that the coordinator was sent, and has sent. */
  readonly hostBytes: { readonly received: number; readonly sent: number };
  /** What crossed the link of each relay, and for how long something was on its way there. */
  readonly relays: readonly {
    readonly name: string;
    readonly upBytes: number;
    readonly downBytes: number;
    readonly busyMs: number;
  }[];
  /** Of a run that learns. */
  readonly curve?: readonly CurvePoint[];
  /** What its tokens are, where they are examples. */
  readonly unit?: 'tokens' | 'examples';
  readonly islands: readonly {
    readonly name: string;
    readonly steps: number;
    /** When it had the model; undefined where it never did. */
    readonly readyMs?: number | undefined;
    /** When it began its first step. */
    readonly beganMs: number;
    /** In steps. */
    readonly computedMs: number;
    /** From the beginning of its first step to the end of its last. */
    readonly computingShare: number;
    readonly failures: number;
    /** Of the time in which it did not train; left out where it was not simulated all the time. */
    readonly idle?: IdleTime | undefined;
    readonly upBytes: number;
    readonly downBytes: number;
    /** Of whole models, merged. */
    readonly mergedTokens: number;
    /** What its home says that training took; null where it has none. */
    readonly energy: EnergyTotals | null;
  }[];
}
