import { expect, it } from 'vitest';
import { paidPercent } from '../../bench/verification/honest-pay.ts';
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

it('pays 99 % even if every fifth check is the worst measured row of honest bfloat16', () => {
  const passed = { verdict: 'passed', distance: 0.04, tolerance: 0.12 } as const;
  const reversed = { verdict: 'inconclusive', distance: 1.92, tolerance: 0.12, roundingShare: 0.19 } as const;
  expect(paidPercent([passed, passed, passed, passed, reversed], 100)).toBeGreaterThan(99);
});
