import { suspectsAt } from './blame.ts';
import type { RunState } from './state.ts';
import { blamesIslands, changeConduct, changeWatch, conductOf, suspensionOf, watchOf } from './suspension.ts';
import type { Transition } from './transition.ts';

/**
 * Damage that is too small for a spike is trained away, except at the end of a run. An open run whose final model is
 * worse than its best therefore delivers the best, unless overfitting explains the rise. Nobody is suspended for such
 * a rise, because fewer islands or noise can cause it too.
 */

/** A final loss may exceed the lowest by these shares: with a doubtful island among the suspects, and without. */
const MAX_RISE_SHARES = { doubtful: 0.01, sound: 0.02 };
/** With a doubtful island among the suspects, overfitting needs a training loss this far below the lowest loss. */
const OVERFIT_FACTOR = 1.25;

/** Call it for each validation that counts and is no spike, before its suspects are cleared. */
export function judgeFinalModel(
  tx: Transition,
  { merges, isFinal }: { readonly merges: number; readonly isFinal: boolean },
  loss: number,
  evaluators: readonly string[],
): void {
  // The loss of a federation depends on which sites answer.
  if (tx.settings.evaluation.own === true) return;
  const earlier = evaluators.map((name) => conductOf(tx.islandOf(name)).minLoss);
  for (const [i, name] of evaluators.entries())
    if (loss < (earlier[i] ?? Number.POSITIVE_INFINITY)) changeConduct(tx, name, { minLoss: loss });
  const { best } = watchOf(tx);
  if (!isFinal || best === undefined || !blamesIslands(tx)) return;
  // Islands may differ in their validation data and precision, so the rise must show in their own results too.
  const own = earlier.filter((each) => each !== undefined);
  const lowest = Math.max(best.minLoss ?? best.loss, own.length === 0 ? 0 : Math.min(...own));
  const doubtful = suspectsAt(tx, merges).filter((name) => isDoubtful(tx, name));
  const hasRisen = loss > (1 + MAX_RISE_SHARES[doubtful.length > 0 ? 'doubtful' : 'sound']) * lowest;
  changeWatch(tx, { damagedMerges: hasRisen && !isOverfit(tx, doubtful, lowest) ? merges : undefined });
}

function isDoubtful(tx: Transition, name: string): boolean {
  const { isProven, strikes = 0 } = conductOf(tx.islandOf(name));
  return isProven !== true || strikes > 0 || suspensionOf(tx.state, name) !== undefined;
}

function isOverfit(tx: Transition, doubtful: readonly string[], lowest: number): boolean {
  // A low training loss on files of an island's own says nothing about the run's data.
  if (doubtful.some((name) => tx.islandOf(name).follows === undefined)) return false;
  const { trainingLoss } = watchOf(tx);
  if (trainingLoss === undefined) return doubtful.length === 0;
  return trainingLoss * (doubtful.length > 0 ? OVERFIT_FACTOR : 1) < lowest;
}

/** Whether the run's best saved model replaces its last one as the result. */
export const endsDamaged = ({ divergence, merges }: RunState): boolean => divergence?.damagedMerges === merges;
