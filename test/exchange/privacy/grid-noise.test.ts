import { chacha20 } from '@noble/ciphers/chacha.js';
import { describe, expect, it } from 'vitest';
import {
  addNoise,
  deviationFor,
  MULTIPLIER,
  type RandomBytes,
  SMALL_DEVIATION,
} from '../../../src/exchange/privacy/differential/grid-noise.ts';
import { chanceOf, poissonSample } from '../../../src/exchange/privacy/differential/poisson-sample.ts';

function seeded(seed: number): RandomBytes {
  let block = 0;
  return (into) => {
    chacha20(new Uint8Array(32).fill(seed), new Uint8Array(12), new Uint8Array(into.length), into, block);
    block += Math.ceil(into.length / 64);
  };
}

describe('noise on a grid', () => {
  const noise = new Float32Array(200_000);
  addNoise(noise, 2, seeded(1));

  it('has the probabilities of a Gaussian', () => {
    // Fractions within the quartiles, and beyond one, two and three standard deviations.
    const share = (from: number, to = Number.POSITIVE_INFINITY): number =>
      noise.filter((x) => Math.abs(x / 2) >= from && Math.abs(x / 2) < to).length / noise.length;
    // The tolerance is four standard errors.
    for (const [found, expected] of [
      [share(0, 0.67449), 0.5],
      [share(1), 0.317311],
      [share(2), 0.0455],
      [share(3), 0.0027],
    ] as const)
      expect(Math.abs(found - expected)).toBeLessThan(4 * Math.sqrt((expected * (1 - expected)) / noise.length));
    expect(Math.abs(noise.reduce((sum, x) => sum + x, 0) / noise.length)).toBeLessThan(0.02);
  });

  it('gives multiples of the grid step for any input', () => {
    const step = 2 / (SMALL_DEVIATION * Math.sqrt(1 + MULTIPLIER ** 2 + MULTIPLIER ** 4));
    const numbers = Float32Array.from({ length: 1_000 }, (_, i) => Math.sin(i) / 10_000);
    addNoise(numbers, 2, seeded(2));
    // Float32 has 24 bits, so only small values resolve single grid steps.
    const small = numbers.filter((x) => Math.abs(x) < 1);
    // P(|x| < σ / 2) is 38 %.
    expect(small.length).toBeGreaterThan(300);
    for (const x of small) expect(Math.abs(x / step - Math.round(x / step))).toBeLessThan(0.3);
  });

  it('is made of small discrete Gaussians that add up to a large one', () => {
    // Compare the convolution P(x + m y = n) with exp(−n² / 2σ²), out to six standard deviations.
    const small = (x: number): number => Math.exp((-x * x) / (2 * SMALL_DEVIATION ** 2));
    const variance = SMALL_DEVIATION ** 2 * (1 + MULTIPLIER ** 2);
    const ratio = (n: number): number => {
      let sum = 0;
      for (let y = -14 * SMALL_DEVIATION; y <= 14 * SMALL_DEVIATION; y++) sum += small(y) * small(n - MULTIPLIER * y);
      return sum / Math.exp((-n * n) / (2 * variance));
    };
    const ratios = [0, 1, 63, 64, 65, 1_001, 32_768, 100_000, 196_000].map(ratio);
    for (const other of ratios) expect(Math.abs(other / ratios[0]! - 1)).toBeLessThan(1e-12);
  });

  it('adds slightly more noise when rounding many values raises the sensitivity', () => {
    expect(deviationFor(1.5, 2, 1)).toBeCloseTo(3, 5);
    expect(deviationFor(1.5, 2, 1e10) / 3).toBeGreaterThan(1.03);
  });
});

describe('a Poisson sample', () => {
  it('includes each example independently with equal probability', () => {
    const random = seeded(3);
    const chance = chanceOf(64, 1_000);
    const times = new Float64Array(1_000);
    const sizes = Array.from({ length: 2_000 }, () => {
      const drawn = poissonSample(1_000, chance, random);
      for (const i of drawn) times[i]!++;
      return drawn.length;
    });
    const mean = sizes.reduce((sum, size) => sum + size) / sizes.length;
    const variance = sizes.reduce((sum, size) => sum + (size - mean) ** 2, 0) / sizes.length;
    expect(Math.abs(mean - 64)).toBeLessThan(0.7);
    // The binomial variance n q (1 − q). A fixed batch size would have none.
    expect(Math.abs(variance / (64 * 0.936) - 1)).toBeLessThan(0.13);
    // Each example is drawn 128 times on average, with a standard deviation of 11.
    expect(Math.min(...times)).toBeGreaterThan(75);
    expect(Math.max(...times)).toBeLessThan(185);
  });

  it('includes all examples if the batch size covers them', () => {
    expect(poissonSample(5, chanceOf(8, 5), seeded(4))).toEqual([0, 1, 2, 3, 4]);
  });
});
