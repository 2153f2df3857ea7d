import { expect, it } from 'vitest';
import { atRest } from '../../src/host/live/at-rest.ts';
import type { RunNow, RunSource } from '../../src/run/views/run-source.ts';

const resting = (state: string): RunSource =>
  ({ run: 'sun', now: () => ({ state, endedAtS: 1 }) as RunNow }) as RunSource;

it('a run that is paused can be ended where it stands: it is not lost, and need not train on first', async () => {
  const done: string[] = [];
  const run = atRest(resting('suspended'), { kind: 'paused' }, async (what) => void done.push(what));
  expect(run.possible()).toEqual(['resume', 'stop', 'remove']);
  await run.act({ kind: 'stop' });
  expect(done).toEqual(['stop']);
});

it('one that is over has nothing to stop, and says what can be done', async () => {
  const run = atRest(resting('interrupted'), undefined, async () => {});
  expect(run.possible()).toEqual(['resume', 'remove']);
  await expect(run.act({ kind: 'stop' })).rejects.toMatchObject({ remedy: expect.stringContaining('run resume sun') });
});
