import { runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import { MAX_LOSS } from '../validation/evaluation-answers.ts';
import { mayHaveLocalData, suspectsAt } from './blame.ts';
import type { ValidatedModel } from './divergence-state.ts';
import { blamesIslands, changeWatch, isProven, suspensionOf, trainingLossOf, watchOf } from './suspension.ts';

/** Tells a loss spike from noise and overfitting, and a lasting spike from one that passes. */

/** A high loss exceeds the minimum by this factor and by this margin, and has lost half of the run's progress. */
const HIGH_FACTOR = 1.25;
const HIGH_MARGIN = 0.1;
/** With differential privacy or without a training loss, a high loss also exceeds this multiple of the initial loss. */
const NOISY_FACTOR = 2;
/** Overfitting explains no loss above this multiple of the initial loss, or of 1 if that is larger. */
const MAX_OVERFIT_FACTOR = 10;
/** With a doubtful island among the suspects, overfitting needs a training loss this far below the lowest loss. */
export const OVERFIT_FACTOR = 1.25;
/** A spike may last this many validations, this many steps and this share of the steps before it, whichever is most. */
const SPIKE_VALIDATIONS = 4;
const SPIKE_STEPS = 100;
const SPIKE_SHARE = 0.05;
/** A loss below this share of the spike's peak is recovering, and gets as much time again. */
const RECOVERING_SHARE = 0.98;

/** Whether a loss is so far above the initial one that no warm-up explains it. */
export const isRuinous = (tx: Transition, loss: number): boolean =>
  loss > NOISY_FACTOR * Math.max(HIGH_MARGIN, watchOf(tx).first?.medianLoss ?? loss);

/** @param isUrgent a rise would have an obvious cause other than overfitting */
export function isHigh(
  tx: Transition,
  best: ValidatedModel | undefined,
  loss: number,
  accuracy: number | null,
  trainingLoss: number | undefined,
  isUrgent: boolean,
): boolean {
  const { first, trainingLoss: previous = trainingLoss } = watchOf(tx);
  if (loss >= MAX_LOSS && blamesIslands(tx) && runStepOf(tx.state) > 0) return true;
  if (first === undefined || best === undefined) return false;
  // If an earlier release began the run, `first` is not its initial model.
  const [initial, lowest] = [
    Math.max(first.medianLoss, first.isIndexed ? 0 : (tx.state.firstLoss ?? 0)),
    best.medianLoss,
  ];
  if (loss <= Math.max(HIGH_FACTOR * lowest, lowest + HIGH_MARGIN)) return false;
  const isModerate = loss <= (lowest + initial) / 2;
  if (isModerate && tx.settings.divergence?.isStrict !== true && !isUrgent) return false;
  if (loss >= Math.min(MAX_LOSS, MAX_OVERFIT_FACTOR * Math.max(1, initial))) return true;
  // An overconfident classifier has a high loss, but keeps most of the accuracy that it gained.
  const [before, reached] = [tx.state.firstAccuracy ?? first.accuracy, best.accuracy];
  if (accuracy !== null && before !== null && reached !== null && accuracy > Math.max(before, (before + reached) / 2))
    return false;
  const suspects = blamesIslands(tx) ? suspectsAt(tx, tx.state.merges) : [];
  // A new site moves the optimum of a federation, which raises the loss of the others.
  const mayHaveMoved = tx.settings.evaluation.own === true && watchOf(tx).harmedIslands === undefined;
  const hasNewSite = mayHaveMoved && suspects.some((name) => !isProven(tx, name));
  if (hasNewSite && !suspects.some((name) => suspensionOf(tx.state, name)) && loss <= NOISY_FACTOR * initial)
    return false;
  // An island that only continues the overfitting of its predecessor is not taken to have other data.
  const continuesOverfitting = tx.state.work === undefined && loss <= initial && hasBegunToOverfit(tx, lowest);
  const hasLocalData = !continuesOverfitting && suspects.some((name) => mayHaveLocalData(tx, name));
  // On the run's data, a low training loss shows overfitting, also if a newcomer takes over just as it begins.
  const mayOverfit = !hasLocalData && trainingLoss !== undefined;
  if (isUrgent && !isModerate && !mayOverfit && tx.settings.divergence?.isNoisy !== true) return true;
  const isNoisy = tx.settings.divergence?.isNoisy === true || trainingLoss === undefined;
  if (isNoisy && loss <= NOISY_FACTOR * initial) return false;
  // A low training loss is no sign of overfitting on files of an island's own.
  if (!mayOverfit && suspects.length === 1 && !isProven(tx, suspects[0]!)) return true;
  if (tx.state.work !== undefined && hasLocalData) return true;
  if (runStepOf(tx.state) <= (tx.settings.divergence?.firstEpochSteps ?? -1)) return true;
  // Overfitting: the training loss is below the minimum. After a large rise, it must be so by the factor of the rise,
  // because islands partly repair a diverged model in each round. One batch is noisy, so two count.
  const overfitLoss = isModerate ? lowest : lowest * (lowest / loss);
  return trainingLoss === undefined || Math.min(trainingLoss, previous!) >= overfitLoss;
}

/** Whether the training loss of the proven island that was merged last is well below the lowest validation loss. */
function hasBegunToOverfit(tx: Transition, lowest: number): boolean {
  const losses = tx.state.fragments[0]!.lengths.flatMap(({ island }) =>
    isProven(tx, island) ? (trainingLossOf(tx.islandOf(island)) ?? []) : [],
  );
  return losses.length > 0 && OVERFIT_FACTOR * losses.at(-1)! < lowest;
}

/** Counts a high loss. @returns whether the loss has been high for longer than a spike, and is not recovering */
export function hasPersisted(tx: Transition, runStep: number, loss: number): boolean {
  const start = { sinceStep: runStep, validations: 1, peak: loss };
  const { high: before } = watchOf(tx);
  if (before !== undefined && before.peak >= MAX_LOSS && loss >= MAX_LOSS) return true;
  const high =
    before === undefined
      ? start
      : { ...before, validations: before.validations + 1, peak: Math.max(before.peak, loss) };
  // A rollback repairs at once what a long run would take days to recover from.
  const isStrict = tx.settings.divergence?.isStrict === true;
  const minSteps = Math.max(SPIKE_STEPS, isStrict ? 0 : SPIKE_SHARE * high.sinceStep);
  const isLong = high.validations >= SPIKE_VALIDATIONS && runStep - high.sinceStep >= minSteps;
  const isFalling = !isStrict && loss < RECOVERING_SHARE * high.peak;
  changeWatch(tx, { high: isLong && isFalling ? start : high });
  return isLong && !isFalling;
}
