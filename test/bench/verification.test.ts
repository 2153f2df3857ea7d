import { expect, it } from 'vitest';
import { type Shortcut, Simulation } from '../../bench/verification/simulate.ts';
import { seededRandom } from '../../src/util/random.ts';

const COPIED: Shortcut = { id: 'copied', saved: 1, checks: [{ verdict: 'false', distance: 1.4 }] };
const simulation = () => new Simulation(new Float64Array(200).fill(0.1), seededRandom(1));

it('pays an honest island in full', () => {
  expect(simulation().gainOf({ shortcut: COPIED, stays: [[{ steps: 200, faked: 0 }]] }, 10)).toBeCloseTo(1, 9);
});

it('catches a cheat as often as the geometric distribution says', () => {
  const [simulated, strategy] = [simulation(), { shortcut: COPIED, stays: [[{ steps: 100, faked: 0.1 }]] }];
  const caught = Array.from({ length: 10_000 }, () => simulated.live(strategy)).filter((life) => life.isCaughtUnpaid);
  expect(Math.abs(caught.length / 10_000 - (1 - 0.99 ** 100))).toBeLessThan(0.015);
});
