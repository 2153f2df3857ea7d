import { describe, expect, it } from 'vitest';
import { type Dealing, deal } from '../../src/simulate/learning/partition.ts';

/** A thousand rows with ten labels, as often each. */
const ROWS = Uint32Array.from({ length: 1_000 }, (_, i) => i);
const label = (row: number): number => row % 10;
const dealt = (dealing: Dealing, clients = 20): readonly Uint32Array[] => deal(dealing, ROWS, label, clients, 1);
const labelsOf = (rows: Uint32Array): number => new Set([...rows].map(label)).size;
const mean = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0) / numbers.length;

describe('data that are dealt out to clients', () => {
  it.each([
    { kind: 'iid' },
    { kind: 'shards', each: 2 },
    { kind: 'dirichlet', alpha: 0.5 },
    { kind: 'by', column: 'hospital' },
  ] as const)('go to one client each, and are the same each time: $kind', (dealing) => {
    const clients = dealing.kind === 'by' ? 4 : 20;
    const all = dealt(dealing, clients).flatMap((rows) => [...rows]);
    expect(all.toSorted((a, b) => a - b)).toEqual([...ROWS]);
    expect(dealt(dealing, clients)).toEqual(dealt(dealing, clients));
  });

  it('in two shards each, clients know two labels', () => {
    const known = dealt({ kind: 'shards', each: 2 }).map(labelsOf);
    expect(Math.max(...known)).toBeLessThanOrEqual(2);
    expect(mean(known)).toBeGreaterThan(1.5);
  });

  it('by a small α, clients know few labels, and by a large one all', () => {
    const known = (alpha: number): number => mean(dealt({ kind: 'dirichlet', alpha }).map(labelsOf));
    expect(known(0.05)).toBeLessThan(4);
    expect(known(100)).toBeGreaterThan(9);
    for (const rows of dealt({ kind: 'dirichlet', alpha: 0.05 })) expect(rows.length).toBe(50);
  });

  it('by a column, nobody shares a value', () => {
    expect(dealt({ kind: 'by', column: 'hospital' }, 4).map(labelsOf).toSorted()).toEqual([2, 2, 3, 3]);
  });

  it.each([
    ['more clients than examples', { kind: 'iid' }, 1_001, /1001 clients share 1000 examples/],
    ['more clients than values', { kind: 'by', column: 'hospital' }, 11, /hospital, which has 10 different values/],
    ['more shards than examples', { kind: 'shards', each: 2 }, 600, /2 shards each of 1000 examples/],
  ] as const)('are refused to %s', (_, dealing, clients, message) => {
    expect(() => dealt(dealing, clients)).toThrow(message);
  });
});
