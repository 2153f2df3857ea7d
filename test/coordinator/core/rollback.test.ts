import { expect, it } from 'vitest';
import { isDiscarded, returnedTo, trainingProgressOf } from '../../../src/coordinator/core/faults/rollback.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { has } from '../../../src/coordinator/core/persistent-map.ts';
import { settingsFor } from '../world.ts';
import { Driver } from './driver.ts';

function training(outer: Parameters<typeof settingsFor>[0] = {}): Driver {
  const driver = new Driver(settingsFor(outer, { expectedIslands: 2, evaluation: { everyMerges: 1, parts: 0 } }));
  driver.join('attic');
  driver.join('cellar');
  driver.take({ kind: 'verification-due' });
  return driver;
}

function rollBack(driver: Driver): void {
  driver.state = returnedTo(
    driver.settings,
    driver.state,
    trainingProgressOf(initialState(driver.settings)),
    'false work',
  );
  driver.take({ kind: 'recovered', trainedMs: 0 });
}

it('bans an island that has left before its verdict, and keeps the ban through a rollback', () => {
  const driver = training();
  driver.take({ kind: 'left', island: 'attic', reason: 'sunset' });
  driver.take({ kind: 'offended', island: 'attic', reason: 'False work', bans: true });
  rollBack(driver);
  expect(has(driver.state.banned, 'key of attic')).toBe(true);
  expect(driver.state.returning).toEqual(['cellar']);
});

it('makes an island download the weights after a rollback, even in a run that accepts stale updates', () => {
  const driver = training({ maxStaleness: 8, downCodec: 'f32' });
  const rejoin = () => {
    const holds = [{ version: 0, newest: 0, round: 1 }];
    driver.take({ kind: 'joined', island: 'cellar', key: 'key of cellar', invitation: null, holds });
    return driver.effects.findLast((effect) => effect.kind === 'send-state')?.fragments;
  };
  expect(rejoin()).toEqual([]);
  rollBack(driver);
  expect(rejoin()).toEqual([0]);
});

it('knows which models a rollback has discarded', () => {
  const { settings, state } = training();
  const after = returnedTo(
    settings,
    { ...state, merges: 4 },
    trainingProgressOf({ ...state, merges: 2 }),
    'false work',
  );
  expect([2, 3, 4, 5].filter((merges) => isDiscarded(after, merges))).toEqual([3, 4]);
});

it.each([
  { verdict: 'false', act: rollBack, phase: 'gathering' },
  { verdict: 'honest', act: (driver: Driver) => driver.take({ kind: 'verified' }), phase: 'failed' },
])('waits for the checks before a diverged run fails, without islands: $verdict work', ({ act, phase }) => {
  const driver = training();
  driver.state = { ...driver.state, divergence: { diverged: { runStep: 10, loss: null }, isFatal: true } };
  for (const island of ['attic', 'cellar']) driver.take({ kind: 'left', island, reason: 'sunset' });
  driver.tick(2 * (driver.settings.gatherMs / 1000));
  expect(driver.state.phase).toBe('concluding');
  expect(driver.effects.filter(({ kind }) => kind === 'verify')).toHaveLength(1);
  act(driver);
  driver.tick();
  expect(driver.state.phase).toBe(phase);
});
