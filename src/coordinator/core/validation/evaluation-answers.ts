import type { EvaluationPart, LimitedLoss, PartAnswer } from './evaluation-state.ts';

/**
 * Cross-checks the validation losses that islands report. The validation set is cut into equal parts, so parts have
 * similar losses, and one part has the same loss on any island. An outlier is evaluated again by a second island; if
 * the two differ, a third decides by median. Extra work is done only for suspicious results.
 *
 * This holds unless two of a part's three evaluators are malicious. With fewer than three islands, only the fixed
 * bounds apply.
 */

/** Nats per token or example; no useful model has a higher loss. */
export const MAX_LOSS = 1_000;
/** Relative tolerance between two evaluations of one part, for different hardware and precision. */
export const TOLERANCE = 0.02;
/** Losses that differ by this factor are far apart. A part that is so far from the median is evaluated again. */
export const FAR_FACTOR = 1.25;
/** An unconfirmed part's loss is clamped at this factor from the median. */
const CLAMP_FACTOR = 2;
/** With fewer islands, a malicious one could be the median. */
export const MIN_ISLANDS = 3;

/** A part may be empty (loss 0 over 0 tokens), if few documents are held out or a prompt fills the context. */
export const isPlausible = ({ lossSum, tokens, correct }: PartAnswer): boolean =>
  Number.isSafeInteger(tokens) &&
  tokens >= 0 &&
  lossSum >= 0 &&
  lossSum <= MAX_LOSS * tokens &&
  (correct ?? 0) <= tokens;

/** Initial evaluators per part: two if a stop rule depends on the result, or if there are too few parts to compare. */
export const initialEvaluators = (parts: number, islands: number, decides: boolean): number =>
  islands >= MIN_ISLANDS && (decides || parts < MIN_ISLANDS) ? 2 : 1;

/** The accepted result of a part: the median loss, or the larger of two. */
export function acceptedAnswer({ answers }: EvaluationPart): PartAnswer {
  const byLoss = answers.toSorted((a, b) => lossOf(a) - lossOf(b));
  return byLoss[Math.floor(byLoss.length / 2)]!;
}

/** Results that contradict the median, once three islands have evaluated the part. */
export const outliers = (part: EvaluationPart): readonly PartAnswer[] => {
  const accepted = acceptedAnswer(part);
  const isOut = (answer: PartAnswer): boolean =>
    answer.tokens !== accepted.tokens || isApart(lossOf(answer), lossOf(accepted), FAR_FACTOR);
  return part.answers.length < MIN_ISLANDS ? [] : part.answers.filter(isOut);
};

/** Whether a part's only evaluator reports it as empty. */
const isEmptyForOne = ({ answers }: EvaluationPart): boolean => answers.length === 1 && answers[0]!.tokens === 0;

export function requestRechecks(
  parts: readonly EvaluationPart[],
  islands: number,
  knownTokens: readonly number[],
): readonly EvaluationPart[] {
  if (islands < MIN_ISLANDS) return parts.map((part) => (isEmptyForOne(part) ? { ...part, wanted: 2 } : part));
  const accepted = parts.map(acceptedAnswer);
  const many = accepted.length >= MIN_ISLANDS;
  const [loss, tokens, medianAccuracy] = [
    median(accepted.map(lossOf)),
    median(accepted.map((a) => a.tokens)),
    median(accepted.map(accuracyOf)),
  ];
  return parts.map((part, index) => {
    const answer = accepted[index]!;
    if (part.answers.length === 2)
      return areAlike(part.answers[0]!, part.answers[1]!) ? part : { ...part, wanted: MIN_ISLANDS };
    if (part.answers.length > 2) return part;
    const odd =
      (knownTokens[index] !== undefined && knownTokens[index] !== answer.tokens) ||
      (many &&
        (isApart(lossOf(answer), loss, FAR_FACTOR) ||
          isApart(answer.tokens, tokens, CLAMP_FACTOR) ||
          Math.abs(accuracyOf(answer) - medianAccuracy) > FAR_FACTOR - 1));
    return odd ? { ...part, wanted: 2 } : part;
  });
}

