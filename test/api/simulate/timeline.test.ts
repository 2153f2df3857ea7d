import { expect, it } from 'vitest';
import { Timeline } from '../../../src/api/simulate/core/timeline.ts';
import { seededRandom } from '../../../src/util/random.ts';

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

it('runs simultaneous events by rank, and never ahead of earlier events', () => {
  const timeline = new Timeline();
  const order: string[] = [];
  timeline.at(5, () => order.push('rank 2'), undefined, 2);
  timeline.at(6, () => order.push('later'), undefined, -1);
  timeline.at(5, () => order.push('rank 1'), undefined, 1);
  timeline.at(5, () => order.push('default'));
  while (timeline.next());
  expect(order).toEqual(['default', 'rank 1', 'rank 2', 'later']);
});

it('runs up to and including a given time, also events scheduled on the way', () => {
  const timeline = new Timeline();
  const times: number[] = [];
  const repeat = (): void => {
    times.push(timeline.nowMs);
    timeline.at(timeline.nowMs + 5, repeat);
  };
  timeline.at(0, repeat);
  timeline.runUntil(10);
  expect(times).toEqual([0, 5, 10]);
});
