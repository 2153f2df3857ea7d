import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { type CountedMerges, MAX_GAPS, withMerge } from '../../src/market/core/model/counted-merges.ts';

const NONE: CountedMerges = { fragment: 0, merged: -1, tokens: 0 };
const countOf = (versions: readonly number[], counted = NONE) =>
  versions.reduce((sum, version) => withMerge(sum, version, 1), counted);

it('counts as many merges as a set does, in any order', async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(60), { maxLength: 200, size: 'max' }), (versions) => {
      expect(countOf(versions).tokens).toBe(new Set(versions).size);
    }),
  );
});

it('limits its size by giving up the oldest gaps, and never counts a merge twice', () => {
  const even = Array.from({ length: 1_000 }, (_, i) => 2 * i);
  const counted = countOf(even);
  expect(counted.gaps).toHaveLength(MAX_GAPS);
  expect(countOf([...even, 1], counted).tokens).toBe(1_000);
  expect(countOf([1_997], counted).tokens).toBe(1_001);
});

it('treats all earlier merges as counted in a row without gaps, as release 0.3 stores it', () => {
  expect(countOf([3, 5, 6], { fragment: 0, merged: 5, tokens: 100 }).tokens).toBe(101);
});
