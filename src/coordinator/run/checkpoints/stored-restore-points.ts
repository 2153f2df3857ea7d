import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import type { StatePieces } from '../../aggregation/state-pieces.ts';
import { deleteBlobs } from '../../aggregation/transient-blobs.ts';
import type { WorkerAggregation } from '../../aggregation/worker-aggregation.ts';
import {
  progressAtBest,
  progressAtStart,
  returnedFromSpike,
  returnedTo,
  type TrainingProgress,
  trainingProgressOf,
} from '../../core/faults/index.ts';
import type { RollbackRecord } from '../../core/faults/state.ts';
import { initialState } from '../../core/lifecycle/phases.ts';
import type { RunSettings, RunState } from '../../core/state.ts';
import { mergedStepsOf } from '../../core/work/trained-work.ts';
import type { RollbackControl } from '../../features/rollback/server.ts';
import type { BlobStore } from '../../store/blobs.ts';
import type { RunStore } from '../../store/run-store.ts';
import { savedBaseline } from './best-model.ts';
import { stateFrom } from './model-state.ts';
import type { RestorePoints } from './restore-points.ts';
import { openCheckpoint, saveCheckpoint, saveRestorePoint } from './run-checkpoint.ts';

export interface StoredRestorePointsOptions {
  readonly settings: RunSettings;
  readonly store: RunStore;
  readonly blobs: BlobStore;
  readonly aggregation: WorkerAggregation;
  /** Resolves when the record is in the run's logs. */
  readonly record: (record: RollbackRecord) => Promise<void>;
}

/** Reasons may quote an island, and are shown in the status. */
const MAX_REASON_CHARS = 500;
/** The restore point that exists during a rollback after a loss spike. */
const BEST_MODEL = 'loss spike';

/**
 * Keeps restore points in the run's stores. Blobs are named by content, so points and checkpoints of one version share
 * them. The calls take effect in their order, and before the next merge is committed.
 */
export class StoredRestorePoints implements RestorePoints {
  readonly #options: StoredRestorePointsOptions;
  /** The points that exist once the queued calls are done. */
  readonly #ids: Set<string>;
  #control: RollbackControl | undefined;
  /** Calls from before the coordinator has started. */
  readonly #early: ((control: RollbackControl) => void)[] = [];
  /** The latest saved tensors, so that further points at this version need not read and hash them. */
  #newest: { readonly id: string; readonly merges: number } | undefined;

  private constructor(options: StoredRestorePointsOptions, ids: readonly string[]) {
    this.#options = options;
    this.#ids = new Set(ids);
  }

  static async open(options: StoredRestorePointsOptions): Promise<StoredRestorePoints> {
    return new StoredRestorePoints(options, await options.store.restorePointIds());
  }

  /** Call it when the coordinator has started. */
  attach(control: RollbackControl): void {
    this.#control = control;
    for (const call of this.#early.splice(0)) call(control);
  }

  save(id: string): void {
    const isNew = !this.#ids.has(id);
    this.#ids.add(id);
    this.#call((control) => {
      if (isNew) control.beforeNextMerge((state) => this.#save(id, state));
      control.requireVerification();
    });
  }

  drop(id: string): void {
    if (!this.#ids.delete(id)) return;
    const { store } = this.#options;
    this.#call((control) => control.beforeNextMerge(async () => this.#delete(await store.dropRestorePoint(id))));
  }

  dropAll(): void {
    for (const id of this.#ids) this.drop(id);
  }

  rollBack(id: string, reason: string): void {
    if (!this.#ids.delete(id)) return;
    const clause = reason.slice(0, MAX_REASON_CHARS).replace(/\.$/, '');
    const { settings } = this.#options;
    this.#call((control) =>
      control.restart((state) => this.#restore(id, (point) => returnedTo(settings, state, point, clause))),
    );
  }

  /**
   * Returns the run to its best saved weights after a loss spike, with new optimizer state. An open run returns to
   * its initial weights if it has saved none that are better.
   *
   * @returns false if no such weights are saved
   */
  async recover(now: RunState, initial: () => ParameterArrays): Promise<boolean> {
    const { settings, store, aggregation } = this.#options;
    const best = await savedBaseline(store, now);
    const isInitial = settings.open !== undefined && best === undefined;
    if (isInitial) {
      const progress = progressAtStart(initialState(settings), now);
      await store.saveRestorePoint(BEST_MODEL, { progress, blobs: {}, best: undefined, optimizer: undefined });
    } else {
      if (best?.model.progress === undefined) return false;
      const { progress, ...model } = best.model;
      const point = { progress: progressAtBest(progress, model), blobs: best.blobs, best, optimizer: undefined };
      await store.saveRestorePoint(BEST_MODEL, point);
    }
    const tensors = isInitial ? () => stateFrom(initial(), aggregation.fragments) : undefined;
    this.#call((control) =>
      control.restart((state) =>
        this.#restore(BEST_MODEL, (saved) => returnedFromSpike(settings, state, saved), tensors),
      ),
    );
    return true;
  }

  #call(call: (control: RollbackControl) => void): void {
    if (this.#control === undefined) this.#early.push(call);
    else call(this.#control);
  }

  async #save(id: string, state: RunState): Promise<void> {
    const { store, blobs, aggregation } = this.#options;
    const twin = this.#newest?.merges === state.merges ? await store.restorePoint(this.#newest.id) : undefined;
    await store.saveRestorePoint(id, {
      progress: trainingProgressOf(state),
      blobs: twin?.blobs ?? (await saveRestorePoint(blobs, aggregation)),
      best: await store.pinned('best'),
      optimizer: await store.pinned('optimizer'),
    });
    this.#newest = { id, merges: state.merges };
  }

  /**
   * Until the last transaction commits, the store holds the run as it was, with the restore point.
   * @param tensors replaces those of the restore point
   */
  async #restore(
    id: string,
    stateAt: (point: TrainingProgress) => RunState,
    tensors?: () => StatePieces,
  ): Promise<RunState> {
    const { store, blobs, aggregation, record } = this.#options;
    const point = (await store.restorePoint(id))!;
    const state = stateAt(point.progress);
    const versions = state.fragments.map(({ version }) => version);
    await aggregation.restore(
      tensors?.() ?? (await openCheckpoint(blobs, point.blobs, aggregation.fragments)),
      versions,
    );
    const snapshot = { state, blobs: await saveCheckpoint(blobs, aggregation) };
    const { keptMerges: _kept, merges: _merges, ...rollback } = state.rollbacks!.at(-1)!;
    await record({ kind: 'rollback', ...rollback, mergedSteps: mergedStepsOf(state) });
    await this.#delete(await store.rollBack(id, snapshot));
    return state;
  }

  async #delete(unreferenced: readonly string[]): Promise<void> {
    await deleteBlobs(this.#options.blobs, unreferenced);
  }
}
