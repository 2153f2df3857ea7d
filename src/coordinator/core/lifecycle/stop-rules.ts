import type { OuterSettings } from '../../../exchange/outer/settings.ts';
import { epsilonOf } from '../../../exchange/privacy/differential/accountant.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { countTraining } from '../schedule/schedule.ts';
import type { PendingCheckpoint, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import { beginEvaluation, mayStopRun } from '../validation/evaluation.ts';

/** Why the run is complete, or null. Only merged work counts, so that no round is cut short. */
export function whyComplete(tx: Transition): string | null {
  const { state, settings } = tx;
  const { tokens, loss, minutes, patience } = settings.stop;
  if (isBudgetSpent(tx)) return `ε ${settings.outer.differentialPrivacy!.epsilon} is spent`;
  if (state.isSpent === true && !isMerging(tx)) return 'too few sites have privacy budget left';
  // Early stopping.
  if (patience !== undefined && (state.lowest?.validations ?? 0) >= patience)
    return `the loss has not improved for ${patience === 1 ? 'one validation' : `${patience} validations`}`;
  if (isStopping(tx) && !isMerging(tx)) return 'stopped';
  const isMet =
    state.fragments.every((fragment) => fragment.runStep >= settings.steps) ||
    (tokens !== undefined && state.mergedTokens >= tokens) ||
    (loss !== undefined &&
      state.lastLoss !== null &&
      state.lastLossMerges > 0 &&
      mayStopRun(tx) &&
      Math.max(state.lastLoss, state.lastRobustLoss ?? 0) <= loss) ||
    (minutes !== undefined && state.merges > 0 && state.mergedAtMs >= minutes * 60_000);
  return isMet ? 'the last merge is done' : null;
}

/** Whether the privacy budget is spent, and no unmasking is in progress. */
const isBudgetSpent = ({ state, settings }: Transition): boolean =>
  state.fragments.every(({ stage }) => stage.kind !== 'unmasking') && isEpsilonSpent(settings.outer, state);

/** Whether a run without a step limit was asked to stop. An island validates the model before the final checkpoint. */
export const isStopping = ({ state, settings }: Transition): boolean =>
  state.stopRequested &&
  isEndless(settings.steps) &&
  state.phase !== 'gathering' &&
  state.merges > 0 &&
  countTraining(state) > 0;

/** Validates an interrupted run's newest merge during its last checkpoint, so the summary has that model's loss. */
export function validateBeforeStop(tx: Transition): void {
  const { merges, lastLossMerges, evaluation } = tx.state;
  const isCovered = lastLossMerges === merges || evaluation?.merges === merges;
  if (!isCovered && countTraining(tx.state) > 0) beginEvaluation(tx, 'during');
}

/** A stop waits for the final validation for one heartbeat timeout at most, and only while an island can answer. */
export const waitsForValidation = ({ state, settings, nowMs }: Transition, checkpoint: PendingCheckpoint): boolean =>
  checkpoint.thenStop &&
  state.evaluation !== null &&
  countTraining(state) > 0 &&
  nowMs - checkpoint.sinceMs < settings.leaseMs;

/** Whether a merge is in progress, whose uploads a stop would lose. */
export const isMerging = ({ state: { fragments } }: Transition): boolean =>
  fragments.some(({ stage }) => 'arrived' in stage);

/** Whether tail averaging has yet to produce the final model. */
export const isUnsettled = ({ settings: { outer }, state: { merges, settled } }: Transition): boolean =>
  outer.tailAverage > 0 && merges > 0 && settled !== merges;

/**
 * Applies tail averaging as an extra merge without updates, and validates the result. It is separate from the last real
 * merge, because islands receive versions one at a time.
 */
export function settle(tx: Transition): void {
  const { merges, fragments, means = 0 } = tx.state;
  for (const [index, { version }] of fragments.entries()) tx.fragment(index, { version: version + 1 });
  const after = merges + fragments.length;
  tx.update({ merges: after, settled: after, means: means + fragments.length });
  tx.effect({ kind: 'settle' });
  beginEvaluation(tx, 'after');
}

/** The ε spent so far; undefined without differential privacy. */
export const spentEpsilon = (outer: OuterSettings, { sums = 0 }: Pick<RunState, 'sums'>): number | undefined =>
  outer.differentialPrivacy === undefined ? undefined : epsilonOf(outer.differentialPrivacy, sums);

/** Whether one more round of secure aggregation would exceed the run's privacy budget ε. */
export const isEpsilonSpent = (
  { differentialPrivacy, sampling }: OuterSettings,
  { sums = 0, isSpent }: Pick<RunState, 'sums' | 'isSpent'>,
): boolean =>
  sampling === undefined
    ? differentialPrivacy !== undefined && epsilonOf(differentialPrivacy, sums + 1) > differentialPrivacy.epsilon
    : isSpent === true;
