import type { FineTuneOptimizer } from '../../exchange/outer/elastic.ts';
import type { OuterSettings } from '../../exchange/outer/settings.ts';
import type { UpCodec } from '../../exchange/outer/up-codecs.ts';
import type { Progress } from '../../exchange/protocol/messages.ts';
import type { Role } from '../../exchange/protocol/rl.ts';
import type { MaskingKey, Sum } from '../../exchange/protocol/secure-sum.ts';
import type { SlowLinkSettings } from '../../exchange/protocol/slow-link.ts';
import { type ExplainedStatus, explainedStatus, type Reason } from '../../exchange/protocol/status.ts';
import type { TotalsShape } from '../../ml/metrics/totals.ts';
import type {
  Conduct,
  DivergenceWatch,
  NormSample,
  OpenRunSettings,
  Rollback,
  Suspension,
  VerificationStage,
} from './faults/state.ts';
import type { IslandEnergy } from './feature-state/energy-state.ts';
import type { HandOverState } from './feature-state/hand-over-state.ts';
import type { RlState } from './feature-state/rl-state.ts';
import type { NextShard } from './membership/shards.ts';
import type { PersistentMap } from './persistent-map.ts';
import type { MeasuredSchedule, MeasuredSettings, RoundEnd } from './schedule/schedule-state.ts';
import type { Evaluation, LimitedLoss, TimedOutRequest } from './validation/evaluation-state.ts';
import type { SiteQuality } from './validation/site-quality.ts';
import type { SiteTotals } from './validation/site-totals.ts';
import type { MixtureSettings, SourceLosses } from './validation/source-losses.ts';
import type { DataOrder, MergedWork, RangeSupport, WorkSettings, WorkState } from './work/work-state.ts';

/** A run's settings and state, as plain JSON. Checkpoints store it, so field names and values must not change. */

export interface RunSettings {
  readonly outer: OuterSettings;
  /** Inner steps at which the run ends. */
  readonly steps: number;
  /** Maximum tokens or examples per inner step; absent in logs from earlier versions. */
  readonly tokensPerStep?: number | undefined;
  readonly expectedIslands: number;
  /** Islands to wait for before training starts; defaults to `expectedIslands`. */
  readonly awaitedIslands?: number | undefined;
  readonly stop: {
    readonly totalSteps?: number | undefined;
    readonly tokens?: number | undefined;
    readonly loss?: number | undefined;
    readonly patience?: number | undefined;
    readonly minutes?: number | undefined;
  };
  /** Full-model merges between two evaluations, and the number of parts per evaluation. */
  readonly evaluation: {
    readonly everyMerges: number;
    readonly parts: number;
    /** Run steps in an epoch. If set, no time limit postpones a validation beyond the end of one. */
    readonly epochSteps?: number;
    /** Whether each island validates on its own private data, which other islands cannot cross-check. */
    readonly own?: boolean;
    /** Whether the host of a federation has a reference validation set, on which its own result decides. */
    readonly hasReference?: true;
    /** Set if the final validation asks the sites for their metrics. */
    readonly metrics?: TotalsShape;
  };
  readonly checkpointEveryMerges: number;
  /** Set if rounds, validation and checkpoints follow measured times (`round-plan.ts`). */
  readonly measured?: MeasuredSettings | undefined;
  /** Stops the run if it diverges. Absent in simulations, and in logs from earlier versions. */
  readonly divergence?: {
    /** Minimum number of full-model merges between two candidates for the best model. */
    readonly saveEveryMerges: number;
    /** Whether differential privacy adds noise, which makes the loss wander. */
    readonly isNoisy: boolean;
    /** How often the run rolls back from one loss spike before it stops. 0: only to undo an island's fault. Absent: never. */
    readonly maxRollbacks?: number;
    /** Whether a loss is high long before it has lost half of the run's progress, and need not have stopped falling. */
    readonly isStrict?: boolean;
    /** The step at which the data begin to repeat. Before it, a low training loss shows degenerate data, not overfitting. */
    readonly firstEpochSteps?: number;
  };
  /** Set if faults are blamed on islands (`faults/index.ts`). Absent in simulations, and in logs from earlier versions. */
  readonly open?: OpenRunSettings | undefined;
  /** Saves every validated model as a candidate for the best, also without `divergence`. */
  readonly keepsBest?: boolean;
  /** Without `divergence`: skips a validation whose loss overflows, instead of waiting for another island. */
  readonly skipsOverflow?: boolean;
  readonly leaseMs: number;
  /** How long a run waits for missing islands. It then trains with those that it has, or fails if it has none. */
  readonly gatherMs: number;
  /** Whether a run without islands waits for them indefinitely, instead of failing. */
  readonly waitsForIslands?: boolean;
  /** How long a run that was stopped and resumed waits for the other islands after the first; absent: `gatherMs`. */
  readonly resumeGatherMs?: number;
  /**
   * Whether `resumeGatherMs` also applies to a new run: rented islands would be idle, and the volunteers of a public
   * run arrive over days. Stored logs fix the name.
   */
  readonly rentsIslands?: boolean;
  /** Seeds client sampling. */
  readonly seed?: number;
  /** Codecs that updates may use, the default first. Empty or absent if the run does not adapt to slow links. */
  readonly upCodecs?: readonly UpCodec[];
  /** Whether the energy plan may limit the number of training islands; absent in logs from earlier versions. */
  readonly limitsIslands?: true;
  /** Set if the run passes from island to island (`features/hand-over/`). */
  readonly handsOver?: true;
  /** Set if an island that joins midway gets another's optimizer state, in a run that does not hand over. */
  readonly startsWarm?: true;
  /** Set if islands are assigned ranges of one data order (`assign-work.ts`), instead of reading fixed shards. */
  readonly work?: WorkSettings | undefined;
  /** Absent in simulations, and in logs from earlier versions. */
  readonly dataOrder?: DataOrder;
  /** The inputs that a resume must not change (`run/lifecycle/run-inputs.ts`). Only in stored sessions. */
  readonly inputs?: Readonly<Record<string, unknown>>;
  readonly mixture?: MixtureSettings;
  /** The inner optimizer of a fine-tune whose learning rate follows its islands (`outer.elastic`). */
  readonly elasticFineTune?: FineTuneOptimizer | undefined;
  /** Updates count alike, and not by their tokens (`sharesOf`). */
  readonly takesPlainMean?: true | undefined;
  /** The run sets every island's optimizer and data, so an update with an unusual norm counts less. */
  readonly discountsOutliers?: true | undefined;
  /** Set for reinforcement learning. `expectedIslands` then counts only the learners. */
  readonly rl?: true;
}

