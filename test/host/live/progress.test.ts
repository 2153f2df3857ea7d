import { describe, expect, it } from 'vitest';
import type { LiveRecord } from '../../../src/coordinator/report/records.ts';
import { NO_PROGRESS } from '../../../src/exchange/protocol/messages.ts';
import {
  emptyView,
  fold,
  islandThroughput,
  remainingS,
  stepsDone,
  type View,
} from '../../../src/host/live/progress.ts';

/** Throughput and time estimates for the dashboard and the terminal. */

const phase = (name: View['phase'], atS: number): LiveRecord => ({ kind: 'phase', phase: name, reason: 'a test', atS });
const island = (name: string, status: 'training' | 'gone', atS: number): LiveRecord => ({
  ...{ kind: 'island', island: name, status, reason: 'a test', atS },
});
const progress = (name: string, step: number, atS: number): LiveRecord => ({
  ...{ kind: 'progress', island: name, atS, progress: { ...NO_PROGRESS, step, tokens: 100 * step } },
});
const begun: readonly LiveRecord[] = [island('a', 'training', 1), island('b', 'training', 1), phase('training', 10)];
const seen = (records: readonly LiveRecord[], at: Partial<View> = {}): View =>
  [...begun, ...records].reduce(fold, emptyView(100, at));

describe('the remaining time', () => {
  it('follows the step rate of the training islands', () => {
    const view = seen([progress('a', 20, 19), progress('b', 30, 20)]);
    expect([stepsDone(view), remainingS(view)]).toEqual([25, 30]);
    expect(stepsDone(fold(view, island('a', 'gone', 21)))).toBe(30);
  });

  it.each([
    { sharedAmong: 1, merged: 40, leftS: 15 },
    { sharedAmong: 4, merged: 10, leftS: 90 },
  ])('follows the summed steps of two islands in a run for $sharedAmong', ({ sharedAmong, merged, leftS }) => {
    const round = seen([progress('a', 10, 19), progress('b', 30, 20)], { sharedAmong });
    const merge = { kind: 'merge', fragment: 0, version: 1, contributions: [], missing: [] } as const;
    const next = fold(round, { ...merge, runStep: merged, atS: 20 });
    for (const view of [round, next]) expect([stepsDone(view), remainingS(view)]).toEqual([merged, leftS]);
    expect(stepsDone(fold(next, progress('b', merged + 8, 21)))).toBe(merged + 8 / sharedAmong);
    // The steps of an island that crashes are trained again.
    expect(stepsDone(fold(round, island('b', 'gone', 21)))).toBe(10 / sharedAmong);
  });

  it('counts only steps since the resume', () => {
    expect(remainingS(seen([progress('a', 20, 19), progress('b', 30, 20)], { runStep: 20 }))).toBeCloseTo(150);
  });

  it('follows the last minutes and ignores pauses', () => {
    const view = seen([
      ...[progress('a', 20, 20), progress('b', 20, 20), phase('paused', 21), phase('training', 10_000)],
      ...[progress('a', 30, 10_010), progress('b', 30, 10_010)],
    ]);
    expect(remainingS(view)).toBeCloseTo(70);
    // Ten steps in ten seconds, and then ten minutes for each.
    const slow = Array.from({ length: 10 }, (_, i) => progress('a', 11 + i, 620 + 600 * i));
    expect(remainingS(seen([island('b', 'gone', 11), progress('a', 10, 20), ...slow]))).toBeCloseTo(80 * 600);
  });

  it('is unknown while no island trains', () => {
    expect(remainingS(emptyView(100))).toBeNull();
    expect(remainingS(seen([progress('a', 20, 20), phase('paused', 21)]))).toBeNull();
  });
});

describe('the throughput of an island', () => {
  it('is its recent token rate, including waiting time', () => {
    const steady = Array.from({ length: 100 }, (_, i) => progress('a', i, 10 + i));
    expect(islandThroughput(seen(steady), 'a')).toBeCloseTo(100);
    // Its counters restart after a crash.
    expect(islandThroughput(seen([...steady, progress('a', 0, 111), progress('a', 4, 113)]), 'a')).toBeCloseTo(200);
  });

  it('is unknown for an island that has left or is silent', () => {
    const view = seen([progress('a', 1, 11), progress('a', 2, 12)]);
    expect(islandThroughput(view, 'a')).toBeCloseTo(100);
    expect(islandThroughput(view, 'a', 100)).toBeNull();
    expect(islandThroughput(fold(view, island('a', 'gone', 13)), 'a')).toBeNull();
    expect(islandThroughput(view, 'b')).toBeNull();
  });
});
