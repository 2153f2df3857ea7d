import type { ValidatedModel } from './divergence-state.ts';
import { returnedTo, type TrainingProgress } from './rollback.ts';
import type { Rollback } from './rollback-state.ts';
import type { RunSettings, RunState } from './state.ts';
import type { Transition } from './transition.ts';
import { withoutLeases } from './work-ledger.ts';
import type { WorkState } from './work-state.ts';

/**
 * Recovers from a sustained loss spike as PaLM's training did (Chowdhery et al., 2022, section 5.1): the run returns to
 * its best saved weights, and continues after the batches that it has merged since. `divergence.ts` gives the verdict,
 * and `rollback.ts` is the mechanism that verification also uses.
 */

/** The rollbacks after spikes that the run has not yet trained past with a new best model. */
export const failedRecoveries = ({ rollbacks = [], divergence }: RunState): readonly Rollback[] =>
  rollbacks.filter(
    ({ skippedSteps, fromStep }) => skippedSteps !== undefined && fromStep >= (divergence?.best?.runStep ?? 0),
  );

/**
 * Asks the host to roll back, after the verdict that the run has diverged.
 *
 * @returns false if the run must stop instead
 */
export function recoverFromSpike(tx: Transition): boolean {
  const { settings, state } = tx;
  const watch = state.divergence!;
  if (watch.recovery !== undefined) return watch.recovery === 'running';
  const { maxRollbacks = 0 } = settings.divergence ?? {};
  // If training has never improved the model, the settings are at fault, and other data will not help.
  const hasImproved = (watch.best?.merges ?? 0) > 0;
  if (!hasImproved || failedRecoveries(state).length >= maxRollbacks) return false;
  tx.update({ divergence: { ...watch, recovery: 'running' } });
  tx.effect({ kind: 'recover' });
  return true;
}

/** The progress at the best model. It was saved before that model's validation had a result. */
export const progressAtBest = (progress: TrainingProgress, best: ValidatedModel): TrainingProgress => ({
  ...progress,
  divergence: { first: progress.divergence?.first, best },
  lastLoss: best.loss,
  lastAccuracy: best.accuracy,
  lastSourceLosses: best.sourceLosses,
  lastLossMerges: best.merges,
});

/** The state after the rollback from a spike. See {@link returnedTo}. */
export function returnedFromSpike(settings: RunSettings, state: RunState, point: TrainingProgress): RunState {
  const work = state.work && point.work && skippingSince(point.work, state.work);
  const skippedSteps = work === undefined ? 0 : state.work!.doneSteps - work.doneSteps;
  const loss = state.divergence?.diverged?.loss ?? null;
  const spike =
    loss === null
      ? 'the loss was not finite'
      : `the validation loss rose from ${point.lastLoss!.toFixed(4)} to ${loss.toFixed(4)}`;
  const data =
    work === undefined
      ? 'no data are skipped, because each island reads a fixed shard'
      : `the ${skippedSteps} batches since then are skipped`;
  const returned = returnedTo(settings, state, { ...point, work }, `${spike}, and ${data}`, skippedSteps);
  return { ...returned, verification: state.verification };
}

/** Keeps the position in the data order, and counts the batches that were merged after `point` as skipped. */
function skippingSince(point: WorkState, now: WorkState): WorkState {
  const skippedSteps = (now.skippedSteps ?? 0) + now.doneSteps - point.doneSteps;
  return { ...withoutLeases(now), doneSteps: point.doneSteps, substituted: point.substituted, skippedSteps };
}
