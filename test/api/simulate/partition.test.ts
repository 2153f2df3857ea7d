import { describe, expect, it } from 'vitest';
import { type Partitioning, partitionRows } from '../../../src/api/simulate/learning/partition.ts';

/** A thousand rows with ten equally frequent labels. */
const ROWS = Uint32Array.from({ length: 1_000 }, (_, i) => i);
const label = (row: number): number => row % 10;
const partitioned = (dealing: Partitioning, clients = 20): readonly Uint32Array[] =>
  partitionRows(dealing, ROWS, label, clients, 1);
const labelsOf = (rows: Uint32Array): number => new Set([...rows].map(label)).size;
const mean = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0) / numbers.length;

describe('partitioning data among clients', () => {
  it.each([
    { kind: 'iid' },
    { kind: 'shards', each: 2 },
    { kind: 'dirichlet', alpha: 0.5 },
    { kind: 'by', column: 'hospital' },
  ] as const)('assigns each row to one client, deterministically: $kind', (dealing) => {
    const clients = dealing.kind === 'by' ? 4 : 20;
    const all = partitioned(dealing, clients).flatMap((rows) => [...rows]);
    expect(all.toSorted((a, b) => a - b)).toEqual([...ROWS]);
    expect(partitioned(dealing, clients)).toEqual(partitioned(dealing, clients));
  });

  it('gives clients at most two labels with two shards each', () => {
    const known = partitioned({ kind: 'shards', each: 2 }).map(labelsOf);
    expect(Math.max(...known)).toBeLessThanOrEqual(2);
    expect(mean(known)).toBeGreaterThan(1.5);
  });

  it('gives clients few labels with a small α, and all with a large one', () => {
    const known = (alpha: number): number => mean(partitioned({ kind: 'dirichlet', alpha }).map(labelsOf));
    expect(known(0.05)).toBeLessThan(4);
    expect(known(100)).toBeGreaterThan(9);
    for (const rows of partitioned({ kind: 'dirichlet', alpha: 0.05 })) expect(rows.length).toBe(50);
  });

  it('keeps rows with the same column value together', () => {
    expect(partitioned({ kind: 'by', column: 'hospital' }, 4).map(labelsOf).toSorted()).toEqual([2, 2, 3, 3]);
  });

  it.each([
    ['more clients than examples', { kind: 'iid' }, 1_001, /1001 clients share 1000 examples/],
    ['more clients than values', { kind: 'by', column: 'hospital' }, 11, /hospital, which has 10 different values/],
    ['more shards than examples', { kind: 'shards', each: 2 }, 600, /2 shards each of 1000 examples/],
  ] as const)('rejects %s', (_, dealing, clients, message) => {
    expect(() => partitioned(dealing, clients)).toThrow(message);
  });
});
