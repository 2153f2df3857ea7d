import { isPlanned } from '../membership/newcomers.ts';
import { trainingIslands } from '../schedule/schedule.ts';
import type { Island, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import type { Evaluation } from '../validation/evaluation-state.ts';
import { hasProven, hasRenamedSuspect, loneNewcomers, mayHaveLocalData, suspectsAt } from './blame.ts';
import type { ValidatedModel } from './divergence-state.ts';
import { allOverfit, comparesSites, doubtBest, type Tally } from './site-losses.ts';
import { isRuinous, OVERFIT_FACTOR } from './spikes.ts';
import { blamesIslands, changeConduct, changeWatch, conductOf, isProven, suspensionOf, watchOf } from './suspension.ts';

/**
 * Damage that is too small for a spike is trained away, except at the end of a run. An open run whose final model is
 * worse than its best therefore delivers the best, unless overfitting explains the rise. Nobody is suspended for such
 * a rise, because fewer islands or noise can cause it too.
 */

/** A final loss may exceed the lowest by these shares: with a doubtful island among the suspects, and without. */
const MAX_RISE_SHARES = { doubtful: 0.01, sound: 0.02 };

/** A run waits this long for an island that can validate its last merges. It covers a night. */
const MAX_VALIDATION_WAIT_MS = 24 * 3_600_000;

/** Whether an island validates, and no other has contradicted its results. */
export const canValidate = (island: Island): boolean => island.evaluates && conductOf(island).results !== 'doubted';

/** Whether a complete run must not finish yet, because its last validation was false, or a newcomer could make none. */
export function awaitsValidation(tx: Transition): boolean {
  const { merges, mergedAtMs } = tx.state;
  const { unconfirmed, reference } = watchOf(tx);
  if (reference === undefined || reference.merges === merges || !hasProven(tx)) return false;
  if (tx.trainedMs - mergedAtMs >= MAX_VALIDATION_WAIT_MS) return false;
  // One site's data do not show what it has done to the model.
  if (tx.settings.evaluation.own === true)
    return tx.settings.outer.sampling === undefined && loneNewcomers(tx).length > 0;
  const witness = unconfirmed?.merges === merges ? unconfirmed.witness : undefined;
  // Asking an island that nobody has contradicted would give the same result.
  if (witness !== undefined) return !canValidate(tx.islandOf(witness));
  return suspectsAt(tx, merges).some((name) => !isProven(tx, name) && !canValidate(tx.islandOf(name)));
}

/** Whether an island is there for the validation that the run awaits. */
export const hasWitness = (tx: Transition): boolean =>
  trainingIslands(tx.state).some(
    (island) => canValidate(island) && (tx.settings.evaluation.own !== true || isProvenSite(tx, island)),
  );

const isProvenSite = (tx: Transition, { name, measured }: Island): boolean =>
  measured !== undefined && isProven(tx, name);

/** Call it for each validation that counts and is no spike, before its suspects are cleared. */
export function judgeFinalModel(
  tx: Transition,
  { merges, label }: Evaluation,
  loss: number,
  evaluators: readonly string[],
  tally: Tally,
): void {
  const isFinal = label === 'after';
  const doubtful = isFinal ? suspectsAt(tx, merges).filter((name) => isDoubtful(tx, name)) : [];
  if (tx.settings.evaluation.own === true) {
    if (!isFinal || !comparesSites(tx) || !blamesIslands(tx) || tally.standard === undefined) return;
    // A new site may raise the loss of all others, but only to its own gain, and not by training alone and leaving.
    const hasLeft = loneNewcomers(tx).some((name) => !evaluators.includes(name));
    const isAccused = (name: string): boolean => watchOf(tx).inquiry?.suspects.includes(name) === true;
    const isFaulty =
      suspectsAt(tx, merges).some((name) => suspensionOf(tx.state, name) || isAccused(name)) ||
      hasRenamedSuspect(tx, merges);
    const lowest = tally.standard.minLoss ?? tally.standard.medianLoss;
    const hasStranger = suspectsAt(tx, merges).some((name) => !isPlanned(tx.settings, tx.islandOf(name)));
    const isUnexplained = doubtful.length > 0 || (hasStranger && !allOverfit(tx, evaluators, lowest));
    const isHarmed = isUnexplained && (tally.isWorseForAll === true || isRuinous(tx, tally.loss));
    const isDamaged =
      !tally.isTradeOff && loss > (1 + MAX_RISE_SHARES.doubtful) * lowest && (hasLeft || isFaulty || isHarmed);
    if (isDamaged) doubtBest(tx, tally, merges);
    return changeWatch(tx, { damagedMerges: isDamaged ? merges : undefined });
  }
  const earlier = evaluators.map((name) => conductOf(tx.islandOf(name)).minLoss);
  for (const [i, name] of evaluators.entries())
    if (loss < (earlier[i] ?? Number.POSITIVE_INFINITY)) changeConduct(tx, name, { minLoss: loss });
  const { best } = watchOf(tx);
  if (!isFinal || best === undefined || !blamesIslands(tx)) return;
  // Islands may differ in their validation data and precision, so the rise must show in their own results too.
  const own = earlier.filter((each) => each !== undefined);
  const lowest = Math.max(best.minLoss ?? best.loss, own.length === 0 ? 0 : Math.min(...own));
  const hasRisen = loss > (1 + MAX_RISE_SHARES[doubtful.length > 0 ? 'doubtful' : 'sound']) * lowest;
  changeWatch(tx, { damagedMerges: hasRisen && !isOverfit(tx, doubtful, lowest) ? merges : undefined });
}

function isDoubtful(tx: Transition, name: string): boolean {
  const { strikes = 0 } = conductOf(tx.islandOf(name));
  return !isProven(tx, name) || strikes > 0 || suspensionOf(tx.state, name) !== undefined;
}

function isOverfit(tx: Transition, doubtful: readonly string[], lowest: number): boolean {
  if (doubtful.some((name) => mayHaveLocalData(tx, name))) return false;
  const { trainingLoss } = watchOf(tx);
  if (trainingLoss === undefined) return doubtful.length === 0;
  return trainingLoss * (doubtful.length > 0 ? OVERFIT_FACTOR : 1) < lowest;
}

/** Whether the run's best saved model replaces its last one as the result. */
export const endsDamaged = ({ divergence, merges }: RunState): boolean => divergence?.damagedMerges === merges;

/**
 * Whether an unconfirmed model that the host cannot measure may replace the last one, without a reported loss. It undoes
 * damage that the same island has measured since, or that a federation traces to later updates. In a private run, it
 * also undoes a divergence.
 */
export function isLastResort(
  { settings, state }: Pick<Transition, 'settings' | 'state'>,
  model: ValidatedModel,
): boolean {
  const { diverged, reference } = state.divergence ?? {};
  if (diverged !== undefined) return settings.open?.expectsOthers !== true;
  return endsDamaged(state) && (model.isIndexed === true || reference?.witness === model.witness);
}
