import { describe, expect, it } from 'vitest';
import type { Event } from '../../../src/coordinator/core/events.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { allIslands } from '../../../src/coordinator/core/membership/roster.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { settingsFor } from '../world.ts';

const settings = settingsFor({}, { expectedIslands: 3 });
const joins = (...names: readonly string[]): Event[] =>
  names.flatMap((island): Event[] => [
    { kind: 'joined', island, key: island, invitation: null, holds: [] },
    { kind: 'ready', island, restored: null },
  ]);
const leaves = (island: string): Event => ({ kind: 'left', island, reason: 'killed' });

function shardsAfter(events: readonly Event[]): Record<string, number> {
  const state = events.reduce(
    (before, event, nowMs) => transition(settings, before, event, nowMs).state,
    initialState(settings),
  );
  return Object.fromEntries(allIslands(state.islands).map(({ name, shard }) => [name, shard]));
}

describe('the shard of a new island', () => {
  it('is that of the island which it replaces', () => {
    const events = [...joins('a', 'b', 'c'), leaves('c'), ...joins('d'), leaves('b'), ...joins('e')];
    expect(shardsAfter(events)).toEqual({ a: 0, b: 1, c: 2, d: 2, e: 1 });
  });

  it('is an unused one first, because the island that left may return', () => {
    expect(shardsAfter([...joins('a', 'b'), leaves('a'), ...joins('c')])).toEqual({ a: 0, b: 1, c: 2 });
  });

  it('is the least shared one when no island has left', () => {
    expect(shardsAfter(joins('a', 'b', 'c', 'd', 'e'))).toEqual({ a: 0, b: 1, c: 2, d: 0, e: 1 });
  });
});
