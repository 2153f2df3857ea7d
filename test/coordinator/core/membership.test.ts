import { describe, expect, it } from 'vitest';
import type { Event } from '../../../src/coordinator/core/events.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { joinRejection } from '../../../src/coordinator/core/membership/membership.ts';
import { allIslands, islandOf } from '../../../src/coordinator/core/membership/roster.ts';
import { entriesOf } from '../../../src/coordinator/core/persistent-map.ts';
import type { RunState } from '../../../src/coordinator/core/state.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { checkTallies } from '../tallies.ts';
import { settingsFor } from '../world.ts';

const settings = settingsFor({}, { expectedIslands: 2 });

const joined = (island: string, key: string, id: string | null, uses = 1): Event => ({
  kind: 'joined',
  island,
  key,
  invitation: id === null ? null : { id, uses },
  holds: [],
});

/** The state after these events, and the refusals that islands received. */
function stateAfter(...events: readonly Event[]): { readonly state: RunState; readonly refused: readonly string[] } {
  let state = initialState(settings);
  const refused: string[] = [];
  for (const [atMs, event] of events.entries()) {
    const reaction = transition(settings, state, event, atMs);
    state = reaction.state;
    checkTallies(state);
    for (const effect of reaction.effects)
      if (effect.kind === 'send' && effect.message.kind === 'refused')
        refused.push(`${effect.island}: ${effect.message.what}`);
  }
  return { state, refused };
}

describe('a single-use invitation', () => {
  it('admits one island, which may rejoin', () => {
    const { state, refused } = stateAfter(joined('a', 'A', 'i'), joined('a', 'A', null), joined('b', 'B', 'i'));
    expect(allIslands(state.islands).map(({ name }) => name)).toEqual(['a']);
    expect(refused).toEqual(['b: The invitation is used up: its limit was 1.']);
  });

  it('admits one island after a run was moved without keys', () => {
    const { state, refused } = stateAfter(
      joined('a', 'A', 'old', 2),
      joined('b', 'B', 'old', 2),
      { kind: 'keys-forgotten' },
      joined('a', 'new A', 'i'),
      joined('b', 'new B', 'i'),
    );
    expect(refused).toEqual(['b: The invitation is used up: its limit was 1.']);
    expect(islandOf(state.islands, 'a')).toMatchObject({ key: 'new A', invitation: 'i' });
    expect(islandOf(state.islands, 'b')).toMatchObject({ key: '', invitation: null });
  });
});

it('the islands that have left under one invitation leave half of the names to other invitations', () => {
  const names = [...'abcde'];
  const joins = names.map((name) => joined(name, name, 'public', 1_000));
  const leaves = names.map((island): Event => ({ kind: 'left', island, reason: 'closed', because: 'connection-lost' }));
  const { state } = stateAfter(...joins, ...leaves);
  const answerTo = (island: string, id: string, maxIslands: number) =>
    joinRejection(state, { island, key: island, invitation: { id, uses: 1_000 } }, maxIslands)?.what;
  expect(answerTo('f', 'public', 10)).toMatch(/^Too many islands have joined with this invitation/);
  expect([answerTo('f', 'public', 11), answerTo('f', 'other', 10), answerTo('a', 'public', 10)]).toEqual(
    Array(3).fill(undefined),
  );
});

it('forgetting keys also forgets invitation counts and revocations', () => {
  const { state } = stateAfter(
    joined('a', 'A', 'i', 9),
    { kind: 'revoked', invitation: 'i', islands: true },
    { kind: 'keys-forgotten' },
  );
  expect([entriesOf(state.islands.byInvitation), state.revoked]).toEqual([[], {}]);
});

it('a revoked invitation cannot claim a free name', () => {
  const { refused } = stateAfter(
    joined('a', 'A', null),
    { kind: 'keys-forgotten' },
    { kind: 'revoked', invitation: 'i', islands: false },
    joined('a', 'new A', 'i'),
  );
  expect(refused).toEqual(['a: The host has revoked this invitation.']);
});
