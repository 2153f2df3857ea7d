import { expect, it } from 'vitest';
import { Timeline } from '../../src/simulate/core/timeline.ts';
import { seededRandom } from '../../src/util/random.ts';

it('runs events in time order, and simultaneous ones in scheduling order', () => {
  const random = seededRandom(3);
  const timeline = new Timeline();
  const happened: { readonly atMs: number; readonly planned: number }[] = [];
  for (let planned = 0; planned < 500; planned++) {
    const atMs = random.integer(50);
    timeline.at(atMs, () => happened.push({ atMs: timeline.nowMs, planned }));
  }
  while (timeline.next());
  expect(happened).toHaveLength(500);
  expect(happened).toEqual(happened.toSorted((a, b) => a.atMs - b.atMs || a.planned - b.planned));
});
