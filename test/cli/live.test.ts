import { Writable } from 'node:stream';
import { describe, expect, it } from 'vitest';
import { ProgressDisplay } from '../../src/cli/live/progress-display.ts';
import { TrainingDisplay } from '../../src/cli/live/training-display.ts';
import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import { NO_PROGRESS } from '../../src/exchange/protocol/messages.ts';
import { emptyView, fold, stepsDone } from '../../src/host/live/progress.ts';
import { Watched } from '../coordinator/watched.ts';

const island = (i: number): string => `island-${i + 1}`;
const recordsOf = (islands: number): readonly LiveRecord[] => {
  const numbers = Array.from({ length: islands }, (_, i) => i);
  return [
    ...numbers.map(
      (i) => ({ kind: 'island', island: island(i), status: 'training', reason: 'ready', atS: 1 }) as const,
    ),
    ...numbers.map(
      (i) => ({ kind: 'progress', island: island(i), progress: { ...NO_PROGRESS, step: 10 }, atS: 2 }) as const,
    ),
  ];
};

/** The display runs in the coordinator's process, so it must stay cheap. */
describe('the live display of a run with many islands', () => {
  it('does work per record that barely grows with the number of islands', () => {
    const readsOf = (islands: number): number => {
      const watched = new Watched();
      const view = recordsOf(islands).reduce((before, record) => fold(watched.of(before), record), emptyView(100));
      expect(stepsDone(view)).toBe(10);
      return watched.reads / islands;
    };
    expect(readsOf(2_000)).toBeLessThan(1.6 * readsOf(100));
  });

  it('counts an island once when it leaves and rejoins', () => {
    const change = (status: 'gone' | 'training', i: number): LiveRecord => ({
      ...{ kind: 'island', island: island(i), status, reason: 'a test', atS: 3 },
    });
    let view = [...recordsOf(3), change('gone', 0), change('gone', 0)].reduce(fold, emptyView(100));
    expect(view.training).toEqual({ islands: 2, steps: 20 });
    view = [change('training', 0), change('training', 0)].reduce(fold, view);
    expect(view.training).toEqual({ islands: 3, steps: 30 });
  });

  it('shows a limited number of rows and counts the remaining islands', () => {
    let written = '';
    const out = new Writable({
      write: (text, _, done) => {
        written += String(text);
        done();
      },
    });
    const display = new ProgressDisplay(out as NodeJS.WriteStream, { steps: 100, fromStep: 0, unit: 'examples' }, {});
    for (const record of recordsOf(1_000)) display.take(record);
    written = '';
    display.take({ kind: 'merge', fragment: 0, version: 1, runStep: 10, contributions: [], missing: [], atS: 3 });
    const [headline, ...lines] = written.trimEnd().split('\n');
    expect(headline).toContain('step 10 of 100');
    expect(lines).toHaveLength(65);
    expect(lines[0]).toContain('examples/s');
    expect(written).not.toContain('tokens');
    expect(lines.at(-1)).toContain('and 936 more; 1,000 of 1,000 are training');
  });
});

it('shows the stand-in for a loss that is not finite as NaN, and says why an island is suspended', () => {
  let written = '';
  const out = { isTTY: true, columns: 200, write: (text: string) => (written += text) };
  const display = new ProgressDisplay(out as never, { steps: 100, fromStep: 0, unit: 'tokens' }, {});
  display.take({ kind: 'progress', island: 'a', progress: { ...NO_PROGRESS, tokens: 1, loss: 1e300 }, atS: 1 });
  display.take({ kind: 'merge', fragment: 0, version: 1, runStep: 10, contributions: [], missing: [], atS: 3 });
  display.take({ kind: 'suspension', island: 'a', reason: 'its training diverged', atS: 4 });
  expect(written).toMatch(/loss +NaN.*a is suspended: its training diverged/s);
});

it('counts the merged steps of all islands, and not those of an island that was killed', () => {
  const lines: string[] = [];
  const length = {
    steps: 30,
    fromStep: 0,
    unit: 'tokens',
    sharedAmong: 2,
    work: { steps: 0, plannedSteps: 60 },
  } as const;
  const display = new ProgressDisplay({ write: (text: string) => lines.push(text) } as never, length, {});
  const records = [
    ...['a', 'b'].map((island) => ({ kind: 'island', island, status: 'training', reason: 'ready' })),
    { kind: 'merge', runStep: 11, contributions: [], missing: [], mergedSteps: 23 },
    { kind: 'progress', island: 'b', progress: { ...NO_PROGRESS, step: 19 } },
    { kind: 'island', island: 'b', status: 'gone', reason: 'connection-lost' },
    { kind: 'evaluation', runStep: 11, loss: 0.00015 },
  ];
  for (const record of records) display.take({ ...record, atS: 1 } as never);
  expect(lines.at(-1)).toMatch(/ step 23 of 60 \(38 %\) · validation loss 0\.00015 at step 23\n$/);
});

