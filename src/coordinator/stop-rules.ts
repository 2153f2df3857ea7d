import { isEndless } from '../protocol/endless.ts';
import { countTraining } from './due.ts';
import { beginEvaluation } from './evaluation.ts';
import { isEpsilonSpent } from './secure-sum.ts';
import type { PendingCheckpoint } from './state.ts';
import type { Step } from './step.ts';

/** When a run is over, and what it then ends with. */

/** Why a run is complete, by what was merged, so that no work of a round is cut off; null while it is not. */
export function whyComplete(step: Step): string | null {
  const { state, settings } = step;
  const { tokens, loss, minutes, patience } = settings.stop;
  if (isUsedUp(step)) return `ε ${settings.outer.differentialPrivacy!.epsilon} is spent`;
  // Nobody has to know beforehand how long a run takes.
  if (patience !== undefined && (state.lowest?.validations ?? 0) >= patience)
    return `the loss has not fallen for ${patience === 1 ? 'a validation' : `${patience} validations`}`;
  if (isStopping(step) && !isMerging(step)) return 'stopped';
  const isMet =
    state.fragments.every((fragment) => fragment.runStep >= settings.steps) ||
    (tokens !== undefined && state.mergedTokens >= tokens) ||
    (loss !== undefined &&
      state.lastLoss !== null &&
      state.lastLossMerges > 0 &&
      Math.max(state.lastLoss, state.lastRobustLoss ?? 0) <= loss) ||
    (minutes !== undefined && state.merges > 0 && state.mergedAtMs >= minutes * 60_000);
  return isMet ? 'the last merge is done' : null;
}

/** No sum more may be opened, and none is under way. */
const isUsedUp = ({ state, settings }: Step): boolean =>
  state.fragments.every(({ stage }) => stage.kind !== 'unmasking') && isEpsilonSpent(settings.outer, state);

/** Who stops a run without an end date gets its result, measured, before the checkpoint that it may go on from: as long as somebody is there to measure it. */
export const isStopping = ({ state, settings }: Step): boolean =>
  state.stopRequested &&
  isEndless(settings.steps) &&
  state.phase !== 'gathering' &&
  state.merges > 0 &&
  countTraining(state) > 0;

/**
 * Validates the newest merge of an interrupted run while its last checkpoint is written. Without this the summary would
 * report the loss of an older model, or none.
 */
export function validateBeforeStop(step: Step): void {
  const { merges, lastLossMerges, evaluation } = step.state;
  const isCovered = lastLossMerges === merges || evaluation?.merges === merges;
  if (!isCovered && countTraining(step.state) > 0) beginEvaluation(step, 'during');
}

/** A stop waits for that validation for one heartbeat timeout at most, and only while an island can answer. */
export const waitsForValidation = ({ state, settings, nowMs }: Step, checkpoint: PendingCheckpoint): boolean =>
  checkpoint.thenStop &&
  state.evaluation !== null &&
  countTraining(state) > 0 &&
  nowMs - checkpoint.sinceMs < settings.leaseMs;

/** Whether something was handed in that would be lost. */
export const isMerging = ({ state: { fragments } }: Step): boolean => fragments.some(({ stage }) => 'arrived' in stage);

/** Whether the mean of all that was merged has still to be taken as the result. */
export const isUnsettled = ({ settings: { outer }, state: { merges, settled } }: Step): boolean =>
  outer.tailAverage > 0 && merges > 0 && settled !== merges;

/** A merge of nobody's work, which whoever measures is shown. It comes after the last real one, not with it: islands are sent them one by one. */
export function settle(step: Step): void {
  const { merges, fragments, means = 0 } = step.state;
  for (const [index, { version }] of fragments.entries()) step.fragment(index, { version: version + 1 });
  const after = merges + fragments.length;
  step.update({ merges: after, settled: after, means: means + fragments.length });
  step.effect({ kind: 'settle' });
  beginEvaluation(step, 'after');
}
