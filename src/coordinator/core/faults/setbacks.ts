import type { RunSettings } from '../state.ts';
import type { Transition } from '../transition.ts';
import type { DivergenceWatch } from './divergence-state.ts';
import { changeWatch, conductOf, isProven, watchOf } from './suspension.ts';

/**
 * A rollback returns to the best model, which sound training need not replace: the run may overfit, repair earlier
 * damage, or have too few of its sites present. A machine that fails again and again under new names would then undo all
 * that training each time. A rollback that does so is a setback. After two in a row, a later model replaces the best
 * although its loss is a little higher, and each further setback doubles that tolerance, so the run always advances.
 */

/** After this many setbacks, a model may exceed the lowest loss by this share. One is no reason to give up the best. */
const MIN_SETBACKS = 2;
const MIN_TOLERANCE = 0.04;

/** Whether one of the islands is proven, or has joined before the last fault, which a renamed machine never has. */
function hasEstablished(tx: Transition, islands: readonly string[]): boolean {
  const { fromIndex = 0 } = watchOf(tx).probation ?? {};
  return islands.some((name) => isProven(tx, name) || conductOf(tx.islandOf(name)).joinIndex < fromIndex);
}

/** Whether a model replaces the best because of setbacks. With `keepsBest`, the best has no `minLoss`, and stays. */
export function isTolerated(tx: Transition, medianLoss: number, evaluators: readonly string[]): boolean {
  const { setbacks = 0, best } = watchOf(tx);
  if (setbacks < MIN_SETBACKS || best?.minLoss === undefined || !hasEstablished(tx, evaluators)) return false;
  return medianLoss <= (1 + MIN_TOLERANCE * 2 ** (setbacks - MIN_SETBACKS)) * best.minLoss;
}

/**
 * Call it for each validation that is no spike.
 * @param hasAdvanced the model is saved, later than the best, and as good
 */
export function noteSoundModel(
  tx: Transition,
  runStep: number,
  evaluators: readonly string[],
  hasAdvanced: boolean,
): void {
  if (hasEstablished(tx, evaluators))
    changeWatch(tx, { soundStep: runStep, ...(hasAdvanced && { setbacks: undefined }) });
}

/** Whether a rollback gives no steps back: a run that keeps its best model can advance in no other way. */
export const keepsSteps = ({ keepsBest }: RunSettings, watch: DivergenceWatch): boolean =>
  keepsBest === true && (setbacksAfter(watch) ?? 0) > MIN_SETBACKS;

/** The number of setbacks after the rollback that is under way. */
export const setbacksAfter = ({ setbacks, soundStep = 0, best, blame }: DivergenceWatch): number | undefined =>
  best !== undefined && (blame === 'island' || best.isIndexed) && soundStep > best.runStep
    ? (setbacks ?? 0) + 1
    : setbacks;
