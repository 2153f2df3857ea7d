import { trainingIslands } from '../schedule/schedule.ts';
import type { RunSettings, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import { withoutAssignedWork } from '../work/work-ledger.ts';
import type { WorkState } from '../work/work-state.ts';
import { assignBlame } from './blame.ts';
import type { DivergenceWatch, ValidatedModel } from './divergence-state.ts';
import { beginProbation } from './probation.ts';
import { returnedTo, type TrainingProgress, trainingProgressOf } from './rollback.ts';
import type { Rollback } from './rollback-state.ts';
import { keepsSteps, setbacksAfter } from './setbacks.ts';
import { changeWatch, hidesUpdates, isProven } from './suspension.ts';

/**
 * Recovers from a sustained loss spike as PaLM's training did (Chowdhery et al., 2022, section 5.1): the run returns to
 * its best saved weights, and continues after the batches that it has merged since. `divergence.ts` gives the verdict,
 * and `rollback.ts` is the mechanism that verification also uses. If `blame.ts` finds an island at fault, the batches
 * are sound, and are trained again.
 */

/** The rollbacks after spikes that the run has not yet trained past with a new best model. */
export const failedRecoveries = ({ rollbacks = [], divergence }: RunState): readonly Rollback[] =>
  rollbacks.filter(
    ({ skippedSteps, fromStep }) => skippedSteps !== undefined && fromStep >= (divergence?.best?.runStep ?? 0),
  );

/**
 * Decides to roll back, after the verdict that the run has diverged. The caller emits the effect `recover`.
 *
 * @returns false if the run must stop instead
 */
export function recoverFromSpike(tx: Transition): boolean {
  const { settings, state } = tx;
  const watch = state.divergence!;
  if (watch.recovery === 'impossible') return false;
  const { maxRollbacks } = settings.divergence ?? {};
  if (maxRollbacks === undefined) return false;
  // If training has never improved the model, the settings are at fault, and other data will not help.
  const hasImproved = (watch.best?.merges ?? 0) > 0;
  // A verdict that a crash has interrupted is not judged twice.
  const blame = watch.blame ?? (watch.onset ? assignBlame(tx, watch.onset, symptomOf(watch)) : 'run');
  if (blame === 'run' && (!hasImproved || failedRecoveries(state).length >= maxRollbacks)) return false;
  if (watch.blame === undefined && blame !== 'run') {
    const { suspects } = tx.state.divergence!.inquiry!;
    const doubtful = suspects.filter((name) => blame === 'island' || !isProven(tx, name));
    const training = trainingIslands(state);
    const hasOthers = training.length > 1 || training.some(({ name }) => !doubtful.includes(name));
    if (doubtful.length > 0) beginProbation(tx, doubtful, hasOthers);
  }
  changeWatch(tx, { recovery: 'running', ...(watch.onset && { blame }) });
  return true;
}

function symptomOf({ diverged, best }: DivergenceWatch, from = best?.loss): string {
  const loss = diverged?.loss ?? null;
  if (loss === null) return 'the loss was not finite';
  return `the validation loss rose${from === undefined ? '' : ` from ${from.toFixed(4)}`} to ${loss.toFixed(4)}`;
}

/** The progress at the best model. It was saved before that model's validation had a result. */
export const progressAtBest = (progress: TrainingProgress, best: ValidatedModel): TrainingProgress => ({
  ...progress,
  divergence: {
    first: progress.divergence?.first,
    best,
    ...(progress.divergence?.losses && { losses: progress.divergence.losses }),
  },
  lastLoss: best.loss,
  lastAccuracy: best.accuracy,
  lastSourceLosses: best.sourceLosses,
  lastLossMerges: best.merges,
});

/** The progress of the run's initial state, with what has been measured of the initial model. */
export function progressAtStart(
  initial: RunState,
  { divergence, firstLoss, firstAccuracy }: RunState,
): TrainingProgress {
  const first = divergence?.first?.runStep === 0 ? divergence.first : undefined;
  const progress = { ...trainingProgressOf(initial), lastLoss: firstLoss, lastAccuracy: firstAccuracy };
  return first === undefined ? progress : progressAtBest(progress, first);
}

/** The state after the rollback from a spike. See {@link returnedTo}. */
export function returnedFromSpike(settings: RunSettings, state: RunState, point: TrainingProgress): RunState {
  const watch = state.divergence ?? {};
  const spike = symptomOf(watch, point.lastLoss ?? undefined);
  const withVerdict = (returned: RunState): RunState => ({
    ...(hidesUpdates(settings) || keepsSteps(settings, watch) ? withStepsOf(state, returned) : returned),
    verification: state.verification,
    ...(settings.open && { divergence: watchAfter(watch, returned, point) }),
  });
  if (watch.blame === 'island') {
    const culprits = watch.inquiry!.suspects.slice(0, MAX_NAMED).join(', ');
    // The updates of a suspended island may be undone before any validation.
    const why = watch.diverged?.loss === null ? '' : `, after which ${spike}`;
    return withVerdict(returnedTo(settings, state, point, `it undoes the updates of ${culprits}${why}`));
  }
  if (watch.blame === 'unchecked')
    return withVerdict(
      returnedTo(
        settings,
        state,
        point,
        'its first island could not validate, so nothing shows that the model is sound',
      ),
    );
  if (watch.blame === 'hidden')
    return withVerdict(returnedTo(settings, state, point, `${spike}, and the secure sum hides which site caused it`));
  const work = state.work && point.work && skippingSince(point.work, state.work);
  const skippedSteps = work === undefined ? 0 : state.work!.doneSteps - work.doneSteps;
  const data =
    work === undefined
      ? 'no data are skipped, because each island reads a fixed shard'
      : `the ${skippedSteps} batches since then are skipped`;
  return withVerdict(returnedTo(settings, state, { ...point, work }, `${spike}, and ${data}`, skippedSteps));
}

const MAX_NAMED = 5;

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

/** The inquiry outlives the rollback, and the next validation is compared with the loss that the restored model had. */
function watchAfter(
  watch: DivergenceWatch,
  { divergence, merges }: RunState,
  { divergence: saved }: TrainingProgress,
): DivergenceWatch {
  const { inquiry, probation, confirmed, blame } = watch;
  const best = saved?.best;
  const reference = best && { merges, loss: best.loss, witness: best.witness };
  return {
    ...divergence,
    first: best && divergence?.first,
    best,
    losses: saved?.losses,
    inquiry,
    probation,
    setbacks: setbacksAfter(watch),
    halt: blame === 'hidden' ? 'due' : undefined,
    reference,
    confirmed: best && confirmed && confirmed.merges < best.merges ? confirmed : undefined,
  };
}

/** Keeps the position in the data order, and counts the batches that were merged after `point` as skipped. */
function skippingSince(point: WorkState, now: WorkState): WorkState {
  const skippedSteps = (now.skippedSteps ?? 0) + now.doneSteps - point.doneSteps;
  return { ...withoutAssignedWork(now), doneSteps: point.doneSteps, substituted: point.substituted, skippedSteps };
}
