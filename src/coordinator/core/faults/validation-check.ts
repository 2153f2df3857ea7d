import { upperMedian } from '../schedule/timing.ts';
import type { Island } from '../state.ts';
import type { Transition } from '../transition.ts';
import { MAX_LOSS } from '../validation/evaluation-answers.ts';
import type { Evaluation } from '../validation/evaluation-state.ts';
import { combineSources } from '../validation/source-losses.ts';
import { hasProven, suspectsAt } from './blame.ts';
import {
  FALSE_FACTOR,
  ratioOf,
  resultsOf,
  SAME_MODEL_FACTOR,
  suspendForResult,
  withdrawResults,
} from './confirmation.ts';
import type { Measurement } from './divergence-state.ts';
import { objectionTo, refutesFirstIsland, seconded } from './result-history.ts';
import { isRestored } from './rollback.ts';
import { checksValidations, evaluatorsOf, scoredAnswers, settleDisputes } from './second-opinions.ts';
import { comparesSites, scaleOf } from './site-losses.ts';
import {
  blamesIslands,
  changeConduct,
  changeWatch,
  conductOf,
  hidesUpdates,
  mayBeRenamed,
  suspensionOf,
  trainingLossOf,
  watchOf,
} from './suspension.ts';

/**
 * Decides whether a validation of an open run counts. Its islands are compared with each other (`second-opinions.ts`),
 * and its result with the one before (`result-history.ts`). `confirmation.ts` says what follows from one that counts.
 */

/** A uniform guess among a million classes has a lower cross-entropy. */
const MAX_CROSS_ENTROPY = 14;
/** Training has lowered a loss that is below this share of the first. */
const LEARNED_SHARE = 0.8;
/** The loss of one batch may be this far below the usual one. */
const MAX_BATCH_FACTOR = 2;

export type Confirmation =
  /** `witness` is set if the result rests on that island alone. */
  { readonly evaluation: Evaluation; readonly witness?: string | undefined } | { readonly objection: string };

/** Checks a completed validation. If it counts, it becomes the reference for the next, without the answers found false. */
export function confirmValidation(tx: Transition, given: Evaluation): Confirmation {
  const restart = checkUnvalidatedStart(tx, given);
  if (restart !== undefined) return restart;
  if (!checksValidations(tx)) return checkFirstSite(tx, given);
  const { evaluation, dissenters } = settleDisputes(tx, given);
  const finite = combineSources(tx.settings.mixture, evaluation.parts)?.loss;
  const scorers = finite === undefined ? (evaluation.overflowed ?? []) : evaluatorsOf(evaluation);
  const witnesses = scorers.filter((island) => !dissenters.has(island));
  if (witnesses.length === 0) return { evaluation };
  const witness = witnesses.length === 1 ? witnesses[0] : undefined;
  const bases = evaluation.parts.flatMap(scoredAnswers).map(({ base }) => JSON.stringify(base ?? null));
  const result: Measurement = {
    merges: evaluation.merges,
    loss: finite ?? MAX_LOSS,
    witness,
    // After a rollback, an island's last training loss is that of a discarded model.
    trainingLoss: isRestored(tx.state, evaluation.merges) ? undefined : trainingLossOf(tx.islandOf(witnesses[0]!)),
    base: [...new Set(bases)].join(),
  };
  const { witness: last } = watchOf(tx).reference ?? {};
  // A suspended island's result must not keep those of others from counting.
  if (last !== undefined && suspensionOf(tx.state, last) !== undefined) changeWatch(tx, { reference: undefined });
  const objection = blamesIslands(tx) ? objectionTo(tx, result, evaluation.isExtra === true) : undefined;
  if (objection !== undefined) return { objection };
  const { reference, unconfirmed, best } = watchOf(tx);
  if (best === undefined && refutesFirstIsland(tx, result, unconfirmed))
    return undoFirstIsland(tx, evaluation, unconfirmed, result);
  const others = [reference, seconded(tx, result, unconfirmed)].filter(
    (each): each is Measurement => each !== undefined && isIndependent(tx, result, each),
  );
  const isRepeated = others.some(({ merges }) => merges === result.merges);
  const isChecked = witness === undefined || isRepeated || resultsOf(tx, witness) === 'confirmed';
  for (const island of witnesses) changeConduct(tx, island, { results: isChecked ? 'confirmed' : 'plausible' });
  // An island that takes over measures nearly the model that the other has measured last.
  const reproduced = others.filter(
    ({ merges, loss }) =>
      (merges === result.merges || evaluation.isExtra) && ratioOf(loss, result.loss) <= SAME_MODEL_FACTOR,
  );
  if (witness === undefined || reproduced.length > 0)
    for (const island of [...witnesses, ...reproduced.flatMap((each) => each.witness ?? [])])
      changeConduct(tx, island, { confirmedMerges: result.merges });
  changeWatch(tx, { reference: { ...result, ...(isRepeated && { isRepeated }) }, unconfirmed: undefined });
  if (finite !== undefined && (witness === undefined || isRepeated))
    changeWatch(tx, { lastConfirmed: { runStep: evaluation.runStep, loss: finite } });
  return { evaluation, witness };
}