export interface ValidationResult {
  /** The mean validation loss over all examples or tokens, unless `limited` says that outliers were clamped. */
  readonly loss: number;
  readonly tokens: number;
  readonly accuracy: number | null;
  /** The mean with every part clamped, which one malicious island cannot move far. Used by stop rules. */
  readonly robustLoss: number;
  readonly limited?: LimitedLoss;
}

/**
 * The weighted mean over all parts. With three or more parts, an unconfirmed outlier is clamped to between half and
 * twice the median loss, and to twice the median size.
 *
 * @param own whether each part is a federation site's private data; those differ naturally and are never clamped
 * @returns undefined if all parts are empty
 */
export function combineParts(parts: readonly EvaluationPart[], own = false): ValidationResult | undefined {
  const counted = parts.filter((part) => acceptedAnswer(part).tokens > 0);
  if (counted.length === 0) return undefined;
  const accepted = counted.map(acceptedAnswer);
  const bounded = withinBounds(accepted);
  const reported = accepted.map((answer, i) => (own || isConfirmed(counted[i]!) ? answer : bounded[i]!));
  const limitedParts = reported.filter((answer, i) => answer !== accepted[i]).length;
  return {
    ...meanOf(reported),
    robustLoss: meanOf(bounded).loss,
    ...(limitedParts === 0 ? {} : { limited: { parts: limitedParts, unlimitedLoss: meanOf(accepted).loss } }),
  };
}

export const isConfirmed = ({ answers }: EvaluationPart): boolean =>
  answers.length >= 2 && answers.every((answer) => areAlike(answer, answers[0]!));

/** Clamps outliers. A result within the bounds is returned as the same object. */
function withinBounds(answers: readonly PartAnswer[]): readonly PartAnswer[] {
  if (answers.length < MIN_ISLANDS) return answers;
  const [loss, size] = [median(answers.map(lossOf)), median(answers.map(({ tokens }) => tokens))];
  return answers.map((answer) => {
    const tokens = Math.min(answer.tokens, CLAMP_FACTOR * size);
    const between = Math.min(Math.max(lossOf(answer), loss / CLAMP_FACTOR), CLAMP_FACTOR * loss);
    const asItIs = tokens === answer.tokens && between === lossOf(answer);
    const correct = answer.correct === null ? null : (answer.correct / answer.tokens) * tokens;
    return asItIs ? answer : { ...answer, tokens, correct, lossSum: between * tokens };
  });
}

function meanOf(answers: readonly PartAnswer[]): Pick<ValidationResult, 'loss' | 'tokens' | 'accuracy'> {
  const tokens = answers.reduce((sum, answer) => sum + answer.tokens, 0);
  const counted = answers.every(({ correct }) => correct !== null);
  return {
    loss: answers.reduce((sum, { lossSum }) => sum + lossSum, 0) / tokens,
    tokens,
    accuracy: counted ? answers.reduce((sum, { correct }) => sum + correct!, 0) / tokens : null,
  };
}

const lossOf = ({ lossSum, tokens }: PartAnswer): number => lossSum / Math.max(1, tokens);
/** The accuracy, or −1 if the task has none. */
const accuracyOf = ({ correct, tokens }: PartAnswer): number => (correct === null ? -1 : correct / Math.max(1, tokens));

const isApart = (value: number, middle: number, factor: number): boolean =>
  value > factor * middle || factor * value < middle;

const areAlike = (a: PartAnswer, b: PartAnswer): boolean =>
  a.tokens === b.tokens &&
  !isApart(lossOf(a), lossOf(b), 1 + TOLERANCE) &&
  Math.abs(accuracyOf(a) - accuracyOf(b)) <= TOLERANCE;

const median = (values: readonly number[]): number => values.toSorted((a, b) => a - b)[values.length >> 1]!;
