import { expect, it } from 'vitest';
import { minRateSum } from '../../../bench/energy/marginal/bounds.ts';
import { boundOf, savingOf } from '../../../bench/energy/marginal/index.ts';
import { DAY_STEPS, type Rates } from '../../../bench/energy/marginal/series.ts';
import { simulate } from '../../../bench/energy/marginal/simulate.ts';

const STEPS = 12 * DAY_STEPS;
const ratesOf = (rate: (step: number) => number): Rates => ({
  startS: Date.UTC(2027, 0) / 1000,
  zones: [0, 1].map(() => Float64Array.from({ length: STEPS }, (_, step) => rate(step))),
});
const run = (rates: Rates) => simulate(rates, { slack: 4, load: 0.25, sleeps: true }, 2 * DAY_STEPS, STEPS);
const cleanNoon = (step: number): number => (step % DAY_STEPS >= 108 && step % DAY_STEPS < 180 ? 0 : 400);

it('loses to one machine on a constant grid, by its overheads', () => {
  const rates = ratesOf(() => 400);
  const outcome = run(rates);
  const trainingG = outcome.grams.training.reduce((a, b) => a + b);
  // 350 W for 24 h at 400 g/kWh.
  expect(trainingG / outcome.jobs.length).toBeCloseTo(3_360);
  expect(savingOf(rates, outcome)).toBeLessThan(-10);
  expect(boundOf(rates, outcome, 4)).toBeCloseTo(0);
});

it('meets its deadlines below the bound, and does not see the future', () => {
  const rates = ratesOf(cleanNoon);
  const outcome = run(rates);
  expect(outcome.jobs.every(({ endS, deadlineS }) => endS <= deadlineS)).toBe(true);
  expect(boundOf(rates, outcome, 4)).toBe(100);
  expect(savingOf(rates, outcome)).toBeGreaterThan(0);
  // Doubling the rates from one step on leaves the energy before that step as it was.
  const from = 6 * DAY_STEPS + 90;
  const changed = run(ratesOf((step) => (step < from ? cleanNoon(step) : 800)));
  const upTo = ({ grams }: typeof outcome) => [...grams.training.subarray(0, from)];
  expect(upTo(changed)).toEqual(upTo(outcome));
});

it('bounds the saving by the number of machines', () => {
  // Two jobs of two steps share one machine: the best schedule takes the rates 0, 0, 100 and 100.
  const rates = { startS: 0, zones: [Float64Array.of(100, 0, 400, 0, 100, 400)] };
  const demand = { arrivalSteps: [0, 0], workSteps: 2, windowSteps: 6 };
  expect(minRateSum(rates, demand)).toBe(0);
  expect(minRateSum(rates, demand, 1)).toBeCloseTo(200, 0);
});
