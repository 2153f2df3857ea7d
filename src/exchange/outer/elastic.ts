/**
 * The rules of `outer.elastic` for any number of islands. The mean of N updates moves no farther than one of them, but
 * uses up N times the data. A fine-tune makes up the distance with its inner learning rate, and a new model with its
 * outer step. The constants are measured (docs/design/decisions.md).
 */
import type { OuterSettings } from './settings.ts';

/** Outer Nesterov learning rate η and momentum μ. */
export interface OuterRates {
  readonly rate: number;
  readonly momentum: number;
  /** If set, the output matrix and the norm weights move by this multiple of Δ instead (`plain-tensors.ts`). */
  readonly plainRate?: number | undefined;
}

export type FineTuneOptimizer = 'muon' | 'adamw';

/** The outer step that takes the mean of the islands' weights, or the weights of a lone island. */
export const PLAIN_AVERAGE: OuterRates = { rate: 1, momentum: 0 };

/** The number of equal updates whose mean has the variance of this weighted mean (Kish's effective sample size). */
export function effectiveIslands(weights: readonly number[]): number {
  const total = weights.reduce((sum, weight) => sum + weight, 0);
  return total === 0 ? 1 : total ** 2 / weights.reduce((sum, weight) => sum + weight ** 2, 0);
}

/** An island with about nine tenths of the weight counts as alone. */
export const isLone = (islands: number): boolean => islands < 1.25;

/** The default `outer.gainExponent`: the mean of N independent updates has 1/√N of their norm. */
export const GAIN_EXPONENT = 0.5;
/** One island's outer step in pretraining, which beats a plain training loop (MuLoCo, arXiv 2505.23725). */
const LONE_PRETRAINING: OuterRates = { rate: 0.6, momentum: 0.5 };
/** The share of the gain's exponent that goes into η. The rest goes into μ, which acts later but averages out noise. */
const RATE_SHARE = 2 / 3;
/** Below 4/3, Nesterov's step is stable with any momentum, also on islands that reach their optimum. */
const MAX_PRETRAINING_RATE = 1.3;
/** The gain was not measured with more islands. */
const MAX_GAIN_ISLANDS = 16;

/** The outer step of a new model, for any effective number of islands. Its gain is one island's times islands^p. */
export function pretrainingRates(islands: number, gainExponent: number): OuterRates {
  const growth = Math.min(islands, MAX_GAIN_ISLANDS) ** gainExponent;
  const gain = (growth * LONE_PRETRAINING.rate) / (1 - LONE_PRETRAINING.momentum);
  const rate = Math.min(MAX_PRETRAINING_RATE, LONE_PRETRAINING.rate * growth ** RATE_SHARE);
  return { rate: twoDecimals(rate), momentum: twoDecimals(1 - rate / gain) };
}

/** An island with at least this fraction of the fastest one's steps counts fully. Larger ratios were not measured. */
const FULL_SHARE_SPEED = 1 / 4;

/**
 * Each island's weight in a fine-tune's merge. A faster island's update is already longer, so the mean is plain. A far
 * slower island counts less, or a fast one would take long rounds at a high learning rate for little gain.
 */
export function sharesOf(steps: readonly number[]): readonly number[] {
  const full = FULL_SHARE_SPEED * steps.reduce((max, each) => Math.max(max, each), 1);
  return steps.map((each) => Math.min(1, each / full));
}

/**
 * The factor of a fine-tune's inner learning rate, with which a merge moves as far as one machine would in all the
 * islands' steps. With the default outer step, it is the number of islands.
 *
 * @param steps each island's steps in the round
 */
export function innerRateFactor(
  steps: readonly number[],
  { rate, momentum, maxInnerRateFactor = 1 }: Pick<OuterSettings, 'rate' | 'momentum' | 'maxInnerRateFactor'>,
): number {
  const shares = sharesOf(steps);
  const meanSteps = sumOf(steps.map((each, i) => each * shares[i]!)) / sumOf(shares);
  const outerGain = Math.max(1, rate / (1 - momentum));
  return twoDecimals(Math.min(maxInnerRateFactor, Math.max(1, sumOf(steps) / meanSteps / outerGain || 1)));
}

/** Beyond this many islands, outer momentum gained nothing on published bases. */
const MAX_MOMENTUM_ISLANDS = 4;

/**
 * A fine-tune's outer step: the plain mean, unless the ceiling of the inner learning rate leaves much of the distance.
 * Momentum then makes up the square root of the rest, because the whole overshoots.
 */
export function fineTuneRates(islands: number, maxInnerRateFactor: number): OuterRates {
  const rest = Math.max(1, Math.min(islands, MAX_MOMENTUM_ISLANDS) / maxInnerRateFactor);
  return { rate: 1, momentum: twoDecimals(1 - 1 / Math.sqrt(rest)) };
}

const sumOf = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0);
const twoDecimals = (value: number): number => Number(value.toFixed(2));

/**
 * Twice as many rounds gain about as much as two seeds differ, for twice the traffic.
 *
 * The batch size does not follow the islands. Halving it gained 0.007 nats with eight islands and lost up to 0.013 with
 * four (one seed), and a job's steps would depend on islands that it may never have.
 */
const MIN_ROUNDS = 64;

/**
 * Each island's steps in a round, if `islands` share the run's `totalSteps`. Rounds only get shorter, so the limits that
 * follow from `outer.innerSteps` hold.
 */
export function elasticInnerSteps(
  { elastic, innerSteps }: Pick<OuterSettings, 'elastic' | 'innerSteps'>,
  totalSteps: number | undefined,
  islands: number,
): number {
  if (elastic !== true || totalSteps === undefined || islands < 2) return innerSteps;
  return Math.min(innerSteps, Math.max(1, Math.round(totalSteps / islands / MIN_ROUNDS)));
}

/** The default `outer.targetRounds`. */
export const TARGET_ROUNDS = 256;
/** A round of one step that overlaps its merge would train on stale weights alone. */
const MIN_SHORTENED_STEPS = 2;

/**
 * The shortest round of a measured schedule. A lone island gains nothing from more merges.
 *
 * @param usualSteps a round of the step-count schedule
 * @param runSteps each island's steps in the whole run
 */
export function shortestRound(
  { targetRounds }: Pick<OuterSettings, 'targetRounds'>,
  usualSteps: number,
  runSteps: number,
  islands: number,
): number {
  if (targetRounds === undefined || islands < 2) return usualSteps;
  return Math.min(usualSteps, Math.max(MIN_SHORTENED_STEPS, Math.round(runSteps / targetRounds)));
}
