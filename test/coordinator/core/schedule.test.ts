import { expect, it } from 'vitest';
import type { Event } from '../../../src/coordinator/core/events.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { acceptsUpload, isAwaited } from '../../../src/coordinator/core/schedule/schedule.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { settingsFor } from '../world.ts';

it('an upload that starts between two pulls is accepted', () => {
  const settings = settingsFor({ innerSteps: 10 }, { expectedIslands: 1, steps: 100, leaseMs: 1e9 });
  let state = initialState(settings);
  const tell = (event: Event): void => {
    state = transition(settings, state, event, 0).state;
  };
  tell({ kind: 'joined', island: 'a', key: 'a', invitation: null, holds: [] });
  tell({ kind: 'ready', island: 'a', restored: null });
  const begun = { island: 'a', fragment: 0, version: 0, round: 1 };
  // No pull is open.
  expect(isAwaited(settings, state, begun)).toBe(false);
  expect(acceptsUpload(settings, state, begun)).toBe(true);
  expect(acceptsUpload(settings, state, { ...begun, round: 0 })).toBe(false);
  expect(acceptsUpload(settings, state, { ...begun, version: 1 })).toBe(false);
  expect(acceptsUpload(settings, state, { ...begun, island: 'nobody' })).toBe(false);
});
