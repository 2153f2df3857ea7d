import { describe, expect, it } from 'vitest';
import {
  gradientDistance,
  judgeGradient,
  pickMicroBatch,
} from '../../../../../src/coordinator/run/verification/steps/judge-gradient.ts';
import type { Numerics } from '../../../../../src/ml/training/step-record.ts';

/** Two orthogonal samples whose eight parts all have the same norm, so that distances follow from plane geometry. */
const GRADIENT = new Float32Array(4_096).fill(1);
const ORTHOGONAL = GRADIENT.map((_, i) => (i % 2 === 0 ? 1 : -1));
/** A chord of length d spans the angle 2 asin(d / 2). */
const at = (distance: number): Float32Array => {
  const angle = 2 * Math.asin(distance / 2);
  return ORTHOGONAL.map((value) => Math.cos(angle) + Math.sin(angle) * value);
};

describe('the distance', () => {
  it('is the chord between the directions, within a factor of four in norm', () => {
    const scaled = (factor: number) => at(0.3).map((value) => factor * value);
    for (const factor of [0.3, 1, 3]) expect(gradientDistance(scaled(factor), GRADIENT)).toBeCloseTo(0.3, 5);
    expect(gradientDistance(scaled(100), GRADIENT)).toBeGreaterThan(20);
    expect(gradientDistance(ORTHOGONAL, GRADIENT)).toBeCloseTo(Math.SQRT2, 5);
  });

  it('is 1 if the lowest layers are left out, however well the others match', () => {
    expect(gradientDistance(GRADIENT.slice().fill(0, 0, 512), GRADIENT)).toBe(1);
    expect(gradientDistance(new Float32Array(4_096), GRADIENT)).toBe(1);
  });

  it('is 0 between zero gradients, and infinite for a value that is not finite', () => {
    expect(gradientDistance(new Float32Array(4_096), new Float32Array(4_096))).toBe(0);
    for (const value of [Number.NaN, Number.POSITIVE_INFINITY])
      expect(gradientDistance(GRADIENT.with(9, value), GRADIENT)).toBe(Number.POSITIVE_INFINITY);
  });
});