export type Phase =
  'gathering' | 'measuring' | 'training' | 'paused' | 'concluding' | 'finished' | 'interrupted' | 'failed';

/** A relay's name is bound to its key, like an island's. */
export interface KnownRelay {
  readonly name: string;
  readonly key: string;
  /** ID of the invitation that the relay first joined with. */
  readonly invitation: string;
  /** The relay's uplink bandwidth, if slow, and the codec of its sums, if not the run's own. */
  readonly upBitsPerS?: number | undefined;
  readonly codec?: SlowLinkSettings['codec'];
}

export interface RunState {
  readonly phase: Phase;
  /** The time since which no island has been training; null while one is. */
  readonly aloneSinceMs: number | null;
  readonly islands: Roster;
  /** Islands that were training when the coordinator crashed. The restarted run waits briefly for them. */
  readonly returning: readonly string[];
  readonly fragments: readonly FragmentState[];
  /** `due` messages (inner steps finished) that came implausibly early; each takes effect at its `fromMs`. */
  readonly early: PersistentMap<EarlyDue>;
  /** When to next check the messages in `early`, which islands sent sooner than their speed allows. */
  readonly earlyFromMs: number;
  /** With `settings.measured`, from the first merge on. */
  readonly schedule?: MeasuredSchedule;
  readonly merges: number;
  /** The value of `merges` after the model was last replaced by the running average of all merges (tail averaging). */
  readonly settled?: number;
  /** How many of `merges` had no updates from islands: tail averaging, and the versions that a rollback skips. */
  readonly means?: number;
  readonly mergedTokens: number;
  /** Inner steps in merged updates, summed over islands and fragments; absent if an earlier version began the run. */
  readonly mergedSteps?: number;
  /** Each island's part of the merged work, summed over fragments. */
  readonly mergedByIsland?: PersistentMap<MergedWork> | undefined;
  readonly work?: WorkState | undefined;
  /** The order of the merged steps; `changed` if the run was resumed with another, so that they form no epochs. */
  readonly dataOrder?: DataOrder | 'changed';
  /** Copied from the settings when the run begins, so that a run of an earlier version keeps its energy plan. */
  readonly limitsIslands?: true;
  /** The number of secure sums that were, or may have been, revealed. Each spends privacy budget. */
  readonly sums?: number;
  /** The adaptive clipping norm, relative to its initial value. */
  readonly clipScale?: number;
  /** Too few islands have privacy budget left for another round of secure aggregation. */
  readonly isSpent?: true;
  /** Training time of earlier sessions of a resumed run. */
  readonly trainedMs: number;
  readonly trainingSinceMs: number | null;
  /** Training time up to the last merge. */
  readonly mergedAtMs: number;
  readonly evaluations: number;
  readonly evaluation: Evaluation | null;
  /** Smoothed time that an island takes to evaluate one part of the validation set; null before the first. */
  readonly evaluateMs: number | null;
  /** The time that the first answered part of the latest validation took. */
  readonly fastestPartMs?: number;
  /** Tokens in each part of the validation set, as of the last evaluation; empty before the first. */
  readonly partTokens: readonly number[];
  readonly firstLoss: number | null;
  readonly lastLoss: number | null;
  /** `lastLoss` with every outlier clamped, for stop rules; absent in states from earlier versions. */
  readonly lastRobustLoss?: number;
  /** Set if outlying island results were clamped when the last validation loss was computed. */
  readonly lastLimited?: LimitedLoss | null;
  /** The losses of a data mixture's sources. `lastLoss` is their mean. */
  readonly lastSourceLosses?: SourceLosses | undefined;
  readonly firstSourceLosses?: SourceLosses;
  /** A classifier's validation accuracy, initially and at the last evaluation. */
  readonly firstAccuracy: number | null;
  readonly lastAccuracy: number | null;
  readonly siteTotals?: SiteTotals;
  /** The run's merge count at the time of the last validation loss. */
  readonly lastLossMerges: number;
  /** In an open run: the first islands that have measured `lastLoss`, and whether two agree on each part. */
  readonly lastValidation?: { readonly evaluators: readonly string[]; readonly isCrossChecked: boolean } | undefined;
  /** For early stopping: the best loss, the base formats on which it was measured, and the number of validations since. */
  readonly lowest?: { readonly loss: number; readonly validations: number; readonly formats?: string } | undefined;
  readonly divergence?: DivergenceWatch;
  readonly rl?: RlState;
  readonly handOver?: HandOverState | undefined;
  /** Set while the model may hold unverified work. The run cannot finish then. */
  readonly verification?: VerificationStage | undefined;
  /** The latest returns to a restore point, oldest first. */
  readonly rollbacks?: readonly Rollback[];
  readonly checkpoints: number;
  readonly checkpoint: PendingCheckpoint | null;
  /** Value of {@link RunState.merges} when the latest checkpoint started. */
  readonly checkpointMerges: number;
  /** The latest complete checkpoint, and the islands that did not save their state for it. */
  readonly committed: { readonly id: string; readonly merges: number; readonly missing?: readonly string[] } | null;
  /** Banned keys, with the reason. */
  readonly banned: PersistentMap<string>;
  /** By island name. */
  readonly suspended?: PersistentMap<Suspension> | undefined;
  /** IDs of revoked invitations. */
  readonly revoked?: Readonly<Record<string, true>>;
  /** Admitted relays, newest last. */
  readonly relays?: readonly KnownRelay[];
  readonly stopRequested: boolean;
  /** The checkpoint that this run was resumed from, which its islands restore. */
  readonly restore: string | null;
}

