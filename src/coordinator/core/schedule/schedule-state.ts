import type { PersistentMap } from '../persistent-map.ts';

/** The settings and state of a measured schedule (`outer.schedule: measured`), as plain JSON. */

export interface MeasuredSettings {
  /** Training time before which the run keeps its step-count schedule. */
  readonly warmUpMs: number;
  /** Parameters that islands train, which determine what a merge and a checkpoint write to disk. */
  readonly trainedParameters: number;
  /** The merges that `outer.maxTrafficGB` pays for. */
  readonly maxRounds?: number | undefined;
  /** Maximum share of the time for validation, and for checkpoints. Undefined: the interval in merges is exact. */
  readonly validationShare?: number | undefined;
  readonly checkpointShare?: number | undefined;
}

/** All times are on the run's training clock, which continues across restarts. */
export interface MeasuredSchedule {
  readonly islands: PersistentMap<IslandTiming>;
  /** Time from the end of a round's steps until an island has the merged model. */
  readonly exchangeMs: number;
  /** Time per round in which a device cannot train, even with overlap. */
  readonly blockedMs: number;
  /** The current round. Absent while the run keeps its step-count schedule. */
  readonly plan?: RoundPlan | undefined;
  readonly validation: Occurrence;
  readonly checkpoint: Occurrence;
  /** The decision that was last written to the run's history. */
  readonly recorded?: ScheduleRecord;
}

/** When a recurring task last began, and how long it kept the most affected island from training. */
export interface Occurrence {
  readonly atMs: number;
  readonly runStep: number;
  readonly costMs: number;
}

export interface IslandTiming {
  /** The island's waiting time between the last two merges. */
  readonly waitedMs?: number;
  /** The island's counters at the last merge. */
  readonly counters: Counters;
  /** Smoothed time of a step, including the delays that the island's owner imposes. Null before the first. */
  readonly stepMs: number | null;
  /** The end of its previous round; absent if that round was interrupted. */
  readonly ended?: RoundEnd | undefined;
  /** Steps by which the island's position in its data is ahead of the run's step; negative if it is behind. */
  readonly dataLead: number;
}

export interface Counters {
  readonly tokens: number;
  readonly computeS: number;
  readonly waitS: number;
  readonly exchangeS: number;
  readonly evaluateS: number;
}

export interface RoundEnd {
  readonly atMs: number;
  /** How long the island could train on before it had to wait for the merge. */
  readonly slackMs: number;
}

export interface RoundPlan {
  /** The run's steps at which the round begins and ends. */
  readonly runStep: number;
  readonly nextStep: number;
  /** The mean of the islands' steps. Absent in states from earlier versions, where it is the difference of those two. */
  readonly innerSteps?: number;
  readonly roundMs: number;
  /** Inner steps by island, and the most that any island takes. */
  readonly steps: PersistentMap<number>;
  readonly maxSteps: number;
  /** By island: the rounding error that the next round makes up for (`step-shares.ts`). */
  readonly owed?: PersistentMap<number>;
  /** The islands over which the mean is taken, including those that are too slow to be given steps. */
  readonly islands: number;
  /** Steps that were merged before this round and count toward it. */
  readonly creditedSteps: number;
  /** The step time of the slowest island with steps. */
  readonly maxStepMs: number;
  /** How long islands may train on during this round's merge; 0 if they wait. */
  readonly overlapMs: number;
  /** Set with `outer.targetRounds`: an island with few steps may overlap all of them. */
  readonly isOverlapRoundedUp?: true;
  /** The run's rounds, if all were as long as this one. */
  readonly rounds: number;
}

/** A changed schedule, with the measurements behind it. */
export interface ScheduleRecord {
  readonly kind: 'schedule';
  readonly runStep: number;
  /** Mean, minimum and maximum inner steps of an island in one round. */
  readonly innerSteps: number;
  readonly minSteps: number;
  readonly maxSteps: number;
  readonly roundS: number;
  readonly exchangeS: number;
  readonly isOverlapped: boolean;
  /** Set if islands follow ranges of one data order, so that their speeds do not weight the data. A stored key. */
  readonly leasesData?: boolean;
  /** Set if this island would reach the same loss at least as soon alone. */
  readonly soonerAlone?: string;
}
