import { expect, it } from 'vitest';
import type { RunNow, RunSource } from '../../src/coordinator/run/views/run-source.ts';
import { inactiveRunSource } from '../../src/host/inactive-run.ts';

const resting = (state: string): RunSource =>
  ({ run: 'sun', now: () => ({ state, endedAtS: 1 }) as RunNow }) as RunSource;

it('a paused run can be stopped directly', async () => {
  const done: string[] = [];
  const run = inactiveRunSource(resting('suspended'), { kind: 'paused' }, async (what) => void done.push(what));
  expect(run.possible()).toEqual(['resume', 'stop', 'remove']);
  await run.act({ kind: 'stop' });
  expect(done).toEqual(['stop']);
});

it('a run whose host is stopping names the command that starts the host', () => {
  const run = inactiveRunSource(resting('suspended'), { kind: 'paused', restart: 'heliotrope serve' }, async () => {});
  expect(run.now().standing).toMatchObject({ reason: 'host-ended', fix: 'heliotrope serve' });
});

it('an ended run cannot be stopped, and the error suggests resuming it', async () => {
  const run = inactiveRunSource(resting('interrupted'), undefined, async () => {});
  expect(run.possible()).toEqual(['resume', 'remove']);
  await expect(run.act({ kind: 'stop' })).rejects.toMatchObject({ remedy: expect.stringContaining('runs resume sun') });
});
