import { HelioError } from '../../util/errors.ts';

/**
 * Gaussian noise for many numbers at once: 200,000 in a few milliseconds. They are rounded to a grid, and the noise is made of whole steps of it, as noise of floating
 * point gives away what it hides (Mironov, CCS 2012).
 *
 * A step number is x + m y + m² z, each of the three a small discrete Gaussian of σ₀ = 2 m. Their sum is one of σ = σ₀ √(1 + m² + m⁴): every number has its probability but for
 * a factor of 1 ± 10⁻³⁰ (convolution; Micciancio and Walter, CRYPTO 2017, eprint 2017/259). What 10¹⁵ such numbers say beyond a true one's is below any δ.
 *
 * The small ones come from a table. Most are decided by 16 random bits, others need 48, and in the rarest of cases 128: so many digits the table's probabilities have.
 */

/** Bytes that nobody can foresee. */
export type RandomBytes = (into: Uint8Array<ArrayBuffer>) => void;

export const SMALL_DEVIATION = 256;
export const MULTIPLIER = 128;
/** σ in steps of the grid. */
const DEVIATION_STEPS = SMALL_DEVIATION * Math.sqrt(1 + MULTIPLIER ** 2 + MULTIPLIER ** 4);

/**
 * The deviation that makes `noise` times the largest length of an example's part.
 *
 * @param count numbers: rounding each of them can lengthen a part by a step
 * @throws HelioError HELIO-1002 where that would be more than the part itself
 */
export function deviationFor(noise: number, longest: number, count: number): number {
  const rounding = (noise * Math.sqrt(count)) / DEVIATION_STEPS;
  if (rounding >= 0.5)
    throw new HelioError(
      'HELIO-1002',
      `Noise ${noise} hides all that ${count} parameters could learn.`,
      'Choose a larger epsilon, or train fewer parameters (model.lora).',
    );
  return (noise * longest) / (1 - rounding);
}

/** Rounds numbers to the grid and adds noise of this deviation, in place. */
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

/** @param bits three for each number */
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
/** Web Crypto gives 64 KiB in one go. */
const NUMBERS_AT_ONCE = 10_000;

/** 16 at a time, for those that need more than their first ones. */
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
  /** By the first 16 bits; where several values begin with them the place of the first one, on top of {@link UNDECIDED}. */
  readonly decided: Int16Array;
  /** Of each value −{@link END} … END: the chance of it or a smaller one, rounded down to 48 bits, and to 128. */
  readonly upTo48: Float64Array;
  readonly upTo128: readonly bigint[];
}
const UNDECIDED = 2 ** 14;
/** Beyond are less than 2⁻¹³⁰ of all. */
const END = 14 * SMALL_DEVIATION;
let table: Table | undefined;

/** The first value whose share of all numbers below one ends above the one that the bits begin. */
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
  // exp(−1 / 2σ₀²), by its series; then exp(−x² / 2σ₀²) from one x to the next.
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
