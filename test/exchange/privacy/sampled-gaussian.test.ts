import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { nearlyExactEpsilon } from '../../../src/exchange/privacy/differential/loss-distribution.ts';
import { planNoise } from '../../../src/exchange/privacy/differential/noise-plan.ts';
import {
  epsilonByStep,
  epsilonOfSteps,
  noiseForSteps,
} from '../../../src/exchange/privacy/differential/sampled-gaussian.ts';

interface Reference {
  readonly noise: number;
  readonly rate: number;
  readonly steps: number;
  readonly delta: number;
  readonly rdp: number;
  readonly opacus: number;
  readonly pld: number;
}

/** Reference values from the dp-accounting and opacus packages; the file records their versions. */
const { values } = JSON.parse(
  readFileSync(new URL('../../fixtures/sampled-gaussian-epsilon.json', import.meta.url), 'utf8'),
) as { readonly values: readonly Reference[] };

describe('the DP-SGD accountant', () => {
  it.each(values)(
    'agrees with opacus and dp-accounting: noise $noise, rate $rate, $steps steps, δ $delta',
    ({ delta, rdp, opacus, pld, ...steps }) => {
      const epsilon = epsilonOfSteps([steps], delta);
      expect(Math.abs(epsilon - opacus) / opacus).toBeLessThan(1e-3);
      // dp-accounting skips orders whose series does not converge, and then reports up to 0.8% more.
      expect(epsilon).toBeLessThan(rdp * (1 + 1e-3));
      expect(epsilon).toBeGreaterThan(rdp * (1 - 8e-3));
      // The Rényi bound is above the PLD result, which is itself an upper bound.
      const exact = nearlyExactEpsilon([steps], delta);
      expect(epsilon).toBeGreaterThan(exact);
      expect(Math.abs(exact - pld) / pld).toBeLessThan(1e-3);
    },
  );

  // These papers use an older, looser conversion from Rényi divergence to ε (Mironov 2017, proposition 3).
  it.each([
    ['Abadi et al. 2016, section 3.2', 1.26, { noise: 4, rate: 0.01, steps: 10_000 }],
    ['TensorFlow Privacy, on its MNIST tutorial', 3.01, { noise: 1.1, rate: 256 / 60_000, steps: 14_062 }],
    ['Bu et al. 2020 (PMC7695347), figure 4 above', 1.34, { noise: 1.3, rate: 256 / 60_000, steps: 4_687 }],
    ['Bu et al. 2020 (PMC7695347), figure 4 below', 8.68, { noise: 0.7, rate: 256 / 60_000, steps: 16_406 }],
  ])('is no looser than the published ε: %s', (_, published, steps) => {
    const epsilon = epsilonOfSteps([steps], 1e-5);
    expect(epsilon).toBeLessThan(published);
    expect(epsilon).toBeGreaterThan(0.75 * published);
  });

  it('composes with earlier steps of another noise and sampling rate', () => {
    const before = { noise: 1.5, rate: 0.02, steps: 300 };
    const now = { noise: 2, rate: 0.05 };
    const epsilonAfter = epsilonByStep(now, 1e-5, [before]);
    expect(epsilonAfter(0)).toBe(epsilonOfSteps([before], 1e-5));
    expect(epsilonAfter(100)).toBeCloseTo(epsilonOfSteps([{ ...now, steps: 100 }, before], 1e-5), 9);
    expect(epsilonOfSteps([], 1e-5)).toBe(0);
  });

  it('finds the smallest noise for an ε, also after earlier steps', () => {
    const steps = { rate: 0.05, steps: 200 };
    const before = [{ noise: 2, rate: 0.05, steps: 100 }];
    for (const earlier of [[], before]) {
      const noise = noiseForSteps(4, 1e-5, steps, earlier)!;
      expect(epsilonOfSteps([{ ...steps, noise }, ...earlier], 1e-5)).toBeLessThanOrEqual(4);
      expect(epsilonOfSteps([{ ...steps, noise: 0.98 * noise }, ...earlier], 1e-5)).toBeGreaterThan(4);
    }
    expect(noiseForSteps(0.5, 1e-5, steps, before)).toBeUndefined();
  });

  it('plans with the PLD accountant, which needs less noise', () => {
    const steps = { rate: 0.05, steps: 200 };
    const plan = planNoise({ epsilon: 4, delta: 1e-5 }, steps)!;
    expect(plan.steps).toBe(200);
    expect(plan.epsilon).toBe(nearlyExactEpsilon([{ ...steps, noise: plan.noise }], 1e-5));
    expect(plan.epsilon).toBeGreaterThan(3.9);
    expect(plan.epsilon).toBeLessThanOrEqual(4);
    expect(plan.noise).toBeLessThan(0.96 * noiseForSteps(4, 1e-5, steps)!);
    for (const taken of [0, 1, 100, 200])
      expect(plan.epsilonAfter(taken)).toBeGreaterThanOrEqual(
        nearlyExactEpsilon([{ rate: 0.05, steps: taken, noise: plan.noise }], 1e-5),
      );
  });

  it('allows as many steps as fit the budget for a given noise', () => {
    const plan = planNoise({ epsilon: 3, delta: 1e-5, noise: 2 }, { rate: 0.2, steps: 150 })!;
    expect(nearlyExactEpsilon([{ noise: 2, rate: 0.2, steps: plan.steps + 1 }], 1e-5)).toBeGreaterThan(3);
    expect(plan.epsilon).toBeLessThanOrEqual(3);
    expect(planNoise({ epsilon: 1, delta: 1e-5, noise: 0.5 }, { rate: 0.2, steps: 150 })).toBeUndefined();
  });
});
