import { describe, expect, it } from 'vitest';
import type { RunSource } from '../../../src/coordinator/run/views/run-source.ts';
import { decayedFlop, fairOrder } from '../../../src/host/community/fair-share.ts';
import { type JobRecord, NO_PROGRESS, viewOf } from '../../../src/host/community/job-record.ts';
import { jobProgressOf } from '../../../src/host/community/job-run.ts';

const DAY_S = 86_400;

describe('fair shares', () => {
  const claimant = (name: string, jobs: number, change: object = {}) => ({
    shares: 1,
    running: 0,
    usedFlop: 0,
    queued: Array.from({ length: jobs }, (_, i) => ({ name, createdMs: 100 * name.charCodeAt(0) + i })),
    ...change,
  });
  const order = (...all: ReturnType<typeof claimant>[]): string =>
    fairOrder(all)
      .map(({ name }) => name)
      .join('');

  it('keep a flood of earlier jobs from delaying another tenant', () => {
    expect(order(claimant('a', 4), claimant('b', 2))).toBe('ababaa');
  });

  it('give twice the shares twice the jobs', () => {
    expect(order(claimant('a', 3), claimant('b', 6, { shares: 2 }))).toBe('abbabbabb');
  });

  it('prefer the tenant with fewer running jobs, and then with less past computation', () => {
    expect(order(claimant('a', 1, { running: 1 }), claimant('b', 1, { usedFlop: 9 }))).toBe('ba');
    expect(order(claimant('a', 1, { usedFlop: 9 }), claimant('b', 1, { usedFlop: 8 }))).toBe('ba');
    expect(decayedFlop({ flop: 8, atS: 0 }, 14 * DAY_S)).toBe(2);
  });
});

it.each([
  [3, 'training'],
  [4, 'saving'],
])('a running job at step %i of 4 is %s', (step, reason) => {
  const job = { stage: 'running', outcome: null, plan: { steps: 4 }, progress: { ...NO_PROGRESS, step } } as JobRecord;
  expect(viewOf(job, 'a', expect.unreachable)).toMatchObject({ state: 'running', status: { reason } });
});

it.each([
  ['paused', 'waiting'],
  ['concluding', 'running'],
  ['finished', 'running'],
])('a job whose run is %s, without islands, is %s', (state, shown) => {
  const standing = { state, reason: `run-${state}`, next: null, fix: null };
  const source = { now: () => ({ state, standing, runStep: 4, islands: { training: 0 } }) } as RunSource;
  const progress = jobProgressOf(source, NO_PROGRESS);
  const job = { stage: 'running', outcome: null, plan: { steps: 4 }, progress } as JobRecord;
  expect(viewOf(job, 'a', expect.unreachable).state).toBe(shown);
});
