import { reopenMerges, suspectsAt } from './blame.ts';
import type { Measurement, ValidatedModel } from './divergence-state.ts';
import { acceptedAnswer, MAX_LOSS } from './evaluation-answers.ts';
import type { Evaluation, EvaluationPart, PartAnswer } from './evaluation-state.ts';
import { isRestored } from './rollback.ts';
import { islandOf } from './roster.ts';
import { combineSources } from './source-losses.ts';
import { type RunSettings, type RunState, runStepOf } from './state.ts';
import {
  blamesIslands,
  changeConduct,
  changeWatch,
  conductOf,
  isProven,
  mayBeRenamed,
  suspend,
  suspensionOf,
  trainingLossOf,
  watchOf,
} from './suspension.ts';
import type { Transition } from './transition.ts';

/**
 * Decides whether a validation of an open run counts. It does if two islands agree. An island that validates alone must
 * agree with the result before it: closely if the model is the same, and otherwise as far as the training loss allows.
 *
 * Such a result is unconfirmed until another island reproduces one of that island's. Its weights are saved as a point to
 * return to, or one bad night would erase a lone sound island's day. They are not the run's result (`confirmed-loss.ts`),
 * and the result meets no stop rule of a public run. If the model may have been damaged since, the run returns to those
 * weights, and blames nobody on another island's word before that island has measured them.
 */

/** Two results differ beyond this factor, which allows for other parts, precisions and quantizations. */
const AGREEMENT_FACTOR = 1.25;
/** The factor by which a result may be lower than another island's for the same weights. */
const SAME_MODEL_FACTOR = 1.05;
/** How much further the validation loss of one island may fall than its training loss. */
const MAX_FALL_FACTOR = 4;
/** A result is false at this factor from the training loss and from another island's result for the same model. */
const FALSE_FACTOR = 5;
/** The same for the result of an earlier model, and for the training loss alone. */
const FALSE_FALL_FACTOR = 20;
const IMPLAUSIBLE_FACTOR = 50;
/** Below this, the loss of one batch says too little about its scale. */
const MIN_TRAINING_LOSS = 0.1;
/** On the host's validation data, two islands that agree refute a third at this factor. */
const OUTVOTED_FACTOR = 2;
/** In a public run, an island's parts are measured again if they move the result by this factor. */
const DECISIVE_FACTOR = 1.02;
const MAX_REFUTED = 8;

const lossOf = ({ lossSum, tokens }: PartAnswer): number => lossSum / tokens;
const ratioOf = (a: number, b: number): number => (a === b ? 1 : Math.max(a / b, b / a));
const lossText = (loss: number): string => (loss >= MAX_LOSS ? 'not finite' : String(Number(loss.toPrecision(3))));
const resultsOf = (tx: Transition, island: string) => conductOf(tx.islandOf(island)).results;
const isTrusted = (tx: Transition, island: string): boolean => (resultsOf(tx, island) ?? 'doubted') !== 'doubted';
const scoredAnswers = ({ answers }: EvaluationPart): readonly PartAnswer[] =>
  answers.filter(({ tokens }) => tokens > 0);

const checksValidations = (tx: Transition): boolean =>
  tx.settings.open !== undefined && tx.settings.evaluation.own !== true;

/** The islands that have scored a part. */
export const evaluatorsOf = ({ parts }: Pick<Evaluation, 'parts'>): readonly string[] => [
  ...new Set(parts.flatMap(scoredAnswers).map(({ island }) => island)),
];

/** Asks for a second result of each part that cannot otherwise be compared with another island's. */
export function withSecondOpinions(
  tx: Transition,
  parts: readonly EvaluationPart[],
  islands: number,
): readonly EvaluationPart[] {
  if (!checksValidations(tx) || islands < 2 || parts.some(({ answers }) => answers.length > 1)) return parts;
  const [first, ...others] = parts.flatMap(scoredAnswers);
  const isAlone = evaluatorsOf({ parts }).length === 1;
  // With more islands, `evaluation-answers.ts` rechecks outliers.
  const differ = islands === 2 && others.some((other) => ratioOf(lossOf(other), lossOf(first!)) > AGREEMENT_FACTOR);
  // After a merge, nobody can be asked, and the whole validation would be lost.
  const decisive = isAlone || !checksClosely(tx) || tx.state.evaluation!.isPast ? [] : decisiveIslands(parts);
  const isDoubted = ({ answers }: EvaluationPart, index: number): boolean =>
    differ || (isAlone && index === 0) || answers.some(({ island }) => decisive.includes(island));
  return parts.map((part, index) => (isDoubted(part, index) ? { ...part, wanted: Math.max(part.wanted, 2) } : part));
}

/** Whether unknown volunteers score the same data. */
const checksClosely = ({ settings: { open } }: Transition): boolean =>
  open?.expectsOthers === true && !open.hasOwnValidation;

