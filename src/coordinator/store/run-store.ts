import type { OuterRates } from '../../exchange/outer/strategies.ts';
import type { Effect, Event } from '../core/events.ts';
import type { TrainingProgress } from '../core/faults/index.ts';
import type { ValidatedModel } from '../core/faults/state.ts';
import { islandOf } from '../core/membership/roster.ts';
import type { MergedUpdate, RunSettings, RunState } from '../core/state.ts';
import type { Bucket } from './downsample.ts';
import type { MergeLog } from './merge-log.ts';
import type { ListedReceipt, ReceiptBatch, SignedReceipt } from './receipts.ts';
import type { RecordQuery, SeriesPoint, SeriesQuery, StoredRecord } from './series.ts';

/** A run's event log, committed merges, and snapshots to replay from. Only committed data survives a restart. */
export interface RunStore {
  /** Buffers an event until the next {@link flush}. @returns its sequence number */
  append(atMs: number, event: Event): number;
  /** Commits all buffered events in one transaction. */
  flush(): Promise<void>;
  /** Records the settings with which a coordinator starts or resumes. */
  beginSession(settings: RunSettings): Promise<void>;
  /** Commits a merge together with its receipts and all buffered events. */
  commitMerge(merge: CommittedMerge, receipts?: ReceiptBatch): Promise<void>;
  /** Stores the coordinator's part of a checkpoint that islands are still saving. */
  saveCheckpoint(checkpoint: Snapshot & { readonly id: string }): Promise<void>;
  /**
   * Marks a checkpoint as complete. Deletes all but the latest `keep` checkpoints, and the events before them.
   *
   * @param missing islands that did not save their state
   * @returns the blobs that are no longer referenced
   */
  commitCheckpoint(id: string, keep: number, missing?: readonly string[]): Promise<readonly string[]>;
  /** Stores the one shutdown snapshot, so that the next coordinator has nothing to replay. */
  saveSuspended(suspended: Omit<Snapshot, 'seq'>): Promise<void>;
  /** Replaces or removes weights that outlive checkpoints. @returns the blobs that are no longer referenced */
  pin<Id extends keyof Pins>(id: Id, pinned: Pins[Id] | undefined): Promise<readonly string[]>;
  pinned<Id extends keyof Pins>(id: Id): Promise<Pins[Id] | undefined>;
  saveRestorePoint(id: string, point: RestorePoint): Promise<void>;
  restorePoint(id: string): Promise<RestorePoint | undefined>;
  restorePointIds(): Promise<readonly string[]>;
  /** @returns the blobs that are no longer referenced */
  dropRestorePoint(id: string): Promise<readonly string[]>;
  /**
   * In one transaction: makes `snapshot` the state that the run resumes from, returns the pins and all later restore
   * points to those of `id`, and deletes that point and the checkpoints after it.
   *
   * @returns the blobs that are no longer referenced
   */
  rollBack(id: string, snapshot: Omit<Snapshot, 'seq'>): Promise<readonly string[]>;
  /** The latest complete checkpoint, if any, and everything after it. */
  history(): Promise<History>;
  /** Imports another store's {@link history}. */
  load(history: History): Promise<void>;
  /** Deletes the logged events after `seq`. Recovery calls it for events that led to no committed merge. */
  truncate(seq: number): Promise<void>;
  /** Stores a merge's receipts for 400 days. With `purgeAtS`, the current Unix time, also deletes expired ones. */
  addReceipts(receipts: readonly SignedReceipt[], purgeAtS?: number): Promise<void>;
  /**
   * A page of receipts, for one island or all: the latest, without the `skip` newest. With `from`, instead those from
   * that number on, in the order in which they were stored.
   */
  receipts(island: string | null, skip?: number, from?: number): Promise<readonly ListedReceipt[]>;
  /** All receipts, the oldest first, a page at a time. */
  allReceipts(): AsyncIterable<readonly SignedReceipt[]>;
  /** Stores history records and metric buckets. With `pruneAtS`, also applies the retention limits. */
  keep(what: TelemetryBatch): Promise<void>;
  records(query: RecordQuery): Promise<readonly StoredRecord[]>;
  series(query: SeriesQuery): Promise<readonly SeriesPoint[]>;
  /** Buckets not yet rolled up into coarser ones. Ignores those after `nowS` (Unix time), from a wrong clock. */
  unfinishedSeries(nowS: number): Promise<readonly Bucket[]>;
  checkpoints(): Promise<readonly Pick<Checkpoint, 'id' | 'blobs'>[]>;
  blobs(): Promise<readonly string[]>;
  /** @throws HelioError within a few seconds if the store is unavailable */
  ping(): Promise<void>;
  /** Completes the calls that have begun. Later reads and writes reject with a `StoreClosedError`. */
  close(): Promise<void>;
}

