import { FAR_FACTOR, MAX_LOSS, TOLERANCE } from '../validation/evaluation-answers.ts';
import type { DivergenceWatch, Score } from './state.ts';

/** The paired comparison: each evaluator votes by comparing its latest result with its own earlier ones. Pure. */

export interface Vote {
  readonly island: string;
  /** Its `last` is the result for the model that is being judged. */
  readonly score: Score;
  /** The tokens or examples that both results cover. */
  readonly tokens: number;
}

export interface Ballot {
  readonly votes: readonly Vote[];
  /** The number of islands that have answered, including those without an earlier result. */
  readonly evaluators: number;
  /** Set if evaluators may have data of their own: the islands that were merged between the compared results. */
  readonly contributors?: readonly string[] | undefined;
  readonly run: RunFacts;
}

export interface RunFacts {
  /** The run's initial result, for an evaluator that has missed the initial model. It can only rule out a spike. */
  readonly initial: { readonly loss: number | null; readonly accuracy: number | null };
  /** Differential privacy makes the loss wander. */
  readonly isNoisy: boolean;
  /** In pretraining, a rise is a spike long before it has lost half of the run's progress. */
  readonly isStrict: boolean;
  /** No example has been repeated yet, so a low training loss shows degenerate data, and not overfitting. */
  readonly isFirstEpoch: boolean;
}

/** `worse` is a clear rise that overfitting does not explain. `unclear` includes every split vote. */
export type Verdict = 'better' | 'unclear' | 'worse' | 'spike';

/** A clear rise exceeds the lowest loss by `FAR_FACTOR` and by this margin. */
const MIN_RISE = 0.1;
/** With differential privacy or without a training loss, a spike also exceeds this multiple of the initial loss. */
const NOISY_FACTOR = 2;
/** Overfitting explains no loss above this multiple of the initial loss, or of 1 if that is larger. */
const MAX_OVERFIT_FACTOR = 10;
/** A spike may last this many validations, this many steps and this share of the steps before it, whichever is most. */
const SPIKE_VALIDATIONS = 4;
const SPIKE_STEPS = 100;
const SPIKE_SHARE = 0.05;

export function verdictOf({ votes, evaluators, contributors, run }: Ballot): Verdict {
  const hasMajority = (test: (score: Score) => boolean): boolean => {
    const count = votes.filter(({ score }) => test(score)).length;
    return 2 * count > votes.length && (count > 1 || evaluators === 1);
  };
  const voters = new Set(votes.map(({ island }) => island));
  // A site with other data may raise the loss of all others. It does harm only if its own loss rises too, or if
  // the model is ruined.
  const isUndisputed = (test: (score: Score) => boolean): boolean =>
    contributors === undefined ||
    (votes.every(({ score }) => test(score)) && contributors.every((name) => voters.has(name)));
  const isSpike = (score: Score): boolean => isHigh(score, run) && !overfits(score, run);
  if (
    hasMajority(isSpike) &&
    (hasMajority((score) => isRuinous(score, run)) || isUndisputed((score) => isHigh(score, run)))
  )
    return 'spike';
  const isWorse = (score: Score): boolean => hasRisenClearly(score) && !run.isNoisy && !mayOverfit(score);
  if (hasMajority(isWorse) && isUndisputed(hasRisenClearly)) return 'worse';
  const change = votes.reduce((sum, { score, tokens }) => sum + tokens * (score.last.loss - score.before.loss), 0);
  const objections = votes.filter(({ score }) => score.last.loss > (1 + TOLERANCE) * score.before.loss).length;
  return change < 0 && (contributors !== undefined || 2 * objections < votes.length) ? 'better' : 'unclear';
}

/** Whether an evaluator's loss is above its lowest by more than hardware and precision explain. */
export const hasRisen = ({ last, lowest }: Score): boolean => last.loss > (1 + TOLERANCE) * lowest.loss;

export const hasRisenClearly = ({ last, lowest }: Pick<Score, 'last' | 'lowest'>): boolean =>
  last.loss > Math.max(FAR_FACTOR * lowest.loss, lowest.loss + MIN_RISE);