/**
 * The islands of a run, as immutable data. A run may have 10,000 islands, so they are held in a {@link PersistentMap},
 * with counters that spare events a scan over all of them.
 */
export interface Roster {
  readonly all: PersistentMap<Island>;
  /** The names of the islands, indexed by status. */
  readonly training: PersistentMap<true>;
  readonly away: PersistentMap<true>;
  /** The number of training islands that are so late that merges no longer wait for them. */
  readonly overdue: number;
  /** For each fragment, counts of the islands' progress toward its next merge. */
  readonly tallies: readonly Tally[];
  /** The number of islands on each data shard, and on each invitation. */
  readonly byShard: PersistentMap<number>;
  readonly nextShard: NextShard;
  readonly byInvitation: PersistentMap<number>;
}

/** For one fragment: the islands ready to upload (`due`), and how many others the merge waits for (`lacking`). */
export interface Tally {
  readonly due: PersistentMap<true>;
  readonly lacking: number;
}

/**
 * One island: joining → training ⇄ away → gone. An away island is paused by its owner's policy: merges do not wait for
 * it, and it returns by itself, even after disconnecting. A gone island may rejoin under its name.
 */
export interface Island {
  readonly name: string;
  readonly status: 'joining' | 'training' | 'away' | 'gone';
  /** Set while the island has announced a pause: why, and when it is expected back. */
  readonly rest?: Absence;
  readonly shard: number;
  /** Set if the island trains on assigned batches of all data, and not on its shard. */
  readonly follows?: RangeSupport;
  /** The island's local progress belongs to ranges that it no longer has. It downloads the model when it reconnects. */
  readonly mustReload?: true;
  /** Set in reinforcement learning. A rollout island receives merges, but takes no part in them. */
  readonly role?: Role;
  /** The public key that owns the name. Empty if the run moved hosts without keys, until an island claims the name. */
  readonly key: string;
  readonly invitation: string | null;
  /** The number of protocol errors by this island, such as malformed frames or wrong signatures. */
  readonly offences: number;
  readonly conduct?: Conduct;
  readonly evaluates: boolean;
  /** Evaluation parts that the island missed or got wrong. Islands with fewer are asked first. */
  readonly lapses: number;
  /** The time that the island's latest validation part took; absent before the first. */
  readonly partMs?: number;
  readonly timedOut?: TimedOutRequest;
  /** By fragment: the island's latest merged round, initially 0. Prevents merging a round twice. */
  readonly merged: readonly number[];
  /** Smoothed time from requesting the island's update to receiving it; null before the first. */
  readonly answerMs: number | null;
  /** Consecutive update requests that the island missed. While positive, the upload timeout ignores this island. */
  readonly missed: number;
  /** The host revoked the island's invitation and removed the island, which cannot rejoin. */
  readonly sentAway?: boolean;
  /** The island did not finish its inner steps in time. Merges do not wait for it until it reports them finished. */
  readonly overdue?: boolean;
  /** By fragment: whether the island was training at the last merge. Only then does the next merge wait for it. */
  readonly expected: readonly boolean[];
  /** By fragment: the latest version sent to the island for training (`sent`), and for any purpose (`shown`). */
  readonly sent: readonly number[];
  readonly shown: readonly number[];
  /** By fragment: the island's timing and training speed. */
  readonly paces: readonly Pace[];
  /** By fragment: when the island will block waiting for the merge; null until it has finished its inner steps. */
  readonly due: readonly (number | null)[];
  /** With a measured schedule: when the island last finished its inner steps. */
  readonly roundEnd?: RoundEnd;
  readonly progress: Progress | null;
  /** Progress counters summed over the island's earlier connections. */
  readonly past: Progress | null;
  readonly joins: number;
  /** The number of training examples that the island claims, if the run weights islands by it. */
  readonly examples?: number | undefined;
  /** Unix time of the island's first join; absent if it joined under an earlier software version. */
  readonly sinceS?: number;
  /** The island's reported energy use; absent without an energy log. */
  readonly energy?: IslandEnergy;
  /** The merged model's validation results on the island's private data, self-reported. */
  readonly measured?: SiteQuality;
  /** The status that the island last reported. */
  readonly told?: ExplainedStatus;
  /** Unix time at which the island reported `told`. */
  readonly toldS?: number;
  /** Set if this connection follows one that ended during a pause by the owner's policy. */
  readonly wasPaused?: true;
  /** Why the island left the run. */
  readonly left?: Reason;
  /** With client sampling: the number of secure aggregation rounds that the island took part in. */
  readonly sums?: number;
  /** The rounds that the site's privacy ledger holds for this run under other keys. */
  readonly otherKeyRounds?: number;
  /** The coordinator restarted, which loses the latest progress reports, and the island has reported no work since. */
  readonly mayLackReports?: true | undefined;
  /** The island's public key for agreeing on masks in secure aggregation. */
  readonly masking?: MaskingKey;
  /** The island's uplink bandwidth if it is slow, and any fallback codec or upload interval for it. */
  readonly upBitsPerS?: number | undefined;
  readonly thin?: SlowLinkSettings | undefined;
  /** Butterfly: the island's link first looked slow at the last merge, or the island reported a bandwidth cap. */
  readonly seemsThin?: boolean;
  /** For a very slow uplink: the share of a round's steps after which the island uploads, so its update is in time. */
  readonly earlyShare?: number | undefined;
  /** Set while the island's downlink is much slower than the others'. `holds`: it was told to stop training. */
  readonly downlink?:
    | {
        readonly is: 'receiving' | 'slow';
        readonly sinceMerges: number;
        readonly sinceMs: number;
        readonly holds?: true;
      }
    | undefined;
  /** Consecutive merges to which the island contributed no steps. */
  readonly empty?: number;
  /** How often a slow download has made the island miss merges since its last merged update. */
  readonly fellBehind?: number;
  /** Butterfly: peers reach the island from the coordinator's local network only (`near`) or from anywhere (`open`). */
  readonly reach?: 'near' | 'open';
}

