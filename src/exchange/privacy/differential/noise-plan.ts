import { nearlyExactEpsilon } from './loss-distribution.ts';
import { epsilonByStep, type NoisySteps, noiseForSteps } from './sampled-gaussian.ts';

/** A DP-SGD noise multiplier and step limit that stay within a privacy budget. */
export interface NoisePlan {
  readonly noise: number;
  readonly steps: number;
  /** ε after the last step. */
  readonly epsilon: number;
  /** A fast upper bound on ε after `steps` steps. Before the last step it may be up to 20% too high. */
  epsilonAfter(steps: number): number;
}

export interface Wanted {
  readonly epsilon: number;
  readonly delta: number;
  /** Noise multiplier. Default: the smallest that lets all steps fit the budget. */
  readonly noise?: number | undefined;
}

/** Plans DP-SGD within the budget left after `before`, earlier training on the same data. Undefined if no step fits. */
export function planNoise(
  wanted: Wanted,
  { rate, steps }: Omit<NoisySteps, 'noise'>,
  before: readonly NoisySteps[] = [],
): NoisePlan | undefined {
  const { delta } = wanted;
  const noise = wanted.noise ?? minNoise(wanted, { rate, steps }, before);
  if (noise === undefined) return undefined;
  const exact = (taken: number): number => nearlyExactEpsilon([...before, { noise, rate, steps: taken }], delta);
  const quick = epsilonByStep({ noise, rate }, delta, before);
  const fits = (taken: number): boolean => exact(taken) <= wanted.epsilon;
  // The fast Rényi bound allows slightly fewer steps than the PLD accountant, so start the search there.
  const sure = maxSteps((taken) => quick(taken) <= wanted.epsilon, 0, steps + 1);
  const fitting = fits(steps) ? steps : maxSteps(fits, sure, steps);
  if (fitting === 0) return undefined;
  const epsilon = exact(fitting);
  return { noise, steps: fitting, epsilon, epsilonAfter: (taken) => Math.min(epsilon, quick(taken)) };
}

/** The largest step count that fits, given that `few` fits and `many` does not. Gallops up from `few`, then bisects. */
function maxSteps(fits: (steps: number) => boolean, few: number, many: number): number {
  let [fitting, over] = [few, many];
  for (let ahead = 1 + Math.ceil(few / 8); fitting + ahead < over; ahead *= 2) {
    if (!fits(fitting + ahead)) over = fitting + ahead;
    else fitting += ahead;
  }
  while (over - fitting > 1) {
    const middle = Math.floor((fitting + over) / 2);
    if (fits(middle)) fitting = middle;
    else over = middle;
  }
  return fitting;
}

/** The least noise within ε: starts at the Rényi accountant's safe value, then takes secant steps in log space. */
function minNoise(
  { epsilon, delta }: Wanted,
  steps: Omit<NoisySteps, 'noise'>,
  before: readonly NoisySteps[],
): number | undefined {
  const shareOf = (noise: number): number =>
    Math.log(nearlyExactEpsilon([...before, { ...steps, noise }], delta) / epsilon);
  const previous = before.at(-1);
  if (previous?.rate === steps.rate && previous.steps > 0) return continuedNoise(previous.noise, shareOf);
  let enough = noiseForSteps(epsilon, delta, steps, before);
  if (enough === undefined) return previous && continuedNoise(previous.noise, shareOf);
  let share = shareOf(enough);
  let slope = INITIAL_SLOPE;
  for (let tries = 0; tries < MAX_TRIES && share < -TOLERANCE && Number.isFinite(share); tries++) {
    const next: number = threeDigits(enough * Math.exp((share + TOLERANCE / 2) / slope));
    if (next >= enough) break;
    const found: number = shareOf(next);
    slope = Math.max(0.5, (found - share) / Math.log(enough / next));
    if (found <= 0) [enough, share] = [next, found];
  }
  return enough;
}

/**
 * The noise after a restart or a lost round: as before if that fits, or else raised. The Rényi bound cannot find it late
 * in a run, where that bound exceeds the budget. Undefined if the steps would be little but noise.
 */
function continuedNoise(previous: number, shareOf: (noise: number) => number): number | undefined {
  if (shareOf(previous) <= 0) return previous;
  let [low, high] = [previous, threeDigits(1.25 * previous)];
  while (shareOf(high) > 0) {
    if (high > MAX_NOISE_GROWTH * previous) return undefined;
    [low, high] = [high, threeDigits(2 * high)];
  }
  while (high > 1.03 * low) {
    const middle = threeDigits(Math.sqrt(low * high));
    if (shareOf(middle) <= 0) high = middle;
    else low = middle;
  }
  return high;
}
const MAX_NOISE_GROWTH = 4;

/** Initial slope: ε falls roughly as noise^−p, with p between 1.5 and 3. */
const INITIAL_SLOPE = 2;
const TOLERANCE = 0.005;
const MAX_TRIES = 5;

function threeDigits(noise: number): number {
  const digit = 10 ** (Math.floor(Math.log10(noise)) - 2);
  return Number((Math.ceil(noise / digit) * digit).toPrecision(3));
}
