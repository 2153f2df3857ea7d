import { requireSameMixture } from '../../../data/preparation/mixture-plan.ts';
import type { CircumstanceId } from '../../../exchange/combinations/features.ts';
import { noticeOf, refusalError, refusalIn, whyOff } from '../../../exchange/combinations/lookup.ts';
import { statisticsOffset } from '../../../exchange/outer/fragments/statistics.ts';
import { DEFAULT_SLICE_ELEMENTS, isBuiltInOptimizer } from '../../../exchange/outer/slices.ts';
import { isEndless, stepText } from '../../../exchange/protocol/run-file/endless.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { exchangeFitsInMemory } from '../../../island/core/memory-need.ts';
import { spareMemoryBytes } from '../../../ml/engine/machine-memory.ts';
import { HelioError } from '../../../util/errors.ts';
import { spillBytes } from '../../../util/float-files.ts';
import { ifDamaged } from '../../../util/json-file.ts';
import type { MergeWorkers } from '../../aggregation/merge-worker.ts';
import { deleteBlobs } from '../../aggregation/transient-blobs.ts';
import { WorkerAggregation } from '../../aggregation/worker-aggregation.ts';
import { checkCoordinatorMemory } from '../../config/checks/memory-checks.ts';
import { checkResumedSettings } from '../../config/checks/outer-checks.ts';
import { divergenceRemedy } from '../../config/checks/stability-checks.ts';
import type { RunRecord } from '../../core/events.ts';
import { isRecovering, rolledBack } from '../../core/faults/index.ts';
import { initialState } from '../../core/lifecycle/phases.ts';
import { isEpsilonSpent } from '../../core/lifecycle/stop-rules.ts';
import { type RunSettings, type RunState, runStepOf } from '../../core/state.ts';
import { type Recovery, recover } from '../../recovery.ts';
import { readStoredSummary } from '../../run-folder/summary-file.ts';
import { transition } from '../../state-machine.ts';
import type { BlobStore } from '../../store/blobs.ts';
import type { RunStore } from '../../store/run-store.ts';
import { findBestModel } from '../checkpoints/best-model.ts';
import { stateFrom } from '../checkpoints/model-state.ts';
import { openCheckpoint, saveCheckpoint } from '../checkpoints/run-checkpoint.ts';
import { initialParameters } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { requireSameDataOrder } from '../prepare/work-defaults.ts';
import { storePhaseStarts } from './phase-starts.ts';
import { inputsOf, requireSameInputs } from './run-inputs.ts';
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
  /** Merge workers outside this process. Default: threads. */
  readonly workers?: MergeWorkers | undefined;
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
  workers,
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
  const inputs = await inputsOf(prepared);
  if (last !== undefined) checkResumedSettings(last.settings.outer, settings.outer);
  if (last !== undefined && recovery?.state.merges !== 0) {
    requireSameInputs(last.settings.inputs, inputs);
    requireSameDataOrder(last.settings, settings, say);
    if (recovery !== undefined) requireSameMixture(last.settings, settings, recovery.state);
  }
  if (recovery?.state.phase === 'finished' && !isFinished(settings, recovery))
    checkBudgetToExtend(prepared.job, recovery.state, say);
  const refusal = workers && refusalIn('merge-workers', prepared.job);
  if (refusal !== undefined) throw refusalError('HELIO-1001', refusal);
  // Checked this late for a resumed run, because a finished run is served without loading its weights.
  if (workers === undefined) checkCoordinatorMemory(prepared.job, prepared.dataFolder, prepared.trainedCount);
  const hasDiverged =
    recovery?.state.divergence?.diverged !== undefined &&
    settings.divergence !== undefined &&
    !isRecovering(settings, recovery.state);
  // Without work left, a rollback would report the best weights as the result of a run that finished.
  const isSpent = hasDiverged && isEpsilonSpent(settings.outer, recovery.state);
  const isRolledBack = hasDiverged && !isSpent && hasWorkLeft(settings, recovery.state);
  if (hasDiverged && !isRolledBack && summary?.diverged !== undefined) {
    throw new HelioError(
      'HELIO-1001',
      `${folder} diverged at ${stepText(runStepOf(recovery.state), settings.steps)}, and has nothing left to train.`,
      isSpent
        ? `Its privacy budget is spent. ${divergenceRemedy(prepared.job)}. Nothing was changed.`
        : `Raise ${stopKeysOf(settings)} and lower the learning rates in its run.yaml, or start a new run. Nothing was changed.`,
    );
  }
  // After the checks, because a refused resume must leave run.yaml as it is.
  if (resume) storePhaseStarts(folder, prepared.job);
  const best = isRolledBack ? await findBestModel(store, recovery.state) : undefined;
  const complete = recovery?.complete ?? null;
  if (complete !== null) await store.commitCheckpoint(complete, prepared.job.checkpoints.keep);
  // That commit may have dropped the earlier checkpoint and its merges, from which no lost worker could then be rebuilt.
  const kept = complete === null ? history : await store.history();
  // A checkpoint from before the first merge may predate the model description, and so have different tensors.
  const isInitial = prepared.model === null && kept.checkpoint?.state.fragments.every(({ version }) => version === 0);
  const saved = best !== undefined ? best.blobs : isInitial ? undefined : kept.checkpoint?.blobs;
  const { fragments, job } = prepared;
  const from =
    saved === undefined
      ? stateFrom(initialParameters(prepared), fragments)
      : await openCheckpoint(blobs, saved, fragments);
  // A user's own loop mostly runs elsewhere, and its needs are unknown. If it runs here, its model is in memory by now.
  const local = { islands: prepared.model === null ? 0 : localIslands, hasCoordinator: true };
  const fits = exchangeFitsInMemory(prepared.job, prepared.trainedCount, local, spareMemoryBytes());
  const disk = { folder, minBytes: spillBytes(process.env, fits) };
  for (const notice of slicingNotices(prepared)) say(notice);
  const hosting = { blobs, workers, logsUploads: !isFederation(job) };
  const aggregation = await WorkerAggregation.begin(fragments, job.outer, from, undefined, disk, hosting);
  try {
    if (recovery === undefined) {
      await store.beginSession({ ...settings, inputs });
      return { state: initialState(settings), recoveredMs: undefined, records: [], aggregation };
    }
    const { records, seq, trainedMs } = recovery;
    const state = best === undefined ? recovery.state : rolledBack({ ...recovery.state, trainedMs }, best.validated);
    if (best === undefined) await replay(aggregation, kept === history ? recovery : recover(kept)!);
    await store.truncate(seq);
    await store.beginSession({ ...settings, inputs });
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

/** Says why a model that is large enough for slices has none. */
export function slicingNotices({ job, fragments }: Pick<PreparedRun, 'job' | 'fragments'>): readonly string[] {
  const { sliceElements = DEFAULT_SLICE_ELEMENTS } = job.outer;
  const isLarge = sliceElements > 0 && fragments.some(({ elements }) => elements > sliceElements);
  const circumstances: CircumstanceId[] = ['slices'];
  if (fragments.some((each) => statisticsOffset(each) < each.elements)) circumstances.push('running-statistics');
  if (!isBuiltInOptimizer(job.outer.optimizer)) circumstances.push('plug-in-optimizer');
  const conflict = isLarge ? whyOff('slices', job, circumstances) : undefined;
  const effect = 'Slicing spreads the merge of a large model over threads, so merges only take longer without it.';
  return conflict === undefined ? [] : [`${noticeOf(conflict)} ${effect}`];
}

async function replay(aggregation: WorkerAggregation, { merges, settledAfter }: Recovery): Promise<void> {
  for (const [i, { fragment, blob, rates, what }] of merges.entries()) {
    if (settledAfter.includes(i)) await aggregation.settle();
    await aggregation.replay(fragment, { ...what, blob }, rates);
  }
  if (settledAfter.includes(merges.length)) await aggregation.settle();
}

/**
 * One site's update reveals more of its private data than the mean does, so a federation logs only the mean. A training
 * loop of the user's counts as a site if it is weighted like one, or if the strategy is a federated one.
 */
const isFederation = ({ data, model, outer }: Job): boolean =>
  data.private &&
  (model.architecture !== 'external' || outer.weightByExamples === true || /^(fed|scaffold)/.test(outer.strategy));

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
  const unreferenced = stored.filter((blob) => !referenced.has(blob));
  await deleteBlobs(blobs, unreferenced);
}
