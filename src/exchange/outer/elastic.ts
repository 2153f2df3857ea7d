/**
 * The rule of `outer.elastic`: the outer step and the length of a round for any number of islands. The mean of N updates
 * moves no farther than one of them, but uses up N times the data, so the outer step has to make up the distance. The
 * constants are measured (docs/design/decisions.md, "Elastic merges").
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

/**
 * A steady update is amplified by η / (1 − μ) = islands ^ `gainExponent`, as far as `maxRate` allows. AdamW has a long
 * momentum of its own, and tolerates little more.
 */
const FINE_TUNE = {
  muon: { gainExponent: 0.65, maxMomentum: 0.7, maxRate: 1.1 },
  adamw: { gainExponent: 0.35, maxMomentum: 0.2, maxRate: 1.3 },
} as const;

/** The factor by which merges of this many islands amplify a change that all of their updates have in common. */
export const fineTuneGain = (optimizer: FineTuneOptimizer, islands: number): number =>
  islands ** FINE_TUNE[optimizer].gainExponent;

/** The default `outer.maxInnerRateFactor`. Higher factors were not measured. */
export const MAX_INNER_RATE_FACTOR = 2;

/**
 * The factor of the inner learning rate. Islands that share the data multiply the batch and divide the steps, and a
 * stable outer step makes up for only part of that.
 */
export const innerRateFactor = (islands: number, max: number): number =>
  isLone(islands) ? 1 : twoDecimals(Math.min(max, Math.sqrt(islands)));

/** Momentum takes this many rounds to pay off in full. A run with fewer gets a higher η in its place. */
const MOMENTUM_ROUNDS = 32;
/** Nesterov's step on islands that reach their optimum is stable for η < 2(1 + μ) / (1 + 2μ), which is above this. */
const MAX_SHORT_RUN_RATE = 1.4;

/**
 * A run of very few steps has rounds of one Muon step, whose norm is fixed. η then only scales the inner learning rate,
 * and may grow further with the square root of the batch, up to twofold.
 */
const singleStepBoost = (islands: number, rounds: number): number =>
  Math.min(2, Math.sqrt(islands)) ** Math.max(0, 1 - rounds / MOMENTUM_ROUNDS);

/**
 * @param islands effective islands in the merge
 * @param rounds that the whole run would have at this round's length
 * @param innerSteps that length
 */
export function fineTuneRates(
  optimizer: FineTuneOptimizer,
  islands: number,
  rounds = MOMENTUM_ROUNDS,
  innerSteps?: number,
): OuterRates {
  if (isLone(islands)) return PLAIN_AVERAGE;
  const { maxMomentum, maxRate } = FINE_TUNE[optimizer];
  const buildUp = Math.sqrt(Math.min(1, rounds / MOMENTUM_ROUNDS));
  const momentum = maxMomentum * (1 - 1 / islands ** 2) * buildUp;
  const limit = buildUp * maxRate + (1 - buildUp) * MAX_SHORT_RUN_RATE;
  const rate = Math.min(limit, fineTuneGain(optimizer, islands) * (1 - momentum));
  const boost = optimizer === 'muon' && innerSteps === 1 ? singleStepBoost(islands, rounds) : 1;
  return { rate: twoDecimals(boost * rate), momentum: twoDecimals(momentum) };
}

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