/** The islands without whose answers the mean loss would differ noticeably. */
function decisiveIslands(parts: readonly EvaluationPart[]): readonly string[] {
  const answers = parts.flatMap(scoredAnswers);
  const meanWithout = (name?: string): number => {
    const kept = answers.filter(({ island }) => island !== name);
    return kept.reduce((sum, each) => sum + each.lossSum, 0) / kept.reduce((sum, each) => sum + each.tokens, 0);
  };
  const mean = meanWithout();
  return evaluatorsOf({ parts }).filter((island) => ratioOf(mean, meanWithout(island)) > DECISIVE_FACTOR);
}

export type Confirmation =
  /** `witness` is set if the result rests on that island alone. */
  { readonly evaluation: Evaluation; readonly witness?: string | undefined } | { readonly objection: string };

/** Checks a completed validation. If it counts, it becomes the reference for the next, without the answers found false. */
export function confirmValidation(tx: Transition, given: Evaluation): Confirmation {
  if (!checksValidations(tx)) return { evaluation: given };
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
  if (best === undefined && refutesFirstIsland(tx, result, unconfirmed)) {
    const suspects = [unconfirmed.witness!];
    suspendForResult(tx, suspects[0]!, unconfirmed.loss, result.loss);
    changeWatch(tx, { diverged: { runStep: evaluation.runStep, loss: null }, isFatal: true, onset: { suspects } });
    return { objection: `the model holds updates of ${suspects[0]} that no validation has checked` };
  }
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

const isIndependent = (tx: Transition, { witness }: Measurement, earlier: Measurement): boolean =>
  earlier.isRepeated === true ||
  earlier.witness === undefined ||
  witness === undefined ||
  !mayBeRenamed(tx.islandOf(witness), tx.islandOf(earlier.witness));

/**
 * Whether another island refutes the one that has trained so far. Its validations were false, or its updates have
 * ruined the model. Only the initial model is then known to be sound.
 */
function refutesFirstIsland(
  tx: Transition,
  { witness, loss }: Measurement,
  earlier: Measurement | undefined,
): earlier is Measurement {
  if (earlier?.witness === undefined || earlier.witness === witness) return false;
  const canUndo = tx.settings.divergence?.maxRollbacks !== undefined;
  return canUndo && FALSE_FALL_FACTOR * earlier.loss < Math.min(loss, earlier.trainingLoss ?? 0);
}

/** Finds the islands that others contradict on the same part. Of two answers, one is dropped only for a reason. */
function settleDisputes(
  tx: Transition,
  evaluation: Evaluation,
): { readonly evaluation: Evaluation; readonly dissenters: ReadonlySet<string> } {
  const dissenters = new Set<string>();
  let unheard: string | undefined;
  const parts = evaluation.parts.map((part) => {
    const answers = scoredAnswers(part);
    if (answers.length < 2) return part;
    const accepted = acceptedAnswer({ ...part, answers });
    const apart = answers.filter((answer) => ratioOf(lossOf(answer), lossOf(accepted)) > AGREEMENT_FACTOR);
    if (apart.length === 0) {
      if (checksClosely(tx) && answers.length === 2)
        unheard ??= answers.find((each) => undercuts(each, accepted))?.island;
      return part;
    }
    if (answers.length > 2) {
      const hasMajority = answers.length - apart.length >= 2;
      for (const { island } of apart) dissenters.add(island);
      for (const each of hasMajority ? apart : []) contradict(tx, each.island, lossOf(each), lossOf(accepted), true);
      return part;
    }
    const [lower, higher] = [apart[0]!, accepted];
    const isWrong = (one: PartAnswer, other: PartAnswer): boolean =>
      isFalse(tx, one.island, lossOf(one), lossOf(other));
    // Without evidence, the island that has validated before is believed, and among equals the higher loss.
    const isHigherWrong =
      isWrong(higher, lower) ||
      (!isWrong(lower, higher) &&
        isTrusted(tx, lower.island) &&
        !isTrusted(tx, higher.island) &&
        !isNearer(lossOf(higher), lossOf(lower), trainingLossOf(tx.islandOf(lower.island))));
    const [kept, dropped] = isHigherWrong ? [lower, higher] : [higher, lower];
    dissenters.add(dropped.island);
    contradict(tx, dropped.island, lossOf(dropped), lossOf(kept), false);
    return { ...part, answers: [kept] };
  });
  // The higher of two answers counts. If the lower one does not reproduce it, its island is no second witness.
  if (unheard !== undefined && dissenters.size === 0) dissenters.add(unheard);
  const loss = combineSources(tx.settings.mixture, parts)?.loss;
  if (loss === undefined) return { evaluation, dissenters };
  for (const island of evaluation.overflowed ?? []) contradict(tx, island, MAX_LOSS, loss, false);
  return { evaluation: { ...evaluation, parts, overflowed: [] }, dissenters };
}

const undercuts = (answer: PartAnswer, other: PartAnswer): boolean =>
  JSON.stringify(answer.base) === JSON.stringify(other.base) && SAME_MODEL_FACTOR * lossOf(answer) < lossOf(other);

/** Whether a loss is clearly nearer to a training loss than another is. */
const isNearer = (loss: number, than: number, trainingLoss: number | undefined): boolean =>
  trainingLoss !== undefined && AGREEMENT_FACTOR * ratioOf(loss, trainingLoss) < ratioOf(than, trainingLoss);

/** Whether an island's own training loss sides with another island's result, `other`, against its own. */
function isFalse(tx: Transition, island: string, loss: number, other: number): boolean {
  const trainingLoss = trainingLossOf(tx.islandOf(island));
  // Back at the initial model, a training loss is that of a discarded one.
  if (trainingLoss === undefined || 2 * trainingLoss < other || runStepOf(tx.state) === 0) return false;
  return FALSE_FACTOR * loss < Math.min(other, trainingLoss) || loss > FALSE_FACTOR * Math.max(other, trainingLoss);
}

/** Stops believing an island, and suspends it if its result is clearly false. @param isOutvoted by two that agree */
function contradict(tx: Transition, island: string, loss: number, other: number, isOutvoted: boolean): void {
  const isOut = isOutvoted && !tx.settings.open!.hasOwnValidation && ratioOf(loss, other) > OUTVOTED_FACTOR;
  if (isOut || isFalse(tx, island, loss, other)) suspendForResult(tx, island, loss, other);
  if (isTrusted(tx, island)) withdrawResults(tx, island);
  changeConduct(tx, island, { results: 'doubted' });
  if (watchOf(tx).inquiry?.accuser === island) changeWatch(tx, { inquiry: undefined });
}

function suspendForResult(tx: Transition, island: string, loss: number, other: number): void {
  const reason = `its validation loss was ${lossText(loss)} where other islands measured ${lossText(other)}`;
  suspend(tx, island, 'validation', reason);
}

/** Forgets the models that only this island has measured. @param keepsFirst nothing contradicts the initial loss */
export function withdrawResults(tx: Transition, island: string, keepsFirst = false): void {
  const { first, best, confirmed, reference, refuted = [] } = watchOf(tx);
  const kept = <T extends Pick<ValidatedModel, 'witness'>>(model: T | undefined): T | undefined =>
    model?.witness === island ? undefined : model;
  if (![first, best, reference].some((model) => model?.witness === island)) return;
  const since = kept(best) ?? kept(confirmed);
  const steps = { fromStep: since === undefined ? 0 : since.runStep + 1, toStep: tx.state.fragments[0]!.runStep };
  changeWatch(tx, {
    ...{ first: keepsFirst ? first : kept(first), best: since, confirmed: kept(confirmed), reference: kept(reference) },
    refuted: [...refuted, { island, merges: tx.state.merges, ...steps }].slice(-MAX_REFUTED),
  });
  tx.update({ lowest: undefined });
  if (reference?.witness === island) tx.update({ lastLoss: null, lastAccuracy: null });
  if (!keepsFirst && first?.witness === island) tx.update({ firstLoss: null, firstAccuracy: null });
  changeConduct(tx, island, { isProven: false });
  reopenMerges(tx, island);
}

/** Compares a result with the one before it. @returns why it does not count */
function objectionTo(tx: Transition, result: Measurement, isTakeover: boolean): string | undefined {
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
function seconded(tx: Transition, result: Measurement, earlier: Measurement | undefined): Measurement | undefined {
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
 * Whether a loss of an open run rests on one island's word. A private run's only island is its owner's choice.
 * @param model by default, the last validated one
 */
export function isUnconfirmed(settings: RunSettings, state: RunState, model?: Pick<Measurement, 'witness'>): boolean {
  const { witness, isRepeated }: Pick<Measurement, 'witness' | 'isRepeated'> =
    model ?? state.divergence?.reference ?? {};
  return witness !== undefined && isRepeated !== true && blamesIslands({ settings, state });
}

/** Whether a second island has measured a model, or has since reproduced a result of the only one that did. */
export function isConfirmed(
  run: Pick<Transition, 'settings' | 'state'>,
  { witness, merges }: Pick<Measurement, 'witness' | 'merges'>,
): boolean {
  if (witness === undefined || !blamesIslands(run)) return true;
  return merges <= (islandOf(run.state.islands, witness)?.conduct?.confirmedMerges ?? -1);
}

/** Whether the last validation counts for the stop rules. One volunteer's word must not end a public run. */
export const mayStopRun = (tx: Transition): boolean =>
  tx.settings.open?.expectsOthers !== true || isConfirmed(tx, watchOf(tx).reference ?? { merges: 0 });

/** Whether a saved model's loss was measured by an island whose results have been withdrawn since. */
export const isRefuted = (model: ValidatedModel, refuted: ValidatedModel['refuted'] = []): boolean =>
  refuted.some(({ island, merges }) => model.witness === island && model.merges <= merges);
