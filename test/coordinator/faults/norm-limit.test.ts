import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { type NormSample, normBoundFor, withNormSamples } from '../../../src/coordinator/core/faults/norm-limit.ts';

const vote = (island: string, length: number, steps = 10): NormSample => ({ island, length, steps });
const merged = (...merges: readonly (readonly NormSample[])[]): readonly NormSample[] =>
  merges.reduce<readonly NormSample[]>((votes, fresh) => withNormSamples(votes, fresh), []);

describe('the norm bound', () => {
  it('is infinite until three islands have uploaded', () => {
    expect(normBoundFor(merged([vote('a', 1e-18)], [vote('a', 1e-18)], [vote('b', 1)]), 10)).toBe(
      Number.POSITIVE_INFINITY,
    );
  });

  it('is 1,000 times the median of each island’s latest norm', () => {
    expect(normBoundFor(merged([vote('a', 7), vote('b', 1)], [vote('a', 2), vote('c', 3)]), 10)).toBe(2_000);
  });

  it('is widened by steps, and never tightened', () => {
    const votes = merged([vote('a', 1), vote('b', 1), vote('c', 1)]);
    expect([1, 10, 40].map((steps) => normBoundFor(votes, steps))).toEqual([1_000, 1_000, 4_000]);
  });

  it('is not moved by one island that is merged repeatedly or overstates its steps', () => {
    const honest = merged([vote('a', 1), vote('b', 2), vote('c', 3)]);
    for (const liar of [vote('liar', 1e-18), vote('liar', 1e-18, Number.MAX_SAFE_INTEGER)]) {
      const votes = merged(honest, ...Array.from({ length: 1_000 }, () => [liar]));
      expect(normBoundFor(votes, 10)).toBeGreaterThanOrEqual(1_000);
    }
  });

  it('readmits honest islands, because rejected updates count too', () => {
    let votes = merged([vote('x', 1e-18), vote('y', 1e-18), vote('a', 1)]);
    const out: string[] = [];
    for (const island of ['b', 'c', 'd', 'e']) {
      if (1 > normBoundFor(votes, 10)) out.push(island);
      votes = withNormSamples(votes, [vote(island, 1)]);
    }
    expect(out).toEqual(['b']);
  });

  it('stays near the honest norms while fewer than half of the islands are malicious', async () => {
    const lengths = fc.double({ min: 0.3, max: 3, noNaN: true });
    const lies = fc.double({ min: 0, max: 1e300, noNaN: true });
    await fc.assert(
      fc.property(
        fc.array(lengths, { minLength: 5, maxLength: 400 }),
        fc.array(lies, { maxLength: 100 }),
        (good, bad) => {
          const few = bad.slice(0, Math.floor((good.length - 1) / 4));
          const votes = merged([
            ...good.map((length, i) => vote(`honest-${i}`, length)),
            ...few.map((length, i) => vote(`zzz-${i}`, length)),
          ]);
          const most = normBoundFor(votes, 10);
          expect(votes.length).toBeLessThanOrEqual(256);
          expect(most).toBeGreaterThanOrEqual(300);
          expect(most).toBeLessThanOrEqual(3_000);
        },
      ),
    );
  });
});