describe('the verdict', () => {
  const FLOAT32: Numerics = { engine: 'pytorch', precision: 'float32', base: 'int8' };
  const BFLOAT16: Numerics = { engine: 'pytorch', precision: 'bfloat16', base: 'nf4' };
  const EMBEDDED_INT8: Numerics = { engine: 'embedded', precision: 'float32', base: 'int8' };
  const verdictAt = (distance: number, numerics: Numerics, lossSum = 100, hasExperts = false) =>
    judgeGradient(at(distance), { gradient: GRADIENT, lossSum }, numerics, hasExperts).verdict;

  // The largest honest distances on short rows in `npm run bench verification -- --only calibration`, on real gradients.
  it.each([
    { numerics: FLOAT32, lossSum: 0.07, distance: 0.0004 },
    { numerics: BFLOAT16, lossSum: 120, distance: 0.05 },
    { numerics: BFLOAT16, lossSum: 4, distance: 0.1 },
    { numerics: EMBEDDED_INT8, lossSum: 120, distance: 0.2 },
    { numerics: EMBEDDED_INT8, lossSum: 0.07, distance: 0.31 },
  ])(
    'passes $distance at a loss of $lossSum, and bans nobody for 2.5 times that',
    ({ numerics, lossSum, distance }) => {
      expect(verdictAt(distance, numerics, lossSum)).toBe('passed');
      expect(verdictAt(2.5 * distance, numerics, lossSum)).not.toBe('false');
    },
  );

  it('proves an unrelated or missing gradient false in any arithmetic', () => {
    for (const numerics of [FLOAT32, BFLOAT16, EMBEDDED_INT8])
      for (const distance of [1, Math.SQRT2]) expect(verdictAt(distance, numerics, 0.1, true)).toBe('false');
  });

  it('bans nobody in coarse arithmetic while the upper layers match', () => {
    // As honest bfloat16 did on a row of 256 tokens: a large gradient in the lower layers, with the opposite sign.
    const [claimed, gradient] = [at(0.05).fill(-3, 0, 1_536), GRADIENT.slice().fill(5, 0, 1_536)];
    const verdictFor = (numerics: Numerics) => judgeGradient(claimed, { gradient, lossSum: 900 }, numerics).verdict;
    expect([BFLOAT16, EMBEDDED_INT8, FLOAT32].map(verdictFor)).toEqual(['inconclusive', 'inconclusive', 'false']);
  });

  it('takes reversed lower layers for rounding, but not missing layers or a mismatch in every layer', () => {
    const shareOf = (claimed: Float32Array) =>
      judgeGradient(claimed, { gradient: GRADIENT, lossSum: 900 }, BFLOAT16).roundingShare;
    // Two parts are reversed, and one of the eight is lost.
    expect(shareOf(GRADIENT.slice().fill(-1, 0, 1_024).fill(0, 1_024, 1_536))).toBeCloseTo(1 / 8, 5);
    for (const claimed of [GRADIENT.slice().fill(0, 0, 2_048), at(0.2), GRADIENT.with(0, Number.NaN)])
      expect(shareOf(claimed)).toBeUndefined();
  });

  it('passes the rerouted tokens of an MoE model only while some layers match closely', () => {
    // As measured on Granite 3.1 1B-A400M: 21 % in the lowest layers, and 7 % in the highest.
    const claimed = at(0.21);
    claimed.set(at(0.07).subarray(2_048), 2_048);
    const verdictFor = (hasExperts: boolean) =>
      judgeGradient(claimed, { gradient: GRADIENT, lossSum: 900 }, BFLOAT16, hasExperts).verdict;
    expect([true, false].map(verdictFor)).toEqual(['passed', 'inconclusive']);
    expect(verdictAt(0.21, BFLOAT16, 900, true)).toBe('inconclusive');
  });

  it('gives no credit for a part whose gradient is zero', () => {
    const [claimed, gradient] = [ORTHOGONAL, GRADIENT].map((values) => values.slice().fill(0, 0, 512));
    expect(judgeGradient(claimed!, { gradient: gradient!, lossSum: 100 }, BFLOAT16).verdict).toBe('false');
  });

  it('judges a tenth of the tokens left out by the declared arithmetic', () => {
    const verdicts = [FLOAT32, BFLOAT16, EMBEDDED_INT8].map((numerics) => verdictAt(Math.sqrt(0.1), numerics));
    expect(verdicts).toEqual(['false', 'inconclusive', 'inconclusive']);
  });

  it('needs more to ban with experts or few tokens, and never bans for a vanishing or broken reference', () => {
    expect(verdictAt(0.7, BFLOAT16)).toBe('false');
    expect(verdictAt(0.7, BFLOAT16, 100, true)).toBe('inconclusive');
    expect(verdictAt(0.7, BFLOAT16, 1)).toBe('inconclusive');
    expect(verdictAt(Math.SQRT2, FLOAT32, 1e-4)).toBe('inconclusive');
    const broken = { gradient: GRADIENT.with(0, Number.NaN), lossSum: 100 };
    expect(judgeGradient(GRADIENT, broken, FLOAT32).verdict).toBe('inconclusive');
  });
});

it('picks a micro-batch in proportion to its tokens, and none unless each row appears once', () => {
  const [short, long] = [{ rows: [0] }, { rows: [2] }];
  const lengths = [10, 0, 90];
  expect([0.09, 0.11].map((random) => pickMicroBatch([short, long], lengths, random))).toEqual([short, long]);
  for (const microBatches of [[long], [short, long, long], [short, long, { rows: [3] }]])
    expect(pickMicroBatch(microBatches, lengths, 0.5)).toBeUndefined();
});