export interface Absence {
  readonly sinceMs: number;
  /** Until when the island is expected back: its announced time plus a grace period. */
  readonly untilMs: number;
  /** Whether the paused island is still connected, and so can still upload its unmerged work. */
  readonly connected: boolean;
  /** The coordinator ordered this pause as backpressure; it is not the owner's policy. */
  readonly isOrdered?: true;
  /** The island could train, but the run has handed its work to others. Standby ends with the connection. */
  readonly isStandby?: true;
}

export const STANDBY = explainedStatus(
  'holding',
  'standby',
  'It has the model, and computes nothing until the run needs it.',
);

export interface FragmentState {
  /** This fragment holds the shared inner momentum, not model parameters. It merges less often. */
  readonly isMomentum?: true;
  readonly version: number;
  /**
   * The run's step at this fragment's last merge (`runStep`) and next merge (`nextStep`). An asynchronous merge
   * advances the run by a fraction of a round; `progress` is `runStep` with that fraction.
   */
  readonly runStep: number;
  readonly progress: number;
  readonly nextStep: number;
  /** Recent L2 norms of updates, for outlier rejection. */
  readonly lengths: readonly NormSample[];
  /** The islands' median training speed in steps per millisecond; null while too few have been measured. */
  readonly pace: number | null;
  /** Tokens per second of the fastest training island; null before any has reported. */
  readonly fastest: number | null;
  /** With a measured schedule: the most steps that an island was asked for in this round. */
  readonly maxSteps?: number | undefined;
  /** Updates that missed their merge and will be used in a later one, by island. */
  readonly late?: PersistentMap<LateUpdate>;
  /** With client sampling: the islands selected for this round, and its deadline. */
  readonly round?: { readonly picked: PersistentMap<true>; readonly untilMs: number };
  readonly stage:
    | {
        readonly kind: 'open';
        /** Set while fewer islands than the quorum have finished their inner steps: the deadline for the others. */
        readonly untilMs?: number;
      }
    | {
        readonly kind: 'grace';
        readonly sinceMs: number;
        readonly untilMs: number;
        /** The earliest time at which an island that has finished its inner steps would block waiting for the merge. */
        readonly holdsMs: number;
      }
    | {
        readonly kind: 'pulling';
        readonly sinceMs: number;
        readonly untilMs: number;
        readonly asked: PersistentMap<true>;
        readonly arrived: PersistentMap<ArrivedUpdate>;
        /** The number of islands that were asked for an update and can still upload it, but have not. */
        readonly open: number;
        /** If newcomers were asked too: the number of other islands whose updates are missing. */
        readonly regulars?: number | undefined;
        /** The sum of all islands' uploaded fractions when the upload timeout was last extended. */
        readonly cameShares?: number;
        /** Set if this merge uses secure aggregation. */
        readonly sum?: Sum;
        /** Butterfly all-reduce: the islands that exchange their updates with peers instead of uploading them. */
        readonly direct?: readonly string[];
      }
    | {
        /** Butterfly all-reduce: islands are summing chunks of each other's updates. */
        readonly kind: 'reducing';
        readonly asked: PersistentMap<true>;
        readonly arrived: PersistentMap<ArrivedUpdate>;
        readonly isReduced: boolean;
      }
    | {
        /** Relays are summing the updates that they hold. The server sees the transfers, so it decides the timeout. */
        readonly kind: 'summing';
        readonly session: string;
        readonly isDone: boolean;
        readonly asked: PersistentMap<true>;
        readonly arrived: PersistentMap<ArrivedUpdate>;
      }
    | {
        /** Secure aggregation: a committee of islands is supplying the secret shares that remove the last masks. */
        readonly kind: 'unmasking';
        readonly untilMs: number;
        readonly sum: Sum;
        readonly asked: PersistentMap<true>;
        readonly arrived: PersistentMap<ArrivedUpdate>;
      };
}

