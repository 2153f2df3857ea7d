import { checkCoordinatorMemory } from '../../config/checks/memory-checks.ts';
import { checkResumedSettings } from '../../config/checks/outer-checks.ts';
import { WorkerAggregation } from '../../coordinator/aggregation/worker-aggregation.ts';
import { isRecovering, rolledBack } from '../../coordinator/core/divergence.ts';
import type { RunRecord } from '../../coordinator/core/events.ts';
import { initialState } from '../../coordinator/core/phases.ts';
import { type RunSettings, type RunState, runStepOf } from '../../coordinator/core/state.ts';
import { type Recovery, recover } from '../../coordinator/recovery.ts';
import { transition } from '../../coordinator/state-machine.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import type { RunStore } from '../../coordinator/store/run-store.ts';
import { exchangeFitsInMemory } from '../../island/core/memory-need.ts';
import { spareMemoryBytes } from '../../ml/engine/machine-memory.ts';
import { isEndless, stepText } from '../../protocol/run-file/endless.ts';
import { readStoredSummary } from '../../run-folder/summary-file.ts';
import { HelioError } from '../../util/errors.ts';
import { spillBytes } from '../../util/float-files.ts';
import { ifDamaged } from '../../util/json-file.ts';
import { readBestModel } from '../checkpoints/best-model.ts';
import { openCheckpoint, saveCheckpoint } from '../checkpoints/run-checkpoint.ts';
import { requireSameMixture } from '../data/mixture-plan.ts';
import { initialParameters } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { requireSameDataOrder } from '../prepare/work-defaults.ts';
import { storePhaseStarts } from './phase-starts.ts';
import { checkBudgetToExtend } from './spent-budget.ts';

export interface LoadRunStateOptions {
  readonly prepared: PreparedRun;
  readonly folder: string;
  readonly store: RunStore;
  readonly blobs: BlobStore;
  readonly settings: RunSettings;
  /** Whether the store must already contain the run. */
  readonly resume: boolean;
  /** Islands that may share this machine's memory. Default: all. */
  readonly localIslands?: number;
  readonly say: (sentence: string) => void;
}

export interface LoadedRunState {
  readonly state: RunState;
  /** Training time so far, for a resumed run. */
  readonly recoveredMs: number | undefined;
  /** Records replayed since the latest checkpoint. The previous process may not have logged them. */
  readonly records: readonly RunRecord[];
  readonly aggregation: WorkerAggregation;
}

export class AlreadyFinished extends HelioError {}

/**
 * Builds a run's state and tensors. A resumed run is restored from its latest checkpoint and the merges committed after
 * it, or from its best saved weights if it diverged.
 * @throws HelioError HELIO-1001 if the run file changed incompatibly or leaves nothing to train, HELIO-1005 if
 * the run is finished, HELIO-3001 if stored data is damaged
 */
