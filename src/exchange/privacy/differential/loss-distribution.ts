import { lossBound, type NoisySteps } from './sampled-gaussian.ts';

/**
 * Tight ε at δ by privacy loss distribution (PLD) accounting. The privacy loss is the log-likelihood ratio of an
 * outcome with and without one example. Losses add across steps, so their distributions are convolved by FFT (Koskela,
 * Jälkö and Honkela, arXiv 1906.03049).
 *
 * The discretization is pessimistic: mass between two grid points is split between them so that its probability is
 * preserved both with and without the example ("connect the dots", Doroshenko et al., arXiv 2207.04380).
 */
export function nearlyExactEpsilon(done: readonly NoisySteps[], delta: number): number {
  const steps = done.filter(({ rate, steps: count }) => rate > 0 && count > 0);
  if (steps.length === 0) return 0;
  // Privacy losses above this bound are so rare that their whole probability is added to δ.
  const maxLoss = lossBound(steps, RARE * delta);
  const spacing = (2 * maxLoss) / GRID_POINTS;
  const either = ['taken out', 'added'].map((example) => {
    const sum = composed(steps, example === 'taken out', spacing);
    return epsilonOf(sum, spacing, (1 - 2 * RARE) * delta);
  });
  return Math.max(...either);
}
const GRID_POINTS = 2 ** 15;
const RARE = 1e-4;

/** A privacy loss distribution: probabilities at grid points from −`GRID_POINTS` / 2 up, and the mass above them. */
interface Losses {
  readonly chances: Float64Array;
  readonly beyond: number;
}

function composed(done: readonly NoisySteps[], isRemoved: boolean, spacing: number): Losses {
  const product: Complex = { real: new Float64Array(GRID_POINTS).fill(1), imaginary: new Float64Array(GRID_POINTS) };
  let beyond = 0;
  for (const { noise, rate, steps } of done) {
    const one = lossesOfStep(noise, rate, isRemoved, spacing);
    beyond += steps * one.beyond;
    // Move privacy loss 0 to index 0, so that convolution adds indices as composition adds losses.
    const transformed = { real: fftShift(one.chances), imaginary: new Float64Array(GRID_POINTS) };
    fourier(transformed);
    multiplyByPower(product, transformed, steps);
  }
  fourier(product);
  const { real } = product;
  const chances = fftShift(
    Float64Array.from(real, (_, i) => Math.max(0, real[(GRID_POINTS - i) % GRID_POINTS]! / GRID_POINTS)),
  );
  return { chances, beyond };
}

/** Swaps the two halves of an array. */
function fftShift(numbers: Float64Array): Float64Array {
  const half = numbers.length / 2;
  const result = new Float64Array(numbers.length);
  result.set(numbers.subarray(half), 0);
  result.set(numbers.subarray(0, half), half);
  return result;
}

function multiplyByPower(product: Complex, factor: Complex, power: number): void {
  for (let i = 0; i < GRID_POINTS; i++) {
    const length = Math.hypot(factor.real[i]!, factor.imaginary[i]!) ** power;
    const angle = Math.atan2(factor.imaginary[i]!, factor.real[i]!) * power;
    const [x, y] = [length * Math.cos(angle), length * Math.sin(angle)];
    const [a, b] = [product.real[i]!, product.imaginary[i]!];
    product.real[i] = a * x - b * y;
    product.imaginary[i] = a * y + b * x;
  }
}

/**
 * PLD of one step. The outcome is x ~ N(0, z²) without the example; with it, x ~ N(1, z²) with sampling probability q.
 * The loss ln(1 − q + q exp((2x − 1) / 2z²)) is monotonic in x, so each grid point maps to one x.
 */
