import { describe, expect, it } from 'vitest';
import { resumeStatusOf } from '../../../src/coordinator/api/resume-status.ts';
import type { Phase, RunSettings } from '../../../src/coordinator/core/state.ts';
import { settingsFor } from '../world.ts';
import { Driver } from './driver.ts';

const TIMEOUTS = { leaseMs: 15_000, gatherMs: 3_600_000, evaluation: { everyMerges: 1, parts: 0 } };

/** A run of three islands that has merged, and whose coordinator ended in `phase` and was started again. */
function resumed(phase: Phase, change: Partial<RunSettings> = { resumeGatherMs: 300_000 }): Driver {
  const run = new Driver(settingsFor({}, { ...TIMEOUTS, ...change }));
  for (const island of ['attic', 'barn', 'cellar']) run.join(island);
  run.state = { ...run.state, phase, merges: 4 };
  run.take({ kind: 'recovered', trainedMs: 0 });
  return run;
}

function secondsUntilTraining(run: Driver): number {
  const beganMs = run.nowMs;
  while (run.state.phase === 'gathering') run.tick();
  expect(run.state.phase).toBe('training');
  return (run.nowMs - beganMs) / 1_000;
}

const statusOf = ({ settings, state, nowMs }: Driver) =>
  resumeStatusOf('sun', settings, state, { ms: nowMs, s: 1_000 });

it('a new rented or public run starts five minutes after the last island has joined', () => {
  const run = new Driver(
    settingsFor({}, { ...TIMEOUTS, resumeGatherMs: 300_000, waitsForIslands: true, rentsIslands: true }),
  );
  run.tick(4_000);
  run.join('attic');
  expect(secondsUntilTraining(run)).toBe(300);
});

describe('a run that was stopped and resumed', () => {
  it('continues without a dead island five minutes after the first is back', () => {
    const run = resumed('interrupted');
    run.tick(1_000);
    run.join('attic');
    run.tick(100);
    run.join('barn');
    expect(statusOf(run)).toMatchObject({
      next: { what: 'The resumed run waits for cellar. Within 3 min, it continues with 2 islands.', atS: 1_200 },
      fix: 'heliotrope invite sun',
    });
    expect(secondsUntilTraining(run)).toBe(200);
    expect(statusOf(run)).toBeUndefined();
  });

  it('waits longer for an island that is loading the model', () => {
    const run = resumed('interrupted');
    run.join('attic');
    run.join('barn');
    run.connect('cellar');
    run.tick(1_000);
    expect(run.state.phase).toBe('gathering');
    run.take({ kind: 'ready', island: 'cellar', restored: null });
    expect(run.state.phase).toBe('training');
  });

  it('says when it fails if no island is back', () => {
    const run = resumed('interrupted');
    run.tick(601);
    expect(statusOf(run)?.next).toEqual({
      what: 'The resumed run waits for attic, barn, cellar. It fails unless an island joins within 50 min.',
      atS: 4_000,
    });
  });

  it('waits the full time in a federation, and names the command that ends the wait', () => {
    const run = resumed('interrupted', {});
    run.join('attic');
    expect(statusOf(run)?.next?.what).toContain('`heliotrope serve --resume sun --islands 1`');
    expect(secondsUntilTraining(run)).toBe(3_600);
  });
});

it('a run that crashed waits one heartbeat timeout for a dead island', () => {
  const run = resumed('training');
  run.join('attic');
  expect(secondsUntilTraining(run)).toBe(15);
});

it('a new run waits the full time for its islands', () => {
  const run = new Driver(settingsFor({}, { ...TIMEOUTS, resumeGatherMs: 300_000 }));
  run.join('attic');
  expect([statusOf(run), secondsUntilTraining(run)]).toEqual([undefined, 3_600]);
});
