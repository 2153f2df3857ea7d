import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { epsilonOf, noiseFor } from '../../../src/exchange/privacy/differential/accountant.ts';
import { DiscreteGaussian } from '../../../src/exchange/privacy/differential/discrete-gaussian.ts';
import { fixedPointOf, meanOf } from '../../../src/exchange/privacy/secure-sum/fixed-point.ts';
import { toNoisyWords } from '../../../src/exchange/privacy/secure-sum/masked.ts';

interface Reference {
  readonly noise: number;
  readonly releases: number;
  readonly delta: number;
  readonly rdp: number;
  readonly pld: number;
}

/** Reference values from the dp-accounting package; the file records its version. */
const { values } = JSON.parse(
  readFileSync(new URL('../../fixtures/gaussian-epsilon.json', import.meta.url), 'utf8'),
) as {
  readonly values: readonly Reference[];
};

describe('the accountant', () => {
  it.each(values)(
    'agrees with dp-accounting: noise $noise, $releases sums, δ $delta',
    ({ noise, releases, delta, rdp, pld }) => {
      const epsilon = epsilonOf({ noise, delta }, releases);
      expect(Math.abs(epsilon - rdp)).toBeLessThan(1e-3 * Math.max(1, rdp));
      // An upper bound on the exact ε of the Gaussian mechanism.
      expect(epsilon).toBeGreaterThan(pld - 1e-3);
    },
  );

  it('gives ε 0 before the first sum', () => {
    expect(epsilonOf({ noise: 1, delta: 1e-5 }, 0)).toBe(0);
  });

  it.each([
    [1, 1],
    [8, 40],
    [0.1, 1_000],
  ])('finds the noise for ε %d after %d sums', (epsilon, sums) => {
    const noise = noiseFor(epsilon, 1e-5, sums);
    expect(epsilonOf({ noise, delta: 1e-5 }, sums)).toBeLessThanOrEqual(epsilon);
    expect(epsilonOf({ noise: 0.98 * noise, delta: 1e-5 }, sums)).toBeGreaterThan(epsilon);
  });
});

describe('an update with noise', () => {
  const rule = {
    secureAggregation: { minSites: 4, range: 8 },
    differentialPrivacy: { clip: 0.5, noise: 2 },
  };
  /** The noisy mean of `sites` identical updates. */
  const meanFrom = (update: Float32Array, sites: number): Float32Array => {
    const sum = new Uint32Array(update.length + 1);
    for (let site = 0; site < sites; site++) {
      const words = toNoisyWords(update, rule, sites, new Uint8Array(32).fill(site));
      for (let i = 0; i < sum.length; i++) sum[i]! += words[i]!;
    }
    return meanOf(sum, fixedPointOf(rule, sites)).mean;
  };
  const normOf = (numbers: Float32Array): number => Math.hypot(...numbers);

  it('has the requested noise with the minimum number of sites', () => {
    // σ = noise · clip in the sum of four, and a quarter of that in their mean.
    const deviation = normOf(meanFrom(new Float32Array(10_000), 4)) / 100;
    expect(deviation).toBeCloseTo((2 * 0.5) / 4, 2);
  });

  it('is clipped to the clipping norm', () => {
    const [near, far] = [0.1, 1e6].map((value) => {
      const update = new Float32Array(10_000);
      update[0] = value;
      return meanFrom(update, 64)[0]! - meanFrom(new Float32Array(10_000), 64)[0]!;
    });
    expect(near).toBeCloseTo(0.1, 6);
    expect(far).toBeCloseTo(0.5, 5);
  });
});

describe('the discrete Gaussian', () => {
  const sampled = (deviation: number, count: number): readonly number[] => {
    const gaussian = new DiscreteGaussian(deviation, new Uint8Array(32).fill(7));
    return Array.from({ length: count }, () => gaussian.next());
  };

  it('has the right probabilities', () => {
    const deviation = 3;
    const count = 200_000;
    const seen = new Map<number, number>();
    for (const x of sampled(deviation, count)) seen.set(x, (seen.get(x) ?? 0) + 1);
    const weight = (x: number): number => Math.exp(-(x * x) / (2 * deviation * deviation));
    const total = Array.from({ length: 201 }, (_, i) => weight(i - 100)).reduce((sum, w) => sum + w);
    let chiSquared = 0;
    for (let x = -9; x <= 9; x++) {
      const expected = (count * weight(x)) / total;
      chiSquared += ((seen.get(x) ?? 0) - expected) ** 2 / expected;
    }
    // With 19 cells, one seed in 7,000 exceeds 50. This seed is fixed.
    expect(chiSquared).toBeLessThan(50);
  });

  it('has the right mean and variance for a large σ', () => {
    const deviation = 100_000_000;
    const all = sampled(deviation, 50_000);
    const mean = all.reduce((sum, x) => sum + x, 0) / all.length / deviation;
    const square = all.reduce((sum, x) => sum + (x / deviation) ** 2, 0) / all.length;
    expect(Math.abs(mean)).toBeLessThan(0.02);
    expect(Math.abs(square - 1)).toBeLessThan(0.03);
    expect(all.every(Number.isInteger)).toBe(true);
  });
});