/** An update that awaits its merge, with its bounded counts and its norm (`length`; absent in old logs). */
export interface ArrivedUpdate {
  readonly round: number;
  readonly steps: number;
  readonly tokens: number;
  readonly length?: number | undefined;
  /** A trial or a probation leaves the update out: it counts no steps, and has no weight. */
  readonly isExcluded?: true;
  /** Staleness: the number of merges since the model version on which this update was trained, if any. */
  readonly behind?: number;
  /** Butterfly all-reduce: the update stays on its island instead of being uploaded. */
  readonly isOffered?: true;
  /** The relay that holds the update, if any. */
  readonly relay?: string | undefined;
}

/** An update that takes longer than a merge waits (`late-updates.ts`). */
export interface LateUpdate {
  /** The time and fragment version at which the update was requested. */
  readonly sinceMs: number;
  readonly version: number;
  /** The update holds full parameters, which would undo later merges, so it is discarded on arrival. */
  readonly isWhole?: boolean;
  readonly arrived?: ArrivedUpdate & { readonly base: number };
}

/** An island's part in a merge. Its round counts as merged even if the weight is 0. */
export interface MergedUpdate extends Omit<ArrivedUpdate, 'behind' | 'isOffered' | 'isExcluded'> {
  readonly island: string;
  readonly weight: number;
}

