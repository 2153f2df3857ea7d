import { expect, it } from 'vitest';
import { type IslandEvent, idleShare, idleShares } from '../../bench/community/activity.ts';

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

it('attributes idle time to what the machine did last', () => {
  // The provider is process 1. Its island for job a lives from second 2 to 4, and that for job b from second 8.
  const islandsAt = (second: number): number[] => (second >= 8 ? [3] : second >= 2 && second < 5 ? [2] : []);
  const samples = seconds(0, 10).map((each) => ({
    atMs: 1_000 * each,
    homes: [[1, ...islandsAt(each)]],
    jobs: ['a', 'b'],
  }));
  const { byCause } = idleShares(samples, [...steps(2, 'a', 2, 5), ...steps(3, 'b', 8, 10)], new Set(['a']), 2_000);
  expect(Object.fromEntries(byCause)).toEqual({ start: 0.2, finished: 0.3 });
});