export async function loadRunState({
  prepared,
  folder,
  store,
  blobs,
  settings,
  resume,
  localIslands = prepared.job.islands,
  say,
}: LoadRunStateOptions): Promise<LoadedRunState> {
  const history = await store.history();
  const recovery = recover(history);
  // A finished run that was killed before it wrote its summary, or whose summary is damaged, writes it on resume.
  const summary = ifDamaged(
    () => readStoredSummary(folder),
    ({ what }) => void say(`${what} It is written again when the run ends.`),
  );
  if (recovery !== undefined && isFinished(settings, recovery) && summary?.status === 'finished') {
    throw new AlreadyFinished(
      'HELIO-1005',
      `${folder} is finished: it is at ${stepText(runStepOf(recovery.state), settings.steps)}.`,
      `To train longer, raise ${stopKeysOf(settings)} in its run.yaml and resume again. To rewrite damaged model files, rename its summary.json and resume.`,
    );
  }
  if (recovery === undefined && resume) {
    throw new HelioError(
      'HELIO-3001',
      `The store of ${folder} has no history of this run.`,
      'Restore the store from a backup, or start the run again: `heliotrope train` with its run.yaml.',
    );
  }
  const last = history.sessions.at(-1);
  if (last !== undefined) checkResumedSettings(last.settings.outer, settings.outer);
  if (last !== undefined && recovery?.state.merges !== 0) {
    requireSameDataOrder(last.settings, settings);
    if (recovery !== undefined) requireSameMixture(last.settings, settings, recovery.state);
  }
  if (recovery?.state.phase === 'finished' && !isFinished(settings, recovery))
    checkBudgetToExtend(prepared.job, recovery.state, say);
  // Checked this late for a resumed run, because a finished run is served without loading its weights.
  checkCoordinatorMemory(prepared.job, prepared.dataFolder, prepared.trainedCount);
  // A checkpoint from before the first merge may predate the model description, and so have different tensors.
  const isInitial =
    prepared.model === null && history.checkpoint?.state.fragments.every(({ version }) => version === 0);
  const hasDiverged =
    recovery?.state.divergence?.diverged !== undefined &&
    settings.divergence !== undefined &&
    !isRecovering(settings, recovery.state);
  // Without work left, a rollback would report the best weights as the result of a run that finished.
  const isRolledBack = hasDiverged && hasWorkLeft(settings, recovery.state);
  if (hasDiverged && !isRolledBack && summary?.diverged !== undefined) {
    throw new HelioError(
      'HELIO-1001',
      `${folder} diverged at ${stepText(runStepOf(recovery.state), settings.steps)}, and has nothing left to train.`,
      `Raise ${stopKeysOf(settings)} and lower the learning rates in its run.yaml, or start a new run. Nothing was changed.`,
    );
  }
  // After the checks, because a refused resume must leave run.yaml as it is.
  if (resume) storePhaseStarts(folder, prepared.job);
  const best = isRolledBack ? await readBestModel(store, blobs, prepared, recovery.state) : undefined;
  const from =
    best !== undefined
      ? { parameters: best.parameters }
      : history.checkpoint === undefined || isInitial
        ? { parameters: initialParameters(prepared) }
        : await openCheckpoint(blobs, history.checkpoint.blobs, prepared.fragments);
  const local = { islands: localIslands, hasCoordinator: true };
  const fits = exchangeFitsInMemory(prepared.job, prepared.trainedCount, local, spareMemoryBytes());
  const disk = { folder, minBytes: spillBytes(process.env, fits) };
  const aggregation = await WorkerAggregation.begin(prepared.fragments, prepared.job.outer, from, undefined, disk);
  try {
    if (recovery === undefined) {
      await store.beginSession(settings);
      return { state: initialState(settings), recoveredMs: undefined, records: [], aggregation };
    }
    const { records, seq, trainedMs, complete } = recovery;
    const { merges, settledAfter } = best === undefined ? recovery : { merges: [], settledAfter: [] as number[] };
    const state = best === undefined ? recovery.state : rolledBack({ ...recovery.state, trainedMs }, best.validated);
    for (const [i, { fragment, blob, rates, what }] of merges.entries()) {
      if (settledAfter.includes(i)) await aggregation.settle();
      await aggregation.follow(fragment, await blobs.get(blob), rates, what?.isCopy);
    }
    if (settledAfter.includes(merges.length)) await aggregation.settle();
    await store.truncate(seq);
    await store.beginSession(settings);
    if (complete !== null) await store.commitCheckpoint(complete, prepared.job.checkpoints.keep);
    if (best !== undefined) {
      await store.saveSuspended({ state, blobs: await saveCheckpoint(blobs, aggregation) });
      const step = stepText(runStepOf(state), settings.steps);
      say(`The run had diverged. It continues at ${step} with the weights of step ${best.validated?.runStep ?? 0}.`);
    }
    await deleteUnreferencedBlobs(store, blobs);
    return { state, recoveredMs: trainedMs, records, aggregation };
  } catch (error) {
    await aggregation.close();
    throw error;
  }
}

const isFinished = (settings: RunSettings, { state, trainedMs }: Recovery): boolean =>
  state.phase === 'finished' &&
  transition(settings, state, { kind: 'recovered', trainedMs }, 0).state.phase === 'finished';

function stopKeysOf({ steps, stop }: RunSettings): string {
  const { tokens, loss, patience, minutes } = stop;
  const rules = { steps: isEndless(steps) ? undefined : steps, minutes, tokens, patience, loss };
  return Object.entries(rules)
    .flatMap(([name, value]) => (value === undefined ? [] : [`stop.${name}`]))
    .join(' or ');
}

const hasWorkLeft = (
  { steps, stop: { tokens = Infinity, minutes = Infinity } }: RunSettings,
  state: RunState,
): boolean => runStepOf(state) < steps && state.mergedTokens < tokens && state.mergedAtMs < minutes * 60_000;

/**
 * Deletes unreferenced blobs that a killed process left. Blobs are listed before references are read. That read is
 * fenced, so the list cannot contain blobs of a process that has since taken over the run.
 */
export async function deleteUnreferencedBlobs(
  store: Pick<RunStore, 'blobs'>,
  blobs: Pick<BlobStore, 'list' | 'delete'>,
): Promise<void> {
  const stored = await blobs.list();
  const referenced = new Set(await store.blobs());
  for (const blob of stored) if (!referenced.has(blob)) await blobs.delete(blob);
}
