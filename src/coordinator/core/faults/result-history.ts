import type { Transition } from '../transition.ts';
import { MAX_LOSS } from '../validation/evaluation-answers.ts';
import { suspectsAt } from './blame.ts';
import {
  AGREEMENT_FACTOR,
  contradict,
  FALSE_FACTOR,
  isConfirmed,
  isFalse,
  isNearer,
  lossText,
  OUTVOTED_FACTOR,
  ratioOf,
  resultsOf,
  SAME_MODEL_FACTOR,
  suspendForResult,
  withdrawResults,
} from './confirmation.ts';
import type { Measurement } from './divergence-state.ts';
import { changeConduct, changeWatch, isProven, suspensionOf, trainingLossOf, watchOf } from './suspension.ts';

/**
 * Compares a validation of an open run with the one before it. An island that validates alone must agree with that
 * result: closely if the model is the same, and otherwise as far as the training loss allows.
 */

/** How much further the validation loss of one island may fall than its training loss. */
const MAX_FALL_FACTOR = 4;
/** The factors at which a result is false by an earlier model's result, and by the training loss alone. */
const FALSE_FALL_FACTOR = 20;
const IMPLAUSIBLE_FACTOR = 50;
/** Below this, the loss of one batch says too little about its scale. */
const MIN_TRAINING_LOSS = 0.1;

/** Compares a result with the one before it. @returns why it does not count */
export function objectionTo(tx: Transition, result: Measurement, isTakeover: boolean): string | undefined {
  const { reference, best } = watchOf(tx);
  const { witness, loss, trainingLoss } = result;
  const contradicts = reference !== undefined && isContradiction(result, reference);
  if (contradicts && (witness === undefined || prevails(tx, result, reference))) {
    if (reference.witness === undefined) return undefined;
    withdrawResults(tx, reference.witness);
    contradict(tx, reference.witness, reference.loss, loss, witness === undefined);
    return undefined;
  }
  if (reference !== undefined && exposes(tx, result, reference)) withdrawResults(tx, reference.witness!, true);
  if (witness === undefined || watchOf(tx).reference !== reference) return undefined;
  if (reference !== undefined && overturns(tx, result, reference)) {
    // The result of an earlier model may be true as well, because the loss can fall fast.
    if (contradicts) contradict(tx, reference.witness!, reference.loss, loss, false);
    return undefined;
  }
  const object = (why: string): string => {
    changeWatch(tx, { unconfirmed: result });
    return `only ${witness} has measured it, and its loss (${lossText(loss)}) ${why}`;
  };
  const results = resultsOf(tx, witness);
  if (reference !== undefined && (contradicts || (results === 'doubted' && reference.merges !== result.merges))) {
    contradict(tx, witness, loss, reference.loss, false);
    return object(`contradicts the last confirmed one (${lossText(reference.loss)})`);
  }
  if (reference !== undefined && reference.merges !== result.merges) {
    const last = Math.min(reference.loss, best?.loss ?? reference.loss);
    const expected = expectedLoss(last, reference.trainingLoss, trainingLoss);
    const isGlaring = FALSE_FALL_FACTOR * loss < expected;
    if (isGlaring && isFalse(tx, witness, loss, last)) suspendForResult(tx, witness, loss, last);
    if (isGlaring && tx.state.phase === 'concluding') changeConduct(tx, witness, { results: 'doubted' });
    // Without training losses, the loss may have fallen far since the last validation.
    const isBlind = trainingLoss === undefined && !isTakeover;
    const known = reference.trainingLoss === undefined ? IMPLAUSIBLE_FACTOR : MAX_FALL_FACTOR;
    const factor = results !== undefined ? known : isBlind ? MAX_FALL_FACTOR : AGREEMENT_FACTOR;
    if (factor * loss < expected) return object(`is too far below the last confirmed one (${lossText(last)})`);
  }
  const isImplausible =
    trainingLoss !== undefined && trainingLoss > Math.max(MIN_TRAINING_LOSS, IMPLAUSIBLE_FACTOR * loss);
  if (!isImplausible || results === 'confirmed' || reference?.merges === result.merges) return undefined;
  // Its first result had no training loss to be compared with.
  if (best?.runStep === 0 || reference?.trainingLoss === undefined) withdrawResults(tx, witness);
  return object(`is too far below its training loss (${lossText(trainingLoss)})`);
}

/**
 * Whether a result shows an unconfirmed one to be too low, rather than the model to be damaged: only that one's island
 * has trained since, its training loss sides with the new result, and so does the best model from before.
 */
function exposes(tx: Transition, { witness, loss, merges }: Measurement, reference: Measurement): boolean {
  if (isConfirmed(tx, reference) || witness === reference.witness || loss <= AGREEMENT_FACTOR * reference.loss)
    return false;
  const { first, confirmed = first } = watchOf(tx);
  return (
    suspectsAt(tx, merges).every((name) => name === reference.witness) &&
    reference.trainingLoss !== undefined &&
    ratioOf(loss, reference.trainingLoss) < ratioOf(reference.loss, reference.trainingLoss) &&
    loss <= AGREEMENT_FACTOR * (confirmed?.loss ?? 0)
  );
}

