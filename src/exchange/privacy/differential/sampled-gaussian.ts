/**
 * Example-level privacy accounting for DP-SGD: Rényi differential privacy of the sampled Gaussian mechanism (Mironov,
 * Talwar and Zhang, arXiv 1908.10530). Each step samples examples independently and adds noise to the sum of their
 * clipped gradients.
 */
export interface NoisySteps {
  /** Noise multiplier z: standard deviation divided by the clipping norm. */
  readonly noise: number;
  /** Sampling probability q of each example. */
  readonly rate: number;
  readonly steps: number;
}

/** Rényi orders α from 1.04 to 1,024, dense enough to come within 0.1% of the optimum. */
const ORDERS = Array.from({ length: 465 }, (_, i) => 1 + 2 ** ((i - 144) / 32));

/** ε at δ after all these steps on the same data. Rényi divergences add at each order. */
export function epsilonOfSteps(done: readonly NoisySteps[], delta: number): number {
  return minEpsilon(divergencesOf(done), delta);
}

/** Returns ε as a function of the number of further identical steps. */
export function epsilonByStep(
  { noise, rate }: Omit<NoisySteps, 'steps'>,
  delta: number,
  before: readonly NoisySteps[],
) {
  const earlier = divergencesOf(before);
  const each = divergencesOf([{ noise, rate, steps: 1 }]);
  return (steps: number): number =>
    minEpsilon(
      earlier.map((sum, i) => sum + steps * each[i]!),
      delta,
    );
}

/**
 * The smallest noise multiplier that keeps the steps within ε, rounded up to three significant digits.
 *
 * @returns undefined if `before` has already used up the budget
 */
export function noiseForSteps(
  epsilon: number,
  delta: number,
  { rate, steps }: Omit<NoisySteps, 'noise'>,
  before: readonly NoisySteps[] = [],
): number | undefined {
  const earlier = divergencesOf(before);
  const suffices = (noise: number): boolean => {
    const own = divergencesOf([{ noise, rate, steps }]);
    return (
      minEpsilon(
        own.map((sum, i) => sum + earlier[i]!),
        delta,
      ) <= epsilon
    );
  };
  let [low, high] = [MIN_NOISE_MULTIPLIER, MAX_NOISE_MULTIPLIER];
  if (!suffices(high)) return undefined;
  while (high / low > 1.0005) {
    const middle = Math.sqrt(low * high);
    if (suffices(middle)) high = middle;
    else low = middle;
  }
  const digit = 10 ** (Math.floor(Math.log10(high)) - 2);
  return Number((Math.ceil(high / digit) * digit).toPrecision(3));
}
/** Search range of the noise multiplier. Below it, integration is slow and ε is too large to be meaningful. */
export const MIN_NOISE_MULTIPLIER = 0.2;
export const MAX_NOISE_MULTIPLIER = 1e5;

/** Total Rényi divergence per order. It grows with the order, so slow high orders are skipped once it is too large. */
function divergencesOf(done: readonly NoisySteps[], orders = ORDERS): readonly number[] {
  let last = 0;
  return orders.map((order) => {
    if (last > USELESS) return USELESS * USELESS;
    last = done.reduce((sum, { noise, rate, steps }) => sum + steps * renyi(order, noise, rate), 0);
    return last;
  });
}
const USELESS = 1e4;

/** A bound that the total privacy loss exceeds with probability at most `chance` (Markov's inequality on moments). */
export function lossBound(done: readonly NoisySteps[], chance: number): number {
  const divergences = divergencesOf(done, FEW_ORDERS);
  return Math.min(...FEW_ORDERS.map((order, i) => divergences[i]! - Math.log(chance) / (order - 1)));
}
const FEW_ORDERS = ORDERS.filter((_, i) => i % 16 === 0);

/** Canonne, Kamath and Steinke, arXiv 2004.00010, proposition 12. */
function minEpsilon(divergences: readonly number[], delta: number): number {
  if (divergences.every((sum) => sum === 0)) return 0;
  const bounds = ORDERS.map(
    (order, i) => divergences[i]! + Math.log1p(-1 / order) - Math.log(delta * order) / (order - 1),
  );
  return Math.max(0, Math.min(...bounds));
}

/**
 * D_α = ln(A) / (α − 1) of one step, where A is the mean over x ~ N(0, z²) of ((1 − q) + q exp((2x − 1) / 2z²))^α
 * (section 3.1, which also shows that the reverse divergence is never larger). The trapezoidal rule converges
 * exponentially on such integrals, for integer and fractional α.
 */
function renyi(order: number, noise: number, rate: number): number {
  const variance = noise * noise;
  if (rate === 0) return 0;
  if (rate === 1) return order / (2 * variance);
  const step = Math.min(noise / 4, variance / 2);
  const exponents: number[] = [];
  // The integrand is concentrated around 0 and around the Rényi order α, so integrate over that range.
  for (let x = -REACH * noise; x <= order + REACH * noise; x += step) {
    const above = (2 * x - 1) / (2 * variance);
    // ln(1 − q + q eᵃ), computed so that eᵃ cannot overflow.
    const logMix =
      above > 0 ? above + Math.log(rate + (1 - rate) * Math.exp(-above)) : Math.log1p(rate * Math.expm1(above));
    exponents.push((-x * x) / (2 * variance) + order * logMix);
  }
  const highest = exponents.reduce((max, exponent) => Math.max(max, exponent), Number.NEGATIVE_INFINITY);
  const sum = exponents.reduce((all, exponent) => all + Math.exp(exponent - highest), 0);
  const logMean = highest + Math.log((sum * step) / (noise * Math.sqrt(2 * Math.PI)));
  return Math.max(0, logMean) / (order - 1);
}
const REACH = 12;
