import { departureCode } from '../../../exchange/protocol/released-sentences.ts';
import { allIslands } from '../membership/roster.ts';
import { has } from '../persistent-map.ts';
import { countTraining } from '../schedule/schedule.ts';
import { type RunSettings, type RunState, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import { MAX_LOSS } from '../validation/evaluation-answers.ts';
import { withoutAssignedWork } from '../work/work-ledger.ts';
import type { WorkState } from '../work/work-state.ts';
import {
  areIndependent,
  asksArrivals,
  blamesIslands,
  changeConduct,
  changeWatch,
  conductOf,
  hidesUpdates,
  isProven,
  mergedSince,
  namesOf,
  type Run,
  watchOf,
} from './conduct.ts';
import { assignBlame, MAX_LISTED, sharedFault } from './isolation.ts';
import { returnedTo, type TrainingProgress, trainingProgressOf } from './rollback.ts';
import { scoreOf } from './scores.ts';
import type { Blame, Divergence, DivergenceWatch, Rollback, ValidatedModel } from './state.ts';
import { suspend } from './suspension.ts';

/**
 * Undoes a lasting spike: the run returns to its baseline, and skips the batches since then, which may have caused the
 * spike (as in PaLM, arXiv 2204.02311, section 5.1). The batches of a suspended island are trained again.
 */

/** Group testing needs fewer rollbacks to one baseline, even with the most islands that a run can have. */
const MAX_TRIALS = 20;

export const rollbacksToBaseline = ({ state: { rollbacks = [], divergence } }: Run): number =>
  rollbacks.filter(({ keptMerges }) => keptMerges === (divergence?.best?.merges ?? 0)).length;

/** The rollbacks after spikes that the run has not yet trained past with a new baseline. */
export const failedRecoveries = ({ rollbacks = [], divergence }: RunState): readonly Rollback[] =>
  rollbacks.filter(
    ({ skippedSteps, fromStep }) => skippedSteps !== undefined && fromStep >= (divergence?.best?.runStep ?? 0),
  );

function returnToFallback(tx: Transition): void {
  const { fallback } = watchOf(tx);
  if (fallback !== undefined) changeWatch(tx, { best: fallback, fallback: undefined, excess: undefined });
}

/** Whether the fallback is the initial model, and is still the best one for all islands that have measured the baseline. */
function prefersInitial(tx: Transition): boolean {
  const { best, fallback } = watchOf(tx);
  if (best === undefined || fallback?.merges !== 0) return false;
  const scores = allIslands(tx.state.islands).flatMap((island) => scoreOf(tx.state, island) ?? []);
  const voters = scores.filter(({ before }) => before.merges === best.merges);
  return voters.length > 0 && voters.every(({ lowest }) => lowest.merges === 0);
}

/**
 * Gives the verdict that the run has diverged.
 * @param since merge counts: of the reporters' lowest loss, and of the last model in which they found no clear rise
 * @param reporters the islands that have measured the spike
 */
export function declareSpike(
  tx: Transition,
  diverged: Divergence,
  since: { readonly lowest: number; readonly passed: number },
  reporters: readonly string[],
): void {
  if (since.lowest < (watchOf(tx).best?.merges ?? 0)) returnToFallback(tx);
  changeWatch(tx, { diverged, isFatal: true });
  const symptom = symptomOf(watchOf(tx));
  const isPublic = tx.settings.open?.expectsOthers === true;
  let blame = rollbacksToBaseline(tx) < MAX_TRIALS || isPublic ? assignBlame(tx, since.passed, symptom) : 'run';
  if (blame === 'run' && isPublic && reporters.length === 1) {
    suspend(tx, reporters[0]!, `no other island has confirmed that ${symptom}, whichever island trained`);
    changeWatch(tx, { isolation: undefined });
    blame = 'island';
  }
  changeWatch(tx, { blame });
  // They measure the restored model anew, so that a change of their own data or code causes one rollback at most.
  if (asksArrivals(tx)) for (const name of reporters) changeConduct(tx, name, { score: undefined });
}

/**
 * Gives the verdict when the last training island leaves because its training is not finite. In a run that can roll
 * back, such islands rejoin, and do not count as training until a validation has no spike.
 */
export function judgeDeparture(tx: Transition, island: string, reason: string): void {
  const { divergence } = tx.settings;
  if (divergence === undefined || departureCode(reason) !== 'diverged' || watchOf(tx).isFatal) return;
  const { failedIslands: earlier = [], best, high } = watchOf(tx);
  const failedIslands = [...new Set([island, ...earlier])].slice(0, MAX_LISTED);
  changeWatch(tx, { failedIslands });
  changeConduct(tx, island, { hasFailed: true });
  const back = divergence.maxRollbacks ? failedIslands.filter((name) => has(tx.state.islands.training, name)) : [];
  if (countTraining(tx.state) > back.length) return;
  const declare = (blame: Blame): void =>
    changeWatch(tx, { diverged: { runStep: runStepOf(tx.state), loss: null }, isFatal: true, blame });
  if (!blamesIslands(tx)) {
    if (failedIslands.length < Math.min(2, tx.state.islands.all.size)) return;
    if (watchOf(tx).fallback?.merges === 0) returnToFallback(tx);
    return declare('run');
  }
  const unchecked = namesOf(mergedSince(tx.state, high === undefined ? tx.state.lastLossMerges : (best?.merges ?? 0)));
  const failed = failedIslands.map((name) => tx.islandOf(name));
  // Newcomers cannot end a run that others have trained well.
  const mayBeShared = !best?.merges || failed.some((each) => isProven(tx, each));
  const isShared = mayBeShared && failed.some((each) => areIndependent(each, tx.islandOf(island)));
  if (isShared && unchecked.every((name) => failedIslands.includes(name))) {
    if (prefersInitial(tx)) returnToFallback(tx);
    return declare(sharedFault(tx));
  }
  // A single failure may be chance, and an island that has never trained may be broken.
  const [, last] = conductOf(tx.islandOf(island)).merges ?? [];
  if (unchecked.length === 0 || !(isShared || (last !== undefined && earlier.includes(island)))) return;
  // The island could train on the model from before its own last update.
  const since = unchecked.includes(island) ? Math.max(best?.merges ?? 0, last! - 1) : undefined;
  if (since !== undefined)
    declareSpike(tx, { runStep: runStepOf(tx.state), loss: null }, { lowest: since, passed: since }, []);
  else declare(hidesUpdates(tx.settings) ? 'hidden' : 'open');
}

/**
 * Decides to roll back, after the verdict that the run has diverged. The caller emits the effect `recover`.
 *
 * @returns false if the run must stop instead
 */
export function recoverFromSpike(tx: Transition): boolean {
  const { recovery, best, blame = 'run' } = watchOf(tx);
  const { maxRollbacks } = tx.settings.divergence ?? {};
  if (recovery === 'impossible' || maxRollbacks === undefined) return false;
  // If training has never improved the model, the settings are at fault, and other data will not help.
  if (blame === 'run' && (!best?.merges || failedRecoveries(tx.state).length >= maxRollbacks)) return false;
  changeWatch(tx, { recovery: 'running' });
  return true;
}

/** Whether a rollback after a loss spike has begun, and the run's settings still allow it. */
export const isRecovering = ({ divergence }: RunSettings, state: RunState): boolean =>
  state.divergence?.recovery === 'running' && divergence?.maxRollbacks !== undefined;

/** Whether the run waits for its owner, after a divergence whose cause a secure sum hides. */
export const isHalted = (tx: Transition): boolean => watchOf(tx).halt !== undefined;

function symptomOf({ diverged, best }: DivergenceWatch): string {
  const loss = diverged?.loss ?? null;
  if (loss === null) return 'the loss was not finite';
  return `the validation loss rose${best === undefined ? '' : ` from ${best.loss.toFixed(4)}`} to ${loss.toFixed(4)}`;
}

export function describeDivergence({ runStep, loss }: Divergence, best: ValidatedModel | undefined): string {
  if (loss === null) return `training diverged: the loss is not finite or above ${MAX_LOSS} after step ${runStep}`;
  const from = best === undefined ? '' : ` from ${best.loss.toFixed(4)} at step ${best.runStep}`;
  return `training diverged: the validation loss rose${from} to ${loss.toFixed(4)} at step ${runStep}`;
}

/** The progress at a baseline. It was saved before that model's validation had a result. */
export const progressAtBest = (progress: TrainingProgress, best: ValidatedModel): TrainingProgress => ({
  ...progress,
  divergence: { best },
  lastLoss: best.loss,
  lastAccuracy: best.accuracy,
  lastSourceLosses: best.sourceLosses,
  lastLossMerges: best.merges,
  lastValidation: best.evaluators && { evaluators: best.evaluators, isCrossChecked: false },
});

/** The progress of the run's initial state, with what has been measured of the initial model. */
export function progressAtStart(
  initial: RunState,
  { divergence, firstLoss, firstAccuracy }: RunState,
): TrainingProgress {
  const progress = { ...trainingProgressOf(initial), lastLoss: firstLoss, lastAccuracy: firstAccuracy };
  return divergence?.best?.merges === 0 ? progressAtBest(progress, divergence.best) : progress;
}

/** The state after the rollback from a spike. See {@link returnedTo}. */
export function returnedFromSpike(settings: RunSettings, state: RunState, point: TrainingProgress): RunState {
  const watch = state.divergence ?? {};
  const { blame, isolation, hostScore } = watch;
  const { best } = point.divergence ?? {};
  const spike = symptomOf({ ...watch, best });
  const returning = (reason: string, to = point, skippedSteps?: number): RunState => {
    const returned = returnedTo(settings, state, to, reason, skippedSteps);
    const fallback = watch.fallback && watch.fallback.merges < point.merges ? watch.fallback : undefined;
    return {
      ...(hidesUpdates(settings) ? withStepsOf(state, returned) : returned),
      verification: state.verification,
      divergence: { best, fallback, isolation, hostScore, halt: blame === 'hidden' ? 'due' : undefined },
    };
  };
  if (blame === 'island') return returning(`it undoes the updates of a suspended island, after which ${spike}`);
  if (blame === 'hidden') return returning(`${spike}, and the secure sum hides which site caused it`);
  const work = state.work && point.work && skippingSince(point.work, state.work);
  const skippedSteps = work === undefined ? 0 : state.work!.doneSteps - work.doneSteps;
  const data =
    work === undefined
      ? 'no data are skipped, because each island reads a fixed shard'
      : `the ${skippedSteps} batches since then are skipped`;
  const trial = isolation?.group.length ? '; islands now train in groups, to find the cause' : '';
  return returning(`${spike}, and ${data}${trial}`, { ...point, work }, skippedSteps);
}

/** Repeats no batches: two secure sums of the same batches and weights would reveal the sites in which they differ. */
const withStepsOf = (state: RunState, returned: RunState): RunState => ({
  ...returned,
  fragments: returned.fragments.map((fragment, index) => {
    const { runStep, progress, nextStep } = state.fragments[index]!;
    return { ...fragment, runStep, progress, nextStep };
  }),
  mergedTokens: state.mergedTokens,
  mergedByIsland: state.mergedByIsland,
  ...(state.mergedSteps !== undefined && { mergedSteps: state.mergedSteps }),
  ...(state.schedule && { schedule: state.schedule }),
  work: state.work && withoutAssignedWork(state.work),
});

/** Keeps the position in the data order, and counts the batches that were merged after `point` as skipped. */
function skippingSince(point: WorkState, now: WorkState): WorkState {
  const skippedSteps = (now.skippedSteps ?? 0) + now.doneSteps - point.doneSteps;
  return { ...withoutAssignedWork(now), doneSteps: point.doneSteps, substituted: point.substituted, skippedSteps };
}

/**
 * The state in which a diverged run resumes from its baseline. Like tail averaging, this is a merge without updates: the
 * new versions make every island download the weights, and no island restores its own checkpoint. Steps are not given
 * back, because privacy budgets and receipts have counted them.
 */
export function rolledBack(
  state: RunState,
  kept: Pick<ValidatedModel, 'loss' | 'accuracy' | 'sourceLosses'> | undefined,
): RunState {
  const { fragments, means = 0 } = state;
  const merges = state.merges + fragments.length;
  return {
    ...state,
    fragments: fragments.map((fragment) => ({ ...fragment, version: fragment.version + 1 })),
    ...{ merges, settled: merges, means: means + fragments.length },
    ...{ lastLoss: kept?.loss ?? null, lastAccuracy: kept?.accuracy ?? null },
    ...(state.lastSourceLosses && { lastSourceLosses: kept?.sourceLosses }),
    divergence: { best: state.divergence?.best, hostScore: state.divergence?.hostScore },
  };
}

/**
 * Lets a resumed run continue from diverged weights, with the time of one spike to recover: if `stop.divergence` is now
 * off, or in the log of a release that did not roll back.
 */
export function resumeAfterDivergence(tx: Transition): void {
  // The rollback is the first restart, and the owner's resume the second.
  const { halt, diverged, isFatal } = watchOf(tx);
  if (halt !== undefined) changeWatch(tx, { halt: halt === 'due' ? 'begun' : undefined });
  if (tx.settings.divergence === undefined && diverged !== undefined) changeWatch(tx, { diverged: undefined });
  // The verdict stays, so the rollback that a crash has interrupted begins again.
  if (isRecovering(tx.settings, tx.state)) return changeWatch(tx, { recovery: undefined });
  const cleared = { isFatal: undefined, recovery: undefined, high: undefined, failedIslands: undefined };
  if (isFatal === true) changeWatch(tx, { ...cleared, blame: undefined, isolation: undefined });
}