/** The result that did not count, if another island that is not suspended has measured it, and `result` agrees with it. */
export function seconded(
  tx: Transition,
  result: Measurement,
  earlier: Measurement | undefined,
): Measurement | undefined {
  if (earlier?.witness === undefined || result.witness === undefined) return undefined;
  const isOther = tx.islandOf(earlier.witness).key !== tx.islandOf(result.witness).key;
  const counts = isOther && suspensionOf(tx.state, earlier.witness) === undefined && result.loss < MAX_LOSS;
  return counts && ratioOf(result.loss, earlier.loss) <= AGREEMENT_FACTOR ? earlier : undefined;
}

/**
 * An island is not right because it came first. Until another has confirmed it, its result yields to a lower one that
 * a second island backs, or its own training loss.
 */
function overturns(tx: Transition, result: Measurement, { witness, loss, trainingLoss, merges }: Measurement): boolean {
  if (witness === undefined || witness === result.witness || resultsOf(tx, witness) === 'confirmed') return false;
  if (AGREEMENT_FACTOR * result.loss >= loss) return false;
  if (loss >= MAX_LOSS && result.merges === merges) return true;
  const scale = trainingLoss ?? trainingLossOf(tx.islandOf(witness));
  // One faulty machine may have measured twice, under two names.
  if (FALSE_FACTOR * result.loss < loss || isNearer(loss, result.loss, scale)) return false;
  const second = seconded(tx, result, watchOf(tx).unconfirmed);
  if (second !== undefined && second.witness !== witness) return true;
  // An island that has not trained yet measures what the other has left. Training explains a small fall since.
  const isInherited = result.trainingLoss === undefined || result.merges === merges;
  const isBacked = isNearer(result.loss, loss, scale) && ratioOf(result.loss, scale!) < OUTVOTED_FACTOR;
  return isInherited && isBacked && OUTVOTED_FACTOR * result.loss < AGREEMENT_FACTOR * loss;
}

/** The lowest validation loss that the last one and the training losses then and now suggest. */
function expectedLoss(last: number, before: number | undefined, now: number | undefined): number {
  if (now === undefined) return last;
  // A result far above its own training loss may be false, and then must not keep true ones from counting.
  return before === undefined || last > FALSE_FALL_FACTOR * before
    ? Math.min(last, now)
    : last * Math.min(1, now / before);
}

/** Whether two results for the same model differ. */
function isContradiction(result: Measurement, reference: Measurement): boolean {
  if (result.merges !== reference.merges) return false;
  const isAlike = result.base === reference.base && result.witness !== undefined;
  const lowFactor = isAlike ? SAME_MODEL_FACTOR : AGREEMENT_FACTOR;
  return result.loss > AGREEMENT_FACTOR * reference.loss || lowFactor * result.loss < reference.loss;
}

/**
 * Whether one island's result displaces another's. That takes two of three arguments: the training loss is nearer to it,
 * it is the higher loss, and its island measured the model that the other took over. The first suffices if it is glaring.
 */
function prevails(tx: Transition, { witness, loss, trainingLoss }: Measurement, reference: Measurement): boolean {
  if (reference.witness === undefined || reference.witness === witness) return false;
  const { best, confirmed } = watchOf(tx);
  const earlier = best?.witness === reference.witness ? confirmed : best;
  const isSenior =
    earlier !== undefined && (earlier.witness === undefined ? isProven(tx, witness!) : earlier.witness === witness);
  const scale = reference.trainingLoss ?? trainingLossOf(tx.islandOf(reference.witness)) ?? trainingLoss;
  if (scale !== undefined && ratioOf(reference.loss, scale) > FALSE_FALL_FACTOR && ratioOf(loss, scale) < FALSE_FACTOR)
    return true;
  return [isNearer(loss, reference.loss, scale), loss > reference.loss, isSenior].filter(Boolean).length >= 2;
}

/**
 * Whether another island refutes the one that has trained so far. Its validations were false, or its updates have
 * ruined the model. Only the initial model is then known to be sound.
 */
export function refutesFirstIsland(
  tx: Transition,
  { witness, loss }: Measurement,
  earlier: Measurement | undefined,
  minFactor = FALSE_FALL_FACTOR,
): earlier is Measurement {
  if (earlier?.witness === undefined || earlier.witness === witness) return false;
  const canUndo = tx.settings.divergence?.maxRollbacks !== undefined;
  return canUndo && minFactor * earlier.loss < loss && FALSE_FALL_FACTOR * earlier.loss < (earlier.trainingLoss ?? 0);
}
