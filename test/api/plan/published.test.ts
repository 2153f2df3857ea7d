import { describe, expect, it } from 'vitest';
import { exchangeTime, updateBytes, usefulShare } from '../../../src/api/plan/exchange.ts';
import { gapOf } from '../../../src/api/plan/loss.ts';
import { flopPerToken } from '../../../src/api/plan/model-size.ts';

/** Compares the planner's formulas with published runs and with one of ours. Comments explain any differences. */

const BOUNDLESS = { bitsPerS: Number.POSITIVE_INFINITY, numbersPerS: Number.POSITIVE_INFINITY };

describe('INTELLECT-1: 10 B on up to 14 nodes of 8 H100 (arXiv 2412.01152)', () => {
  const parameters = 10.2e9;
  const model = { parameters, attention: { layers: 42, width: 4_096, context: 8_192 } };

  it('sends 400 times less than data-parallel training', () => {
    const every100 = updateBytes(parameters, { kind: 'rounds', fragments: 1, codec: 'int8' }) / 100;
    const everyStep = updateBytes(parameters, { kind: 'rounds', fragments: 1, codec: 'f32' });
    // Our codec adds a scale per 256 values, which is 1.6 % more.
    expect(everyStep / every100).toBeGreaterThan(390);
    expect(everyStep / every100).toBeLessThanOrEqual(400);
  });

  it('would take 10¹² tokens in 23 days with 14 nodes throughout; with 4 to 14 it took 42', () => {
    const [flopShare, computing] = [0.433, 0.83];
    const tokensPerS = (14 * 8 * 989e12 * flopShare * computing) / flopPerToken(model);
    const days = 1e12 / tokensPerS / 86_400;
    expect(days).toBeGreaterThan((42 * 4) / 14);
    expect(days).toBeLessThan(42);
    expect(days).toBeCloseTo(22.7, 0);
  });

  it.each([
    ['in the United States', 0.956, 2.2e9],
    ['on three continents', 0.836, 0.5e9],
  ])('matches the reported compute utilization %s, at a plausible bandwidth', (_, published, bitsPerS) => {
    // The report's inter-node bandwidths are not known to us, so they are fitted and must be plausible for such links.
    const stepS = (128 * 8_192 * flopPerToken(model)) / (8 * 989e12 * 0.433);
    const exchange = { kind: 'rounds', fragments: 1, codec: 'int8' } as const;
    const link = { upBitsPerS: bitsPerS, downBitsPerS: bitsPerS, roundTripS: 0.1 };
    const { allS } = exchangeTime(parameters, 14, exchange, link, BOUNDLESS);
    expect(usefulShare(exchange, 100, stepS, allS)).toBeCloseTo(published, 2);
  });
});

describe('DiLoCoX: 107 B over 1 Gbit/s (arXiv 2506.21263, table 1)', () => {
  /** Tokens per second. */
  const published = { whole: 3_728, withoutOverlap: 2_197, withoutCompression: 1_168, everyStep: 10.4 };
  const innerSteps = 125;
  const stepS = 1 / innerSteps;
  /** The time of an uncompressed exchange, derived from the step time of the run that synchronized after every step. */
  const exchangedS = (published.whole / published.everyStep - 1) * stepS;
  const tokensPerS = (kind: 'rounds' | 'delayed', compression: number): number =>
    published.whole * usefulShare({ kind, fragments: 1, codec: 'int4' }, innerSteps, stepS, exchangedS / compression);

  it('gives the speed without overlap and without compression, up to a quarter too high', () => {
    // Int4 instead of 16 bits, halved again by low-rank compression. The formula ignores the time spent compressing.
    expect(tokensPerS('delayed', 8)).toBe(published.whole);
    expect(tokensPerS('rounds', 8) / published.withoutOverlap).toBeCloseTo(1.25, 2);
    expect(tokensPerS('delayed', 1) / published.withoutCompression).toBeCloseTo(1.12, 2);
  });

  it('has the published loss within its range', () => {
    const gap = gapOf(107e9, 2, 125 / 32, { kind: 'delayed', codec: 'int4' });
    const found = 4.2 / 3.9 - 1;
    expect(found).toBeGreaterThan(gap.least);
    expect(found).toBeLessThan(gap.most);
  });
});

describe('Decoupled DiLoCo: 198 → 0.84 Gbit/s between 8 data centers (arXiv 2604.21428)', () => {
  it('reproduces the bandwidth reduction at 90 % compute utilization', () => {
    const [fragments, innerSteps, stepS] = [24, 24, 1];
    // The 90 % is our interpretation: it makes the two published figures consistent.
    const waitedS = stepS / 9;
    expect(usefulShare({ kind: 'rounds', fragments: 1, codec: 'bf16' }, 1, stepS, waitedS)).toBeCloseTo(0.9, 6);
    expect(usefulShare({ kind: 'decoupled', fragments, codec: 'bf16' }, innerSteps, stepS, stepS)).toBeGreaterThan(0.9);
    const fewer = 1 / waitedS / (1 / fragments / stepS);
    expect(fewer / (198 / 0.84)).toBeCloseTo(0.92, 2);
  });
});

describe('our own islands behind 20 Mbit/s and 80 ms (`npm run bench link`, docs/results/performance.md)', () => {
  const parameters = 1.14e6;
  const link = { upBitsPerS: 20e6, downBitsPerS: 20e6, roundTripS: 0.08 };
  const decoupled = { kind: 'decoupled', fragments: 4, codec: 'int4' } as const;
  /** Derived from the decoupled run's traffic: one update every 40 steps, 1.1 Mbit/s on average. */
  const stepS = (8 * updateBytes(parameters, decoupled)) / 1.1e6 / 40;

  it.each([
    ['rounds', 40, { kind: 'rounds', fragments: 1, codec: 'int4' }, 0.815, 0.03],
    ['data-parallel', 1, { kind: 'rounds', fragments: 1, codec: 'f32' }, 0.019, 0.003],
  ] as const)('%s match the measured goodput within 3 points', (_, innerSteps, exchange, measured, off) => {
    const { allS } = exchangeTime(parameters, 2, exchange, link, BOUNDLESS);
    expect(Math.abs(usefulShare(exchange, innerSteps, stepS, allS) - measured)).toBeLessThan(off);
  });

  it('drops what is trained during a merge, as measured', () => {
    expect(usefulShare(decoupled, 20, 1, 2)).toBeCloseTo(0.91, 2);
    expect(usefulShare(decoupled, 20, 1, 5)).toBeCloseTo(0.8, 2);
  });
});