/** An island's timing for one fragment. Fields are null if unknown, e.g. after a restart. */
export interface Pace {
  /** The earliest time at which the island can have begun training for its next update; limits claimed steps. */
  readonly workSinceMs: number | null;
  /** When the fragment was last sent to the island. */
  readonly receivedMs: number | null;
  /** Steps per millisecond, from `receivedMs` until the island finished its inner steps or uploaded. */
  readonly stepsPerMs: number | null;
}

export interface EarlyDue {
  readonly island: string;
  readonly fragment: number;
  readonly version: number;
  readonly fromMs: number;
  /** The time at which the island expects to stop training and block until the merge arrives. */
  readonly holdsMs: number;
}

/** A reconnecting island's local position in one fragment. */
export interface LocalFragmentState {
  /** The fragment version that the island trains from, and the latest version that the island has. */
  readonly version: number;
  readonly newest: number;
  readonly round: number;
}

export interface PendingCheckpoint {
  readonly id: string;
  readonly merges: number;
  readonly waiting: PersistentMap<true>;
  /** How many of the `waiting` islands can still confirm the checkpoint. */
  readonly open: number;
  readonly asked: number;
  /** How long the first half of the islands took to save their state; null until they have. */
  readonly halfMs: number | null;
  readonly thenStop: boolean;
  readonly sinceMs: number;
}

export const nextMergeStepOf = ({ fragments }: Pick<RunState, 'fragments'>): number =>
  Math.min(...fragments.map(({ nextStep }) => nextStep));

export const isOver = (phase: Phase): boolean => phase === 'finished' || phase === 'interrupted' || phase === 'failed';

/** Training time at `nowMs`, over all sessions of the run. */
export const trainedMsOf = ({ trainedMs, trainingSinceMs }: RunState, nowMs: number): number =>
  trainedMs + (trainingSinceMs === null ? 0 : nowMs - trainingSinceMs);

/** The step of the run: that of its least advanced fragment. */
export const runStepOf = (state: Pick<RunState, 'fragments'>): number =>
  Math.min(...state.fragments.flatMap((f) => (f.isMomentum ? [] : f.runStep)));

export type Pulling = FragmentState['stage'] & { readonly kind: 'pulling' };
