import { areSameBatches, countBatches, type Ranges, sliceRanges } from '../../exchange/protocol/ranges.ts';
import type { FragmentClock, RoundRanges } from './fragment-clock.ts';
import type { FragmentCursor, IslandState } from './state.ts';

/**
 * The island's side of assigned work (`protocol/ranges.ts`). Invariant: the steps of a round are the first batches of
 * its ranges, in order. The coordinator therefore knows the records of an update from its number of steps.
 */

/** A round's ranges, and the steps that the island has taken on them. */
export interface RangePosition extends RoundRanges {
  readonly steps: number;
}

export const withRanges = (
  clock: FragmentClock,
  { ranges, scheduleStride = 1, rateFactor }: Pick<FragmentCursor, 'ranges' | 'scheduleStride' | 'rateFactor'>,
): FragmentClock =>
  ranges === undefined ? clock : { ...clock, lease: { ranges, scheduleStride, ...(rateFactor && { rateFactor }) } };

export const rangePositionOf = ({ clocks: [clock] }: Pick<IslandState, 'clocks'>): RangePosition | undefined =>
  clock?.lease && { ...clock.lease, steps: clock.steps };

/** Whether the island has taken all steps that its ranges allow. Further batches are only for prefetching. */
export const hasUsedUpRanges = ({ lease, steps, stepsUntilDue, overlap }: FragmentClock): boolean =>
  lease !== undefined && steps >= Math.min(countBatches(lease.ranges), stepsUntilDue + (overlap?.steps ?? 0));

/** Whether `next` begins with the batches of the last `count` steps, so that those steps count toward it. */
export const continuesRanges = ({ lease, steps }: FragmentClock, count: number, next: Ranges | undefined): boolean =>
  next === undefined ||
  (count <= countBatches(next) &&
    areSameBatches(sliceRanges(lease?.ranges ?? [], steps - count, steps), sliceRanges(next, 0, count)));

/**
 * The ranges of a checkpoint's steps, which the coordinator then confirms or replaces. Version 0.4.0 saved none,
 * and a lone island read the batch of its place.
 */
export const restoredRanges = ({ lease, steps }: FragmentClock, place: number): RoundRanges =>
  lease ?? { ranges: steps === 0 ? [] : [[place - steps, steps]], scheduleStride: 1 };
