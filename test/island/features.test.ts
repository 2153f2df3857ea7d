import { expect, it } from 'vitest';
import { coordinatorMessageSchema } from '../../src/exchange/protocol/messages.ts';
import { type IslandEvent, newIsland } from '../../src/island/core/state.ts';
import { onEvent } from '../../src/island/core/state-machine.ts';
import { IslandTransition } from '../../src/island/core/transition.ts';
import { ISLAND_FEATURES } from '../../src/island/features/table.ts';

/** Whether the state machine without features looks for a feature to handle this kind of message. */
function needsFeature(kind: string): boolean {
  try {
    onEvent(new IslandTransition(newIsland), { kind: 'told', message: { kind } } as IslandEvent);
    return false;
  } catch (error) {
    return (error as Error).message === `no island feature handles ${kind}`;
  }
}

it('handles each coordinator message in the core or in exactly one feature', () => {
  const kinds = coordinatorMessageSchema.options.map(({ shape }) => shape.kind.value);
  const registered = ISLAND_FEATURES.flatMap(({ messages = {} }) => Object.keys(messages));
  expect(registered.toSorted()).toEqual(kinds.filter(needsFeature).toSorted());
});
