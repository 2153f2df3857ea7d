import type { Ranges } from '../../../exchange/protocol/ranges.ts';
import type { PersistentMap } from '../persistent-map.ts';

/**
 * The state of a run whose coordinator assigns the work, as plain JSON. Every batch before `next` is in exactly one
 * place: merged, skipped, in `free`, or assigned to one island. The state grows with the number of islands, and never
 * with the data.
 */
export interface WorkState {
  /** The first batch that was never assigned. */
  readonly next: number;
  /** Batches that were assigned but not merged, in ascending order. They are assigned again first. */
  readonly free: Ranges;
  /** By island: the batches of the round in progress. Checkpoints store this key. */
  readonly leases: PersistentMap<AssignedWork>;
  /** By island: the work of an earlier round, whose update is still being uploaded (`late-updates.ts`). */
  readonly late: PersistentMap<AssignedWork>;
  /** Training islands without work. It may also name islands that have stopped since. */
  readonly waiting: PersistentMap<true>;
  /** Assigned batches whose update was merged. */
  readonly doneSteps: number;
  /** Those of them for which an island has trained on other data, and the first such batch. */
  readonly substituted?: { readonly steps: number; readonly first: number } | undefined;
  /** Batches that a rollback after a loss spike has undone. As many batches follow the planned ones in their place. */
  readonly skippedSteps?: number | undefined;
  /** Training time between the last two merges. */
  readonly roundMs?: number;
  /** The share of their overlapped progress that islands keep after the last merge, if the run's settings do not say. */
  readonly overlapScale?: number | undefined;
  /**
   * Set while islands wait because all remaining work is assigned: since when, and how often the holders of that work
   * have timed out.
   */
  readonly idle?: { readonly sinceMs: number; readonly timeouts: number } | undefined;
}

export interface AssignedWork {
  /** The round's batches, then those that the island may prefetch, or train on during the merge. */
  readonly ranges: Ranges;
  readonly steps: number;
  readonly maxOverlapSteps: number;
  /** Steps of the learning rate schedule per step of this island. */
  readonly scheduleStride: number;
  /** Multiplies the inner learning rate. Absent if 1. */
  readonly rateFactor?: number;
  readonly follows: RangeSupport | undefined;
}

/**
 * How an island follows its assigned ranges. `ranges`: fully. `offset`: it reads on from one position, which it learns
 * only with a version of the model. An island that does neither trains on its own shard or files.
 */
export type RangeSupport = 'ranges' | 'offset';

export interface WorkSettings {
  /** The batches after which the run ends. Absent: each island takes the run's `steps`, however many there are. */
  readonly totalSteps?: number;
}

export interface MergedWork {
  readonly steps: number;
  readonly tokens: number;
}

/** The run-file settings that decide which records a step reads, and how many steps the run has. */
export interface DataOrder {
  readonly islands: number;
  readonly batchSize: number;
  readonly sequenceLength: number;
  readonly seed: number;
  readonly 'outer.dataAssignment': 'ranges' | 'shards';
}

export const changedKeyOf = (before?: DataOrder, now?: DataOrder): keyof DataOrder | undefined =>
  before && now && (Object.keys(before) as (keyof DataOrder)[]).find((key) => before[key] !== now[key]);
