import { expect, it } from 'vitest';
import { type IslandEvent, idleShare } from '../../bench/community/activity.ts';

const seconds = (from: number, until: number): number[] => Array.from({ length: until - from }, (_, i) => from + i);
const steps = (pid: number, run: string, from: number, until: number): IslandEvent[] =>
  seconds(from, until).map((second) => ({ atMs: 1_000 * second, pid, run, tokens: 256 }));

// Two homes for ten seconds. The first trains job a throughout, and the second has an island process.
it.each([
  { what: 'no other job waits', jobs: ['a'], second: [], idleS: 0 },
  { what: 'a job starts late, and ends early', jobs: ['a', 'b'], second: steps(2, 'b', 4, 6), idleS: 4 },
  { what: 'two jobs never start', jobs: ['a', 'c', 'd'], second: [], idleS: 10 },
  { what: 'an island hangs', jobs: ['a', 'c'], second: steps(2, 'c', 0, 1), idleS: 8 },
])('counts $idleS idle seconds if $what', ({ jobs, second, idleS }) => {
  const samples = seconds(0, 10).map((each) => ({ atMs: 1_000 * each, homes: [[1], [2]], jobs }));
  expect(idleShare(samples, [...steps(1, 'a', 0, 10), ...second], new Set(['a', 'b']), 2_000)).toBe(idleS / 20);
});
