import type { Batch } from '../../data/batches.ts';
import type { Ranges } from '../../exchange/protocol/ranges.ts';

/** Decides which batches an island downloads next. All ranges count optimizer steps. */

/** One way to download an island's batches. */
export interface BatchFeed {
  /** Steps that are assumed to follow a step outside the assigned ranges. */
  readonly stepsAhead: number;
  /** Starts to download the beginning of `ranges`, as far as the buffer allows. */
  prefetch(ranges: Ranges): void;
  /** @param number counts micro-batches */
  batch(number: number): Promise<Batch>;
}

export interface ReadAhead {
  batches(number: number): Promise<Batch>;
  expect(ranges: Ranges): void;
}

/** Prefetches along the island's ranges or, without any, the steps after the current one. */
export function readAhead(feed: BatchFeed, microBatches: number): ReadAhead {
  let expected: Ranges = [];
  return {
    batches(number) {
      const step = Math.floor(number / microBatches);
      feed.prefetch(startingAt(expected, step) ?? [[step, 1 + feed.stepsAhead]]);
      return feed.batch(number);
    },
    expect(ranges) {
      expected = ranges;
      feed.prefetch(ranges);
    },
  };
}

function startingAt(ranges: Ranges, step: number): Ranges | undefined {
  const at = ranges.findIndex(([first, count]) => step >= first && step < first + count);
  if (at === -1) return undefined;
  const [first, count] = ranges[at]!;
  return [[step, first + count - step], ...ranges.slice(at + 1)];
}

/**
 * Reads rows from the first assigned range on. Rows are downloaded again in each epoch, but pieces are cached. An
 * island that can keep all pieces therefore changes to them once it has been assigned as many steps as an epoch has, if
 * its share of the rest of the run is at least as many again.
 */
export function rowsOrPieces(
  rows: ReadAhead,
  pieces: ReadAhead,
  run: {
    readonly epochSteps: number;
    readonly totalSteps: number;
    readonly microBatches: number;
    readonly fitsCache: boolean;
  },
): ReadAhead {
  let current = pieces;
  let repeatsData = false;
  let readSteps = 0;
  let [lowest, highest] = [Number.POSITIVE_INFINITY, 0];
  return {
    batches(number) {
      readSteps += 1 / run.microBatches;
      return current.batches(number);
    },
    expect(ranges) {
      let assignedSteps = 0;
      for (const [first, count] of ranges) {
        [lowest, highest] = [Math.min(lowest, first), Math.max(highest, first + count)];
        assignedSteps += count;
      }
      const share = Math.min(1, (readSteps + assignedSteps) / Math.max(1, highest - lowest));
      const remaining = assignedSteps + share * Math.max(0, run.totalSteps - highest);
      repeatsData ||= Math.min(readSteps + assignedSteps, remaining) >= run.epochSteps;
      current = repeatsData && run.fitsCache ? pieces : rows;
      if (current !== rows) rows.expect([]);
      current.expect(ranges);
    },
  };
}