function lossesOfStep(noise: number, rate: number, isRemoved: boolean, spacing: number): Losses {
  const chances = new Float64Array(GRID_POINTS);
  const half = GRID_POINTS / 2;
  const outcomeAt = (loss: number): number => {
    const odds = (Math.expm1(loss) + rate) / rate;
    return odds <= 0 ? Number.NEGATIVE_INFINITY : noise * noise * Math.log(odds) + 0.5;
  };
  let beyond = 0;
  let before = Number.NEGATIVE_INFINITY;
  for (let place = -half; place <= half; place++) {
    // The last interval is unbounded.
    const x = place === half ? Number.POSITIVE_INFINITY : outcomeAt(place * spacing);
    if (x === before) continue;
    const without = normalMass(before / noise, x / noise);
    const given = (1 - rate) * without + rate * normalMass((before - 1) / noise, (x - 1) / noise);
    before = x;
    const [own, other] = isRemoved ? [given, without] : [without, given];
    const lower = isRemoved ? place - 1 : -place;
    // Losses below the grid are rounded up to its first point. Losses above it count as infinite.
    if (lower < -half) chances[0]! += own;
    else if (lower + 1 >= half) beyond += own;
    else {
      const share = (own - other * Math.exp(lower * spacing)) / -Math.expm1(-spacing);
      const upper = Math.min(own, Math.max(0, share));
      chances[lower + half]! += own - upper;
      chances[lower + 1 + half]! += upper;
    }
  }
  return { chances, beyond };
}

/** The smallest ε for which δ(ε) = Σ over losses l > ε of P(l) (1 − exp(ε − l)) is at most `delta`. */
function epsilonOf({ chances, beyond }: Losses, spacing: number, delta: number): number {
  const half = GRID_POINTS / 2;
  // Scan from the largest loss down, accumulating Σ P(l) and Σ P(l) exp(−l).
  let [sum, weighted] = [beyond, 0];
  for (let place = half - 1; place >= 0; place--) {
    const loss = place * spacing;
    if (sum - Math.exp(loss) * weighted > delta) {
      // Between this grid point and the next, δ(ε) = sum − exp(ε) · weighted.
      return Math.log((sum - delta) / weighted);
    }
    sum += chances[place + half]!;
    weighted += chances[place + half]! * Math.exp(-loss);
  }
  return 0;
}

/** P(from < x < to) for a standard normal x. */
function normalMass(from: number, to: number): number {
  if (from >= 0) return upperTail(from) - upperTail(to);
  return to <= 0 ? upperTail(-to) - upperTail(-from) : 1 - upperTail(-from) - upperTail(to);
}

/** P(x > z) for z ≥ 0: by the series of the integral near 0, and by Laplace's continued fraction far out (Abramowitz and Stegun, 26.2.11 and 26.2.14). */
function upperTail(z: number): number {
  if (z > 38) return 0;
  const density = Math.exp((-z * z) / 2) / Math.sqrt(2 * Math.PI);
  if (z < 3) {
    let [term, sum] = [z, z];
    for (let n = 3; term > 1e-17 * sum; n += 2) {
      term *= (z * z) / n;
      sum += term;
    }
    return 0.5 - density * sum;
  }
  let fraction = z;
  for (let k = 60; k > 0; k--) fraction = z + k / fraction;
  return density / fraction;
}

export interface Complex {
  readonly real: Float64Array;
  readonly imaginary: Float64Array;
}

/** In-place FFT (Cooley and Tukey 1965); length n is a power of two. Applied twice, it reverses and scales by n. */
export function fourier({ real, imaginary }: Complex): void {
  const count = real.length;
  for (let i = 1, reversed = 0; i < count; i++) {
    let bit = count >> 1;
    for (; (reversed & bit) !== 0; bit >>= 1) reversed ^= bit;
    reversed ^= bit;
    if (i >= reversed) continue;
    [real[i], real[reversed]] = [real[reversed]!, real[i]!];
    [imaginary[i], imaginary[reversed]] = [imaginary[reversed]!, imaginary[i]!];
  }
  const cosines = Float64Array.from({ length: count / 2 }, (_, i) => Math.cos((2 * Math.PI * i) / count));
  const sines = Float64Array.from({ length: count / 2 }, (_, i) => -Math.sin((2 * Math.PI * i) / count));
  for (let half = 1; half < count; half *= 2) {
    const stride = count / (2 * half);
    for (let begin = 0; begin < count; begin += 2 * half) {
      for (let i = begin, k = 0; i < begin + half; i++, k += stride) {
        const other = i + half;
        const x = real[other]! * cosines[k]! - imaginary[other]! * sines[k]!;
        const y = real[other]! * sines[k]! + imaginary[other]! * cosines[k]!;
        real[other] = real[i]! - x;
        imaginary[other] = imaginary[i]! - y;
        real[i]! += x;
        imaginary[i]! += y;
      }
    }
  }
}