it('ends the log at 100 % when the last step merges several fragments', () => {
  const lines: string[] = [];
  const out = { write: (text: string) => lines.push(text) };
  const length = { steps: 20, fromStep: 0, unit: 'tokens', work: { steps: 0, plannedSteps: 20 } } as const;
  const display = new ProgressDisplay(out as never, length, {});
  display.begin(length, 'progress');
  for (const [fragment, mergedSteps] of [15, 20].entries())
    display.take({
      kind: 'merge',
      fragment,
      version: 2,
      runStep: 20,
      contributions: [],
      missing: [],
      mergedSteps,
      atS: 1,
    });
  expect(lines.at(-1)).toContain('step 20 of 20 (100 %)');
});

describe('redirected output within one long round', () => {
  /** The times at which a line is printed, for one step every ten seconds. */
  function printedAtS(steps: number): number[] {
    const times: number[] = [];
    const out = {
      write: (text: string) =>
        times.push(10 * Number(/step 0 of .* ([\d,]+) steps to merge/.exec(text)?.[1]?.replace(',', ''))),
    };
    const display = new ProgressDisplay(out as never, { steps, fromStep: 0, unit: 'tokens' }, {});
    display.take({ kind: 'island', island: 'a', status: 'training', reason: 'ready', atS: 0 });
    for (let step = 1; step <= steps; step++)
      display.take({ kind: 'progress', island: 'a', progress: { ...NO_PROGRESS, step }, atS: 10 * step });
    return times.slice(1);
  }

  it('reports the step every 30 seconds at first', () => {
    expect(printedAtS(13)).toEqual([30, 60, 90, 120]);
  });

  it('reports it every ten minutes after a day', () => {
    const times = printedAtS(8_640);
    expect(times.at(-1)! - times.at(-2)!).toBe(600);
  });
});

describe('the display of `train` on one machine', () => {
  const name = 'island-1';
  const schedule = { kind: 'schedule', runStep: 8, innerSteps: 8, minSteps: 8, maxSteps: 8, roundS: 9, exchangeS: 1 };
  const records = [
    { kind: 'island', island: name, status: 'training', reason: 'ready' },
    { kind: 'phase', phase: 'measuring', reason: '1 of 1 islands are ready' },
    { kind: 'evaluation', runStep: 0, loss: 6.72 },
    { kind: 'phase', phase: 'training', reason: '1 island trains' },
    { kind: 'progress', island: name, progress: { ...NO_PROGRESS, step: 8, tokens: 80, loss: 0.388 } },
    { kind: 'merge', runStep: 8, contributions: [], missing: [] },
    schedule,
    { kind: 'evaluation', runStep: 8, loss: 0.9 },
    { kind: 'phase', phase: 'concluding', reason: 'the last merge is done' },
    { kind: 'evaluation', runStep: 16, loss: 0.58 },
    { kind: 'phase', phase: 'finished', reason: 'validation loss 0.5800' },
  ];

  /** What remains on the screen. */
  function screenOf(isTTY: boolean, verbose: boolean): string {
    const lines: string[] = [];
    const write = (text: string): void => {
      const erased = /^.\[(\d+)A/.exec(text);
      if (erased === null) lines.push(...text.slice(0, -1).split('\n'));
      else lines.length -= Number(erased[1]);
    };
    const display = new TrainingDisplay({ isTTY, columns: 200, write } as never, { environment: {}, verbose });
    display.emit({ kind: 'notice', sentence: 'choosing an engine' });
    expect(lines).toHaveLength(1);
    const run = { islands: 1, steps: 16, fromStep: 0, unit: 'tokens', parameters: 100, folder: 'runs/a' };
    display.emit({ kind: 'serving', ...run, keptAs: null, dashboard: null, notices: [] } as never);
    for (const [atS, record] of records.entries())
      display.emit({ kind: 'record', record: { ...record, atS } as never });
    display.finish();
    return lines.join('\n');
  }

  it.each([true, false])('leaves no island, merge, bar or second result behind (terminal: %s)', (isTTY) => {
    expect(screenOf(isTTY, false)).not.toMatch(/island|merge|█|░|6\.72|0\.58/);
  });

  it('logs the losses in between, and everything with --verbose', () => {
    expect(screenOf(false, false)).toMatch(/training loss 0\.388.*validation loss 0\.9000 at step 8/s);
    expect(screenOf(false, true)).toMatch(/island-1 is ready.*6\.7200.*a round takes.*0\.5800/s);
  });
});
