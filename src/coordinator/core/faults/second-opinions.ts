import type { Transition } from '../transition.ts';
import { acceptedAnswer, MAX_LOSS } from '../validation/evaluation-answers.ts';
import type { Evaluation, EvaluationPart, PartAnswer } from '../validation/evaluation-state.ts';
import { combineSources } from '../validation/source-losses.ts';
import {
  AGREEMENT_FACTOR,
  contradict,
  isFalse,
  isNearer,
  isTrusted,
  ratioOf,
  SAME_MODEL_FACTOR,
} from './confirmation.ts';
import { trainingLossOf } from './suspension.ts';

/** Compares the islands of one validation in an open run: asks a second island where needed, and settles disputes. */

/** In a public run, an island's parts are measured again if they move the result by this factor. */
const DECISIVE_FACTOR = 1.02;

const lossOf = ({ lossSum, tokens }: PartAnswer): number => lossSum / tokens;
export const scoredAnswers = ({ answers }: EvaluationPart): readonly PartAnswer[] =>
  answers.filter(({ tokens }) => tokens > 0);

export const checksValidations = (tx: Transition): boolean =>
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

/** Finds the islands that others contradict on the same part. Of two answers, one is dropped only for a reason. */
export function settleDisputes(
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
