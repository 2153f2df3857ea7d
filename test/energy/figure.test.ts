import { expect, it } from 'vitest';
import { qualityOfTotal } from '../../src/energy/figure.ts';

it.each([
  // Metered islands, plus a negligible share for the unmetered coordinator.
  [{ measured: 97, modelled: 0, assumed: 3 }, 'measured'],
  [{ measured: 90, modelled: 7, assumed: 3 }, 'modelled'],
  [{ measured: 60, modelled: 20, assumed: 20 }, 'assumed'],
  [{ measured: 0, modelled: 0, assumed: 0 }, 'assumed'],
] as const)('a total of %o is labelled %s', (parts, quality) => {
  expect(qualityOfTotal(parts)).toBe(quality);
});