/** The training loss is unknown, or has twice been below the lowest validation loss. */
export const mayOverfit = ({ training, lowest }: Score): boolean =>
  training?.losses.every((loss) => loss < lowest.loss) ?? true;

/** Whether an evaluator has ever found the model far worse than the initial one. */
export const wasRuined = ({ first, highest }: Score, initialLoss: number | null): boolean =>
  highest.loss > MIN_RISE + NOISY_FACTOR * Math.max(initialLoss ?? first.loss, Math.min(1, first.loss));

const initialOf = ({ first }: Score, { initial }: RunFacts): number => Math.max(first.loss, initial.loss ?? 0);
const isModerate = (score: Score, run: RunFacts): boolean =>
  score.last.loss <= (score.lowest.loss + initialOf(score, run)) / 2;
const isRuinous = (score: Score, run: RunFacts): boolean =>
  score.last.loss >= Math.min(MAX_LOSS, MAX_OVERFIT_FACTOR * Math.max(1, initialOf(score, run)));

/** Whether a clear rise has lost half of the run's progress, and neither noise nor overconfidence explains it. */
function isHigh(score: Score, run: RunFacts): boolean {
  if (!hasRisenClearly(score)) return false;
  if (isRuinous(score, run)) return true;
  const { first, lowest, last } = score;
  if (isModerate(score, run) && !run.isStrict) return false;
  if (run.isNoisy && last.loss <= NOISY_FACTOR * initialOf(score, run)) return false;
  // An overconfident classifier has a high loss, but keeps most of the accuracy that it gained.
  const [before, reached] = [run.initial.accuracy ?? first.accuracy, lowest.accuracy];
  return before === null || reached === null || last.accuracy! <= Math.max(before, (before + reached) / 2);
}

/**
 * The training loss was far below the validation loss already at the best model, and has neither risen nor collapsed.
 * The held-out data then differ from the training data, like the end of an ordered file.
 */
function hasOtherValidationData({ training, lowest }: Score): boolean {
  const { atLowest = lowest.loss, losses = [] } = training ?? {};
  const isSteady = (loss: number): boolean => loss < FAR_FACTOR * atLowest && loss > atLowest / NOISY_FACTOR;
  return FAR_FACTOR * atLowest < lowest.loss && losses.every(isSteady);
}

/** Whether overfitting can explain a high loss. */
function overfits(score: Score, run: RunFacts): boolean {
  const { training, lowest, last } = score;
  if (isRuinous(score, run)) return false;
  if (run.isFirstEpoch) return hasOtherValidationData(score);
  if (training === undefined) return last.accuracy === null || last.loss <= NOISY_FACTOR * initialOf(score, run);
  // Islands partly repair a diverged model in each round, so a large rise needs a training loss that is as much lower.
  return training.losses.some((loss) => loss < (isModerate(score, run) ? lowest.loss : lowest.loss ** 2 / last.loss));
}

/**
 * Counts a validation with a spike.
 * @returns undefined once the spike has lasted too long to pass by itself, and is not recovering
 */
export function spikeAfter(
  before: DivergenceWatch['high'],
  runStep: number,
  loss: number,
  isStrict: boolean,
): DivergenceWatch['high'] {
  const start = { sinceStep: runStep, validations: 1, peak: loss };
  if (before === undefined) return start;
  if (Math.min(before.peak, loss) >= MAX_LOSS) return undefined;
  const high = { ...before, validations: before.validations + 1, peak: Math.max(before.peak, loss) };
  // A rollback repairs at once what a long pretraining run would take days to recover from.
  const minSteps = Math.max(SPIKE_STEPS, isStrict ? 0 : SPIKE_SHARE * high.sinceStep);
  if (high.validations < SPIKE_VALIDATIONS || runStep - high.sinceStep < minSteps) return high;
  return !isStrict && loss < (1 - TOLERANCE) * high.peak ? start : undefined;
}
