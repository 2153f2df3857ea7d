import { reportedLoss } from '../../../protocol/messages.ts';
import { departureCode } from '../../../protocol/released-sentences.ts';
import { has } from '../persistent-map.ts';
import { countTraining, trainingIslands } from '../schedule/schedule.ts';
import { lowerMedian, upperMedian } from '../schedule/timing.ts';
import { type RunSettings, type RunState, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import { MAX_LOSS } from '../validation/evaluation-answers.ts';
import type { Evaluation } from '../validation/evaluation-state.ts';
import { evaluatorLosses } from '../validation/source-losses.ts';
import {
  acquit,
  blameFailure,
  endBenching,
  hasPrimeSuspect,
  holdsOnlyFaultyUpdates,
  pursueInquiry,
  suspectsAt,
} from './blame.ts';
import { isConfirmed } from './confirmation.ts';
import type { Divergence, Onset, ValidatedModel } from './divergence-state.ts';
import { judgeFinalModel } from './final-model.ts';
import { isRestored, trainingProgressOf } from './rollback.ts';
import { evaluatorsOf } from './second-opinions.ts';
import { isTolerated, noteSoundModel } from './setbacks.ts';
import {
  acceptsRestored,
  comparesSites,
  doubtBest,
  linkSites,
  noteHarm,
  scaleOf,
  siteLossesOf,
  type Tally,
  tallySites,
} from './site-losses.ts';
import { hasPersisted, isHigh, isRuinous } from './spikes.ts';
import { blamesIslands, changeWatch as change, hidesUpdates, isProven, suspensionOf, watchOf } from './suspension.ts';

/**
 * Detects divergence: a validation loss far above its minimum that overfitting does not explain, and that either
 * persists without falling or belongs to the final model. Also decides when the best model is saved.
 *
 * Each evaluator has one vote. A loss is high only if a strict majority of at least two islands report so, unless one
 * island trains alone and so controls the model anyway. In an open run, `validation-check.ts` has checked the result,
 * and `blame.ts` keeps the suspects. Nothing here acts without `settings.divergence` or `settings.keepsBest`, so logs of
 * earlier releases replay unchanged.
 */

/** A loss is good within this share of the best, and shows harm beyond twice that share. */
const CLOSE_SHARE = 0.05;
/** Within this share of the lowest loss, the later model is kept. A rollback would otherwise undo a whole plateau. */
const PLATEAU_SHARE = 0.01;
/** A smaller fall of the loss is a rounding error, and proves no island. */
const MIN_GAIN_SHARE = 1e-6;

export const ranksModels = ({ divergence, keepsBest }: RunSettings): boolean =>
  divergence !== undefined || keepsBest === true;

/** Saves the weights whose validation begins, because a merge may replace them before the result is known. */
export function saveCandidate(tx: Transition): void {
  const { divergence, keepsBest, outer } = tx.settings;
  const { merges, evaluation } = tx.state;
  const interval = keepsBest === true ? 1 : divergence && divergence.saveEveryMerges * outer.fragments;
  if (interval === undefined || evaluation === null) return;
  const { savedMerges = 0 } = watchOf(tx);
  if (merges - savedMerges < (evaluation.isExtra ? 1 : interval)) return;
  change(tx, { savedMerges: merges });
  tx.effect({
    kind: 'save-candidate',
    merges,
    ...(divergence?.maxRollbacks !== undefined && { progress: trainingProgressOf(tx.state) }),
  });
}

/** The number of islands that must agree on a verdict. */
function minWitnesses(tx: Transition): number {
  const { open, evaluation } = tx.settings;
  // A rollback tests one site's word, but halts a run with a secure sum.
  const [isHidden, canUndo] = [hidesUpdates(tx.settings), tx.settings.divergence?.maxRollbacks !== undefined];
  if (open !== undefined && (evaluation.own !== true || (canUndo && !isHidden))) return 1;
  return countTraining(tx.state) > 1 || (open !== undefined && isHidden) ? 2 : 1;
}

/** Whether most evaluators have reported a loss that is not finite or too large, so that asking more is futile. */
export function hasOverflowed(
  tx: Transition,
  { parts, overflowed = [] }: Evaluation,
  countEvaluators = (): number => countTraining(tx.state),
): boolean {
  if (overflowed.length === 0) return false;
  if (overflowed.length < (tx.settings.open ? Math.min(2, countEvaluators()) : minWitnesses(tx))) return false;
  const asked = parts.flatMap((part) => [...[...part.asked, ...part.answers].map((a) => a.island), ...part.passed]);
  return 2 * overflowed.length > new Set(asked).size;
}

/** Counts each evaluator's mean loss as one vote. */
function tallyLosses(tx: Transition, evaluation: Evaluation, witness: string | undefined): Tally | undefined {
  const { parts, overflowed = [] } = evaluation;
  const means = evaluatorLosses(tx.settings.mixture, parts, (a) => a.tokens > 0 && !overflowed.includes(a.island));
  const votes = [...means, ...overflowed.map(() => MAX_LOSS)];
  if (votes.length < minWitnesses(tx)) return undefined;
  const voters = [...evaluatorsOf(evaluation), ...overflowed];
  const standard = watchOf(tx).best;
  return { loss: lowerMedian(votes), medianLoss: upperMedian(votes), voters, standard, witness, canVouch: true };
}

/** The islands' median training loss, on the scale of the votes. */
function medianTrainingLoss(tx: Transition): number | undefined {
  const losses = trainingIslands(tx.state).flatMap(({ name, progress }) => {
    const loss = progress && reportedLoss(progress);
    return loss === null ? [] : loss / (scaleOf(tx, name) ?? 1);
  });
  return losses.length === 0 ? undefined : lowerMedian(losses);
}

/**
 * Judges a completed validation.
 * @param result null if the loss overflowed
 * @param witness see {@link ValidatedModel.witness}
 */
export function judgeValidation(
  tx: Transition,
  evaluation: Evaluation,
  result: Pick<ValidatedModel, 'loss' | 'accuracy' | 'sourceLosses'> | null,
  witness?: string,
): void {
  const { best: bestBefore, lastIndex } = watchOf(tx);
  if (lastIndex !== undefined) change(tx, { lastIndex: undefined });
  // The extra validation of an interrupted run does not count: a resumed run ends at the same merge.
  if (!ranksModels(tx.settings) || tx.state.checkpoint?.thenStop === true) return;
  if (isRecovering(tx.settings, tx.state)) return;
  const { merges, runStep, label } = evaluation;
  const evaluators = evaluatorsOf(evaluation);
  const isIndexed = comparesSites(tx);
  const tally = isIndexed ? tallySites(tx, evaluation, lastIndex) : tallyLosses(tx, evaluation, witness);
  if (tx.settings.evaluation.own === true && blamesIslands(tx) && evaluators.some((name) => isProven(tx, name)))
    change(tx, { reference: { merges, loss: result?.loss ?? MAX_LOSS } });
  if (isIndexed && acceptsRestored(tx, evaluation, tally)) return pursueInquiry(tx, runStep, [], evaluators);
  if (tally === undefined) return;
  const { medianLoss, standard, voters, canVouch, isTradeOff = false } = tally;
  const loss = result === null ? MAX_LOSS : tally.loss;
  const isRuined = isRuinous(tx, loss);
  if (isIndexed) noteHarm(tx, tally);
  if (result !== null) {
    const model = {
      merges,
      runStep,
      ...result,
      medianLoss,
      ...(isIndexed && { isIndexed, siteLosses: siteLossesOf(evaluation) }),
    };
    // The final model must not displace the one that replaces it if it is damaged.
    const isDue = label !== 'after' && isTolerated(tx, medianLoss, evaluators);
    if (canVouch || isDue) {
      const ranked = { ...model, ...(tally.witness && { witness: tally.witness }) };
      rank(tx, ranked, tally.supersedes ? undefined : standard, isDue || tally.supersedes === true);
    }
    if (isIndexed && watchOf(tx).best !== bestBefore) linkSites(tx, evaluation, bestBefore?.isIndexed !== true);
  }
  if (isIndexed) change(tx, { lastIndex: medianLoss });
  if (tx.settings.divergence === undefined) return;
  const trainingLoss = medianTrainingLoss(tx);
  const best = watchOf(tx).best === bestBefore ? standard : watchOf(tx).best;
  const { suspects } = watchOf(tx).onset ?? { suspects: suspectsAt(tx, merges) };
  const isUrgent = hasPrimeSuspect(tx, suspects, isRuined);
  // Each site loses a little while the others train without it.
  const isPartial = isIndexed && blamesIslands(tx) && voters.length === 1 && !isRuined;
  const mayBeHigh =
    voters.length >= minWitnesses(tx) && (!isPartial || suspects.some((name) => suspensionOf(tx.state, name)));
  // No site can have damaged the initial model, or one that is unchanged since several sites have found it good.
  const isUnchanged = result === null && suspects.length === 0 && best !== undefined && best.witness === undefined;
  const isUntouched = isIndexed && blamesIslands(tx) && (runStep === 0 || isUnchanged);
  const isBad =
    mayBeHigh &&
    !isTradeOff &&
    !isUntouched &&
    isHigh(tx, best, loss, result?.accuracy ?? null, trainingLoss, isUrgent);
  if (isBad && best === standard) doubtBest(tx, tally, merges);
  const isOpen = tx.settings.open !== undefined;
  const lowest = best?.medianLoss ?? loss;
  const accuser = isIndexed && voters.length === 1 ? voters[0] : witness;
  // A site that has taken over a model in fair condition, and finds it ruined, has done that alone.
  const hasTrainedAlone =
    isIndexed && !evaluation.isExtra && accuser !== undefined && accuser === watchOf(tx).loneIsland;
  const isOwnRuin = hasTrainedAlone && isRuined && !isRuinous(tx, lastIndex ?? MAX_LOSS);
  const { onset = { suspects: isOwnRuin ? [accuser] : suspectsAt(tx, merges), witness: accuser } } = watchOf(tx);
  change(tx, {
    trainingLoss,
    ...(isOpen && { onset: isBad ? onset : undefined, isWorse: loss > (1 + 2 * CLOSE_SHARE) * lowest }),
    ...(isIndexed && { isWorse: !isTradeOff && medianLoss > (1 + PLATEAU_SHARE) * (best?.minLoss ?? lowest) }),
  });
  if (isBad) {
    // If the run has no sound model yet, a later loss would have nothing to be compared with.
    const isCertain = isUrgent || best === undefined || (isIndexed && isRestored(tx.state, merges));
    if (label === 'after' || isCertain || hasPersisted(tx, runStep, loss))
      declareDivergence(tx, runStep, result?.loss ?? null);
    return;
  }
  change(tx, { high: undefined, failedIslands: undefined, diverged: undefined });
  if (!isOpen || result === null) return;
  const ranked = isIndexed ? medianLoss : result.loss;
  judgeFinalModel(tx, evaluation, ranked, evaluators, { ...tally, standard: best });
  // A site cannot prove itself on its own data.
  const minLoss = standard === undefined || (isIndexed && tally.witness) ? 0 : (standard.minLoss ?? rankOf(standard));
  const mayReplace = tx.settings.keepsBest !== true || best?.merges === merges;
  const isLaterSaved = mayReplace && watchOf(tx).savedMerges === merges && runStep > (bestBefore?.runStep ?? 0);
  noteSoundModel(tx, runStep, evaluators, isLaterSaved && ranked < (1 + PLATEAU_SHARE) * minLoss);
  // A loss that is neither good nor high clears nobody.
  if (!canVouch || (!isTradeOff && (isIndexed ? medianLoss : loss) > (1 + CLOSE_SHARE) * lowest))
    endBenching(tx, runStep);
  else
    pursueInquiry(tx, runStep, acquit(tx, merges, isTradeOff || ranked < (1 - MIN_GAIN_SHARE) * minLoss), evaluators);
  for (const island of watchOf(tx).unexplained ?? []) blameFailure(tx, island);
  change(tx, { unexplained: undefined });
}

function declareDivergence(tx: Transition, runStep: number, loss: number | null, onset?: Onset): void {
  change(tx, { diverged: { runStep, loss }, isFatal: true, ...(onset && { onset }) });
}

/** Undoes the updates of a suspended island that has left the run empty, because nobody is there to validate them. */
export function undoFaultyUpdates(tx: Transition): void {
  const { divergence } = tx.settings;
  if (countTraining(tx.state) > 0 || divergence?.maxRollbacks === undefined || watchOf(tx).isFatal === true) return;
  if (holdsOnlyFaultyUpdates(tx))
    declareDivergence(tx, runStepOf(tx.state), null, { suspects: suspectsAt(tx, tx.state.merges) });
}

/** Whether the best model so far must be kept when `next` replaces it, because `next` rests on another island alone. */
export const staysAsFallback = (best: ValidatedModel, next: ValidatedModel): boolean =>
  next.witness !== undefined && next.witness !== best.witness;

const rankOf = ({ isIndexed, medianLoss, loss }: ValidatedModel): number => (isIndexed ? medianLoss : loss);

/** Compares two models by their loss if their medians are close, and otherwise by the medians, which resist a lie. */
export const isBetter = (model: ValidatedModel, than: ValidatedModel): boolean =>
  model.supersedes === true ||
  (Math.abs(model.medianLoss - than.medianLoss) <= CLOSE_SHARE * than.medianLoss
    ? rankOf(model) <
      Math.max(model.isIndexed ? than.medianLoss : than.loss, (1 + PLATEAU_SHARE) * (model.minLoss ?? 0))
    : model.medianLoss < than.medianLoss);

/** The lowest loss that a new model must come near. Against an island that is proven or not alone, only a confirmed one. */
function minLossFor(tx: Transition, model: ValidatedModel, best: ValidatedModel | undefined): number {
  const { witness, isIndexed } = model;
  const isSenior = witness === undefined || (witness !== best?.witness && isProven(tx, witness));
  const lowest = !isIndexed && best !== undefined && isSenior && !isConfirmed(tx, best) ? watchOf(tx).confirmed : best;
  return Math.min(rankOf(model), lowest?.minLoss ?? rankOf(lowest ?? model));
}

/** @param isDue the model replaces the best whatever their losses */
function rank(tx: Transition, validated: ValidatedModel, standard: ValidatedModel | undefined, isDue: boolean): void {
  const { refuted, best: before, savedMerges } = watchOf(tx);
  const prefersLater = blamesIslands(tx) && tx.settings.keepsBest !== true;
  const ranked = {
    ...validated,
    ...(refuted && { refuted }),
    ...(prefersLater && { minLoss: minLossFor(tx, validated, standard) }),
  };
  const supersedes = isDue || (standard !== before && isBetter(ranked, standard!));
  const model = { ...ranked, ...(supersedes && { supersedes }) };
  const { first = model, best = model } = watchOf(tx);
  change(tx, { first, best: isBetter(model, best) ? model : best });
  if (
    tx.settings.open !== undefined &&
    isBetter(model, best) &&
    (model.witness === undefined || staysAsFallback(best, model))
  )
    change(tx, { confirmed: model.witness === undefined ? undefined : best });
  if (savedMerges === model.merges) tx.effect({ kind: 'rank-candidate', model });
}

/** Limits the state of a run with very many islands. */
const MAX_FAILED_ISLANDS = 1_000;

/**
 * Gives the verdict when the last training island leaves with a non-finite loss, if it is the only one or not the first.
 * In a run that can roll back, such islands rejoin, and do not count as training until a validation is good.
 *
 * In an open run, the failure is the island's own unless others have changed the model since its last good validation.
 */
export function judgeDeparture(tx: Transition, island: string, reason: string): void {
  if (tx.settings.divergence === undefined || departureCode(reason) !== 'diverged') return;
  const rejoins = (tx.settings.divergence.maxRollbacks ?? 0) > 0;
  const failed = new Set([...(watchOf(tx).failedIslands ?? []), island]);
  const failedIslands = [...failed].slice(0, rejoins ? MAX_FAILED_ISLANDS : 2);
  change(tx, { failedIslands });
  const suspects = suspectsAt(tx, tx.state.merges);
  let onset: Onset | undefined;
  if (blamesIslands(tx)) {
    const isOwn = suspects.every((name) => name === island) && watchOf(tx).high === undefined;
    if (isOwn && blameFailure(tx, island))
      return declareDivergence(tx, runStepOf(tx.state), null, { suspects: failedIslands, isShared: true });
    const { unexplained = [] } = watchOf(tx);
    const isRepeated = unexplained.includes(island);
    if (!isOwn && !isRepeated) change(tx, { unexplained: [...unexplained, island].slice(0, MAX_FAILED_ISLANDS) });
    const isShared = failedIslands.filter((name) => isProven(tx, name)).length >= 2;
    if (isOwn && !isShared) return;
    onset = watchOf(tx).onset ?? { suspects: [...new Set([...suspects, ...failedIslands])], isShared: isOwn };
    if (isRepeated && countTraining(tx.state) === 0) return declareDivergence(tx, runStepOf(tx.state), null, onset);
  }
  const back = rejoins ? failedIslands.filter((name) => has(tx.state.islands.training, name)).length : 0;
  if (countTraining(tx.state) === back && failedIslands.length >= Math.min(2, tx.state.islands.all.size))
    declareDivergence(tx, runStepOf(tx.state), null, onset);
}

/**
 * The state in which a diverged run resumes from its best saved weights. Like tail averaging, this is a merge without
 * updates: the new versions make every island download the weights, and no island restores its own checkpoint. Steps
 * are not given back, because privacy budgets and receipts have counted them.
 *
 * The run saves its best weights anyway, so they cost no further disk writes. They have no outer optimizer state.
 */
export function rolledBack(
  state: RunState,
  kept: Pick<ValidatedModel, 'loss' | 'accuracy' | 'sourceLosses'> | undefined,
): RunState {
  const { fragments, means = 0 } = state;
  const { first, best, refuted } = state.divergence ?? {};
  const merges = state.merges + fragments.length;
  return {
    ...state,
    fragments: fragments.map((fragment) => ({ ...fragment, version: fragment.version + 1 })),
    ...{ merges, settled: merges, means: means + fragments.length },
    ...{ lastLoss: kept?.loss ?? null, lastAccuracy: kept?.accuracy ?? null },
    ...(state.lastSourceLosses && { lastSourceLosses: kept?.sourceLosses }),
    divergence: { first, best, ...(refuted && { refuted }) },
  };
}

/**
 * Lets a resumed run continue from diverged weights, with the time of one spike to recover: if `stop.divergence` is now
 * off, or in the log of a release that did not roll back.
 */
export function resumeAfterDivergence(tx: Transition): void {
  // The rollback is the first restart, and the owner's resume the second.
  const { halt } = watchOf(tx);
  if (halt !== undefined) change(tx, { halt: halt === 'due' ? 'begun' : undefined });
  if (tx.settings.divergence === undefined && watchOf(tx).diverged !== undefined) change(tx, { diverged: undefined });
  // The verdict stays, so the rollback that a crash has interrupted begins again.
  if (isRecovering(tx.settings, tx.state)) return change(tx, { recovery: undefined });
  if (watchOf(tx).isFatal === true)
    change(tx, {
      isFatal: undefined,
      recovery: undefined,
      high: undefined,
      failedIslands: undefined,
      onset: undefined,
      blame: undefined,
    });
}

/** Whether a rollback after a loss spike has begun, and the run's settings still allow it. */
export const isRecovering = ({ divergence }: RunSettings, state: RunState): boolean =>
  state.divergence?.recovery === 'running' && divergence?.maxRollbacks !== undefined;

export function describeDivergence({ runStep, loss }: Divergence, best: ValidatedModel | undefined): string {
  if (loss === null) return `training diverged: the loss is not finite or above ${MAX_LOSS} after step ${runStep}`;
  const from = best === undefined ? '' : ` from ${best.loss.toFixed(4)} at step ${best.runStep}`;
  return `training diverged: the validation loss rose${from} to ${loss.toFixed(4)} at step ${runStep}`;
}