/**
 * Blobs that outlive checkpoints: the best weights, those being validated, a hand-over's state, and stream positions.
 */
export interface Pins {
  readonly best: { readonly model: ValidatedModel & Resumable; readonly blobs: Snapshot['blobs'] };
  /** The earlier baseline that the state names as `fallback`. */
  readonly confirmed: Pins['best'];
  /** Only version 0.6.0 has saved it. The next baseline frees it. */
  readonly earlier: Pins['best'];
  readonly candidate: {
    readonly model: Pick<ValidatedModel, 'merges'> & Resumable;
    readonly blobs: Snapshot['blobs'];
  };
  /** The state that an island uploaded after `merges` merges. Its blobs are listed by the number of their part. */
  readonly optimizer: {
    readonly model: { readonly island: string; readonly key: string; readonly merges: number; readonly bytes: number };
    readonly blobs: Snapshot['blobs'];
  };
  /** Where shuffle windows of streamed text start (`run/data/stream-cursors.ts`). Rollbacks do not affect them. */
  readonly stream: {
    readonly model: {
      readonly key: string;
      readonly cursors: readonly (readonly [window: number, start: readonly number[]])[];
    };
    readonly blobs: Snapshot['blobs'];
  };
}

/** With its progress, saved weights can become a restore point after a loss spike. */
interface Resumable {
  readonly progress?: TrainingProgress | undefined;
}

/** A state to which the run returns after a proven cheat or a loss spike, with the pins that it had then. */
export interface RestorePoint {
  readonly progress: TrainingProgress;
  readonly blobs: Snapshot['blobs'];
  readonly best: Pins['best'] | undefined;
  readonly optimizer: Pins['optimizer'] | undefined;
}

export interface TelemetryBatch {
  readonly records: readonly StoredRecord[];
  readonly buckets: readonly Bucket[];
  /** The current Unix time, if expired rows should be deleted now. */
  readonly pruneAtS?: number;
}

/** @property seq sequence number of the last event before the snapshot; 0 if there is none */
export interface Snapshot {
  readonly seq: number;
  readonly state: RunState;
  /** Blob hashes of the snapshot's tensor files, by part (parameters, optimizer state, …). */
  readonly blobs: Readonly<Record<string, string>>;
}

/** A complete snapshot. */
export interface Checkpoint extends Snapshot {
  readonly id: string;
  /** False for a shutdown snapshot, which holds only the coordinator's state. */
  readonly islandsSaved: boolean;
  /** Islands that were asked to save, but did not answer. */
  readonly missing: readonly string[];
}

/** A committed merge. It is authoritative, even if a later version of Heliotrope would decide differently. */
export interface CommittedMerge {
  /** Sequence number of the event that triggered the merge. */
  readonly seq: number;
  readonly fragment: number;
  readonly version: number;
  /** Hash of the averaged pseudo-gradient, or `NO_BLOB` if the record has a `log`. */
  readonly blob: string;
  /** The contributors and the resulting steps; null in rows from schema 3. */
  readonly what: MergeRecord | null;
}

export interface MergeRecord {
  readonly contributions: readonly RecordedContribution[];
  /** The fragment's step after the merge (`progress` is the unrounded value), and the step of its next merge. */
  readonly runStep: number;
  readonly progress: number;
  readonly nextStep: number;
  /** The outer rates that replaced the run's, or null. Absent up to 0.7.0 (`migrations/merge-rates.ts`). */
  readonly rates?: OuterRates | null;
  /** Set if the blob holds the merged parameters instead of the pseudo-gradient. */
  readonly isCopy?: true;
  readonly log?: MergeLog;
}

export interface RecordedContribution extends MergedUpdate {
  /** The island's public key. */
  readonly key: string;
  /** The content hash of the island's update; empty if unknown. */
  readonly sha256: string;
}

export interface LoggedEvent {
  readonly seq: number;
  readonly atMs: number;
  readonly event: Event;
}

export interface History {
  readonly checkpoint: Checkpoint | undefined;
  readonly events: readonly LoggedEvent[];
  readonly merges: readonly CommittedMerge[];
  /** The settings of each session, with the event number after which they apply. */
  readonly sessions: readonly { readonly seq: number; readonly settings: RunSettings }[];
}

export type Merge = Effect & { readonly kind: 'merge' };

/** Builds the record to commit, from the state after the merge and the content hash of each island's update. */
export function recordOf(
  { fragment, contributions, rates }: Merge,
  state: RunState,
  sha256Of: (island: string) => string | undefined,
): MergeRecord {
  const { runStep, progress, nextStep } = state.fragments[fragment]!;
  return {
    contributions: contributions.map((contribution) => ({
      ...contribution,
      key: islandOf(state.islands, contribution.island)!.key,
      sha256: sha256Of(contribution.island) ?? '',
    })),
    runStep,
    progress,
    nextStep,
    rates: rates ?? null,
  };
}