const mayRestart = (tx: Transition): boolean =>
  tx.settings.divergence?.maxRollbacks !== undefined &&
  !hidesUpdates(tx.settings) &&
  (watchOf(tx).confirmed?.runStep ?? 0) === 0 &&
  !hasProven(tx);

/**
 * A federation or public run returns to the initial model, for later islands to measure, if its first island cannot
 * validate, and that island's training loss shows no learning.
 */
function checkUnvalidatedStart(tx: Transition, evaluation: Evaluation): Confirmation | undefined {
  const { open, divergence } = tx.settings;
  const applies = comparesSites(tx) || open?.expectsOthers === true;
  if (watchOf(tx).first !== undefined || !applies || !mayRestart(tx)) return undefined;
  // With DP-SGD, repeated steps spend privacy budget.
  if (divergence!.isNoisy || (tx.state.rollbacks?.length ?? 0) >= Math.max(1, divergence!.maxRollbacks!))
    return undefined;
  const islands = suspectsAt(tx, evaluation.merges).map((name) => tx.islandOf(name));
  const [oldest] = islands.toSorted((a, b) => conductOf(a).joinIndex - conductOf(b).joinIndex);
  if (oldest?.evaluates !== false || !hasFailedToLearn(tx, oldest, lossWithout(evaluation, oldest.name)))
    return undefined;
  changeWatch(tx, { diverged: { runStep: evaluation.runStep, loss: null }, isFatal: true, blame: 'unchecked' });
  return { objection: `the model holds updates of ${oldest.name} that no validation has checked` };
}

/**
 * A federation that one site has begun returns to the initial model if that site's training loss has always been far
 * above its result for the initial model, as the other sites' results are.
 */
function checkFirstSite(tx: Transition, evaluation: Evaluation): Confirmation {
  const { first, best } = watchOf(tx);
  if (first === undefined || !comparesSites(tx) || !mayRestart(tx)) return { evaluation };
  const witness = first.runStep === 0 ? best?.witness : undefined;
  if (witness === undefined) return { evaluation };
  const loss = first.medianLoss * (scaleOf(tx, witness) ?? 1);
  const site = tx.islandOf(witness);
  const trainingLoss = Math.min(conductOf(site).firstTrainingLoss ?? 0, trainingLossOf(site) ?? 0);
  const claimed = { merges: 0, witness, loss, trainingLoss };
  const result = { merges: evaluation.merges, loss: lossWithout(evaluation, witness) };
  // An easier site's loss on the same ruined model may be much lower.
  if (!refutesFirstIsland(tx, result, claimed, FALSE_FACTOR)) return { evaluation };
  withdrawResults(tx, witness);
  changeWatch(tx, { first: undefined, best: undefined });
  tx.update({ firstLoss: null, firstAccuracy: null });
  return undoFirstIsland(tx, evaluation, claimed, result);
}

/**
 * Whether an island's training loss has doubled. A fine-tuning loss may hardly fall, but one that is implausibly high, as a
 * later island's result is too, must.
 */
function hasFailedToLearn(tx: Transition, site: Island, laterLoss: number): boolean {
  const recent = (watchOf(tx).losses ?? []).flatMap(({ island, loss }) => (island === site.name ? loss : []));
  const [before, now] = [conductOf(site).firstTrainingLoss ?? MAX_LOSS, upperMedian(recent)];
  return now > (Math.min(now, laterLoss) > MAX_CROSS_ENTROPY ? LEARNED_SHARE : MAX_BATCH_FACTOR) * before;
}

/** The median result of all sites but one. */
function lossWithout(evaluation: Evaluation, site: string): number {
  const others = evaluation.parts.flatMap(scoredAnswers).filter(({ island }) => island !== site);
  return upperMedian([
    ...others.map(({ lossSum, tokens }) => lossSum / tokens),
    ...(evaluation.overflowed ?? []).map(() => MAX_LOSS),
  ]);
}

function undoFirstIsland(
  tx: Transition,
  { runStep }: Evaluation,
  claimed: Measurement,
  result: Measurement,
): Confirmation {
  const island = claimed.witness!;
  suspendForResult(tx, island, claimed.loss, result.loss);
  changeWatch(tx, { diverged: { runStep, loss: null }, isFatal: true, onset: { suspects: [island] } });
  return { objection: `the model holds updates of ${island} that no validation has checked` };
}

const isIndependent = (tx: Transition, { witness }: Measurement, earlier: Measurement): boolean =>
  earlier.isRepeated === true ||
  earlier.witness === undefined ||
  witness === undefined ||
  !mayBeRenamed(tx.islandOf(witness), tx.islandOf(earlier.witness));
