import type { Effect, Event } from '../../src/coordinator/core/events.ts';
import { initialState } from '../../src/coordinator/core/lifecycle/phases.ts';
import type { RunState } from '../../src/coordinator/core/state.ts';
import { transition } from '../../src/coordinator/state-machine.ts';
import { settingsFor } from '../../test/coordinator/world.ts';

/**
 * Median milliseconds that the state machine alone needs for one round (due, contributed, merge) with well-behaved
 * islands that lease their data, as in a default run.
 */
export function roundMs(islands: number, rounds = 3): number {
  const settings = settingsFor(
    { innerSteps: 10, graceS: 60, quorum: islands, fragments: 1 },
    { expectedIslands: islands, steps: 1_000_000, leaseMs: 1e9, work: { totalSteps: islands * 1_000_000 } },
  );
  let state: RunState = initialState(settings);
  let nowMs = 0;
  const dispatch = (event: Event): readonly Effect[] => {
    const step = transition(settings, state, event, nowMs);
    ({ state } = step);
    return step.effects;
  };
  const names = Array.from({ length: islands }, (_, i) => `island-${i + 1}`);
  for (const island of names)
    dispatch({ kind: 'joined', island, key: island, invitation: { id: 'i', uses: 1e6 }, holds: [], follows: 'ranges' });
  const evaluating = names.flatMap((island) => dispatch({ kind: 'ready', island, restored: null }));
  answer(evaluating);
  const tookMs: number[] = [];
  for (let round = 1; round <= rounds; round++) {
    nowMs += 10_000;
    const version = round - 1;
    const startMs = performance.now();
    let effects: readonly Effect[] = [];
    for (const island of names) effects = dispatch({ kind: 'due', island, fragment: 0, version, slackMs: 0 });
    if (effects.filter((effect) => effect.kind === 'send').length !== islands)
      throw new Error('the coordinator did not request an update from every island');
    for (const island of names)
      effects = dispatch({
        kind: 'contributed',
        island,
        fragment: 0,
        version,
        round,
        steps: 10,
        tokens: 1_000,
        length: 1,
      });
    tookMs.push(performance.now() - startMs);
    if (!effects.some((effect) => effect.kind === 'merge')) throw new Error('the round ended without a merge');
    answer(effects);
  }
  return tookMs.toSorted((a, b) => a - b)[tookMs.length >> 1]!;

  function answer(effects: readonly Effect[]): void {
    for (const effect of effects) {
      if (effect.kind !== 'send' || effect.message.kind !== 'evaluate') continue;
      const { evaluation, parts } = effect.message;
      for (const part of parts)
        answer(dispatch({ kind: 'evaluated', island: effect.island, evaluation, part, lossSum: 3, tokens: 1 }));
    }
  }
}
