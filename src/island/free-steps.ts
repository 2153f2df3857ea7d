import { dataLeadOf } from './core/rounds.ts';
import type { IslandState } from './core/state.ts';
import { activity } from './core/state-machine.ts';
import { transitionIsland } from './features/table.ts';

/**
 * The number of steps, from 1 to `max`, of which only the last can have an effect or make the island wait. It asks the
 * state machine, so no rule of a round is repeated here.
 */
export function countFreeSteps(first: IslandState, nowMs: number, max: number): number {
  let [state, steps] = [first, 1];
  for (; steps < max; steps++) {
    const after = transitionIsland(state, { kind: 'stepped', tokens: 0, stepMs: state.stepMs });
    const isFree = after.effects.length === 0 && activity(after.state, nowMs).activity.kind === 'step';
    if (!isFree || dataLeadOf(after.state) !== dataLeadOf(state)) break;
    state = after.state;
  }
  return steps;
}
