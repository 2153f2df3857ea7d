import { z } from 'zod';

/**
 * Ranges of a run's one data order (capability `ranges`). The unit is the batch of one optimizer step, numbered from 0
 * across epochs. Step k of an island's round trains on batch k of its list of ranges.
 */

export type BatchRange = readonly [first: number, count: number];
export type Ranges = readonly BatchRange[];

export const MAX_ASSIGNED_RANGES = 1_024;

export const rangesSchema = z
  .array(z.tuple([z.int().min(0), z.int().min(1)]).readonly())
  .max(MAX_ASSIGNED_RANGES)
  .readonly();

export const countBatches = (ranges: Ranges): number => ranges.reduce((sum, [, count]) => sum + count, 0);

/** The batches of a list from index `from` up to index `to`, like `Array.slice`. */
export function sliceRanges(ranges: Ranges, from: number, to = Number.POSITIVE_INFINITY): Ranges {
  const sliced: BatchRange[] = [];
  let index = 0;
  for (const [first, count] of ranges) {
    const [begin, end] = [Math.max(0, from - index), Math.min(count, to - index)];
    if (begin < end) sliced.push([first + begin, end - begin]);
    index += count;
  }
  return sliced;
}

/** @returns undefined beyond the end of the list */
export const batchAt = (ranges: Ranges, index: number): number | undefined =>
  sliceRanges(ranges, index, index + 1)[0]?.[0];

/** The same batches in the same order, with adjacent ranges joined. */
export function joinRanges(ranges: Ranges): Ranges {
  const joined: [number, number][] = [];
  for (const [first, count] of ranges) {
    const last = joined.at(-1);
    if (last !== undefined && last[0] + last[1] === first) last[1] += count;
    else joined.push([first, count]);
  }
  return joined;
}

export const areSameBatches = (a: Ranges, b: Ranges): boolean => String(joinRanges(a)) === String(joinRanges(b));
