import { HelioError } from '../../../util/errors.ts';

/**
 * Fast Gaussian noise for DP-SGD: 200,000 values in a few milliseconds. Values are rounded to a grid and the noise is
 * an integer number of grid steps, because floating-point noise leaks the value that it hides (Mironov, CCS 2012).
 *
 * A sample is x + m y + m² z, where x, y and z are discrete Gaussians with σ₀ = 2 m. The sum matches a discrete
 * Gaussian with σ = σ₀ √(1 + m² + m⁴) to within a factor of 1 ± 10⁻³⁰ per probability (Micciancio and Walter, CRYPTO
 * 2017, eprint 2017/259). Over 10¹⁵ samples, the extra privacy loss is below any practical δ.
 *
 * x, y and z come from a cumulative table with 128-bit precision. Most lookups need 16 random bits, some 48, and very
 * few all 128.
 */

/** Fills a buffer with cryptographically secure random bytes. */
export type RandomBytes = (into: Uint8Array<ArrayBuffer>) => void;

export const SMALL_DEVIATION = 256;
export const MULTIPLIER = 128;
/** σ in grid steps. */
const DEVIATION_STEPS = SMALL_DEVIATION * Math.sqrt(1 + MULTIPLIER ** 2 + MULTIPLIER ** 4);

/**
 * Standard deviation for noise multiplier `noise` and clipping norm `longest`, allowing for rounding to the grid.
 *
 * @param count number of values; rounding can change each by one grid step
 * @throws HelioError HELIO-1002 if the rounding error would exceed the clipping norm
 */
export function deviationFor(noise: number, longest: number, count: number): number {
  const rounding = (noise * Math.sqrt(count)) / DEVIATION_STEPS;
  if (rounding >= 0.5)
    throw new HelioError(
      'HELIO-1002',
      `Noise multiplier ${noise} is too large to train ${count} parameters.`,
      'Choose a larger epsilon, or train fewer parameters (model.lora).',
    );
  return (noise * longest) / (1 - rounding);
}

/** Rounds values to the grid and adds noise with this standard deviation, in place. */
export function addNoise(numbers: Float32Array, deviation: number, random: RandomBytes): void {
  table ??= makeTable();
  const step = deviation / DEVIATION_STEPS;
  const more = new MoreBits(random);
  const bits = new Uint16Array(3 * Math.min(numbers.length, NUMBERS_AT_ONCE));
  for (let begin = 0; begin < numbers.length; begin += NUMBERS_AT_ONCE) {
    const part = numbers.subarray(begin, begin + NUMBERS_AT_ONCE);
    random(new Uint8Array(bits.buffer, 0, 6 * part.length));
    addSteps(part, step, bits, table, more);
  }
}

/** @param bits three random 16-bit words per value */
function addSteps(numbers: Float32Array, step: number, bits: Uint16Array, known: Table, more: MoreBits): void {
  const { decided } = known;
  const perStep = 1 / step;
  for (let i = 0, at = 0; i < numbers.length; i++, at += 3) {
    let x = decided[bits[at]!]!;
    let y = decided[bits[at + 1]!]!;
    let z = decided[bits[at + 2]!]!;
    if (x >= UNDECIDED) x = decide(bits[at]!, known, more);
    if (y >= UNDECIDED) y = decide(bits[at + 1]!, known, more);
    if (z >= UNDECIDED) z = decide(bits[at + 2]!, known, more);
    const noise = x + MULTIPLIER * (y + MULTIPLIER * z);
    numbers[i] = (Math.floor(numbers[i]! * perStep + 0.5) + noise) * step;
  }
}
/** Web Crypto returns at most 64 KiB per call. */
const NUMBERS_AT_ONCE = 10_000;

/** Supplies extra 16-bit words for lookups that the first 16 bits do not decide. */
class MoreBits {
  readonly #random: RandomBytes;
  readonly #words = new Uint16Array(1024);
  #taken = this.#words.length;

  constructor(random: RandomBytes) {
    this.#random = random;
  }

  next(): number {
    if (this.#taken === this.#words.length) {
      this.#random(new Uint8Array(this.#words.buffer));
      this.#taken = 0;
    }
    return this.#words[this.#taken++]!;
  }
}

interface Table {
  /** The sample for each 16-bit prefix; if ambiguous, {@link UNDECIDED} plus the index of the first candidate. */
  readonly decided: Int16Array;
  /** The CDF at −{@link END} … END, rounded down to 48 bits and to 128 bits. */
  readonly upTo48: Float64Array;
  readonly upTo128: readonly bigint[];
}
const UNDECIDED = 2 ** 14;
/** The probability mass beyond this value is below 2⁻¹³⁰. */
const END = 14 * SMALL_DEVIATION;
let table: Table | undefined;

/** Inverse CDF lookup for an ambiguous 16-bit prefix, drawing more random bits as needed. */
function decide(first: number, { decided, upTo48, upTo128 }: Table, source: MoreBits): number {
  const drawn = first * 2 ** 32 + source.next() * 2 ** 16 + source.next();
  let place = decided[first]! - UNDECIDED;
  while (upTo48[place]! < drawn) place++;
  if (upTo48[place] !== drawn) return place - END;
  let whole = BigInt(drawn);
  for (let i = 0; i < 5; i++) whole = (whole << 16n) | BigInt(source.next());
  return upTo128.findIndex((end) => end > whole) - END;
}

const DIGITS = 256n;

function makeTable(): Table {
  const one = 1n << DIGITS;
  const times = (a: bigint, b: bigint): bigint => (a * b) >> DIGITS;
  // Compute exp(−1 / 2σ₀²) by its Taylor series, then exp(−x² / 2σ₀²) by a recurrence in x.
  const exponent = one / BigInt(2 * SMALL_DEVIATION ** 2);
  let [ratio, term] = [one, one];
  for (let i = 1n; term !== 0n; i++) {
    term = times(term, exponent) / i;
    ratio += i % 2n === 0n ? term : -term;
  }
  const weights = [one];
  const squared = times(ratio, ratio);
  for (let x = 0, factor = ratio; x < END; x++, factor = times(factor, squared))
    weights.push(times(weights[x]!, factor));
  const all = [...weights.slice(1).toReversed(), ...weights];
  const total = all.reduce((sum, weight) => sum + weight);
  let sum = 0n;
  const upTo128 = all.map((weight) => {
    sum += weight;
    return (sum << 128n) / total;
  });
  const upTo48 = Float64Array.from(upTo128, (end) => Number(end >> 80n));
  const decided = new Int16Array(2 ** 16);
  for (let bits = 0, place = 0; bits < decided.length; bits++) {
    while (upTo48[place]! < bits * 2 ** 32) place++;
    const isAlone = upTo48[place]! >= (bits + 1) * 2 ** 32;
    decided[bits] = isAlone ? place - END : place + UNDECIDED;
  }
  return { decided, upTo48, upTo128 };
}
