import { describe, expect, it } from 'vitest';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { settingsFor, World } from '../world.ts';

const settings = settingsFor({ innerSteps: 3 }, { steps: 3_000, evaluation: { everyMerges: 1_000, parts: 4 } });

/** A planned run that is interrupted after five merges, long before its first periodic validation. */
function interrupted(seed: number, onStop: (world: World) => void = () => {}): World {
  const random = seededRandom(seed, 29);
  const world = new World({ settings, islands: 3, random, stepMs: () => 80 + random.integer(80) });
  world.watch = () => {
    if (world.state.stopRequested || world.merges.length < 5 || world.state.checkpoint !== null) return;
    world.dispatch({ kind: 'stop-requested' });
    onStop(world);
  };
  return world.run();
}

describe('an interrupted run', () => {
  it.each([0, 1, 2, 3, 4])('validates its newest merge before it ends (seed %i)', (seed) => {
    const { end, state } = interrupted(seed);
    expect(end?.status).toBe('interrupted');
    expect(state.merges).toBeGreaterThanOrEqual(5);
    expect([state.lastLossMerges, state.committed?.merges]).toEqual([state.merges, state.merges]);
  });

  it('does not count that validation for early stopping', () => {
    let before: unknown;
    const { state } = interrupted(0, (world) => {
      before = world.state.lowest;
    });
    expect(before).toBeDefined();
    expect(state.lowest).toEqual(before);
  });

  it('ends after one heartbeat timeout when no island answers the validation', () => {
    let stopping: World['state'] | undefined;
    interrupted(0, (world) => {
      stopping = world.state;
    });
    let state = stopping!;
    const { id, sinceMs } = state.checkpoint!;
    for (const island of ['island-1', 'island-2', 'island-3'])
      ({ state } = transition(settings, state, { kind: 'saved', island, checkpoint: id }, sinceMs + 1));
    const phaseAfter = (ms: number) => transition(settings, state, { kind: 'tick' }, sinceMs + ms).state.phase;
    expect([phaseAfter(settings.leaseMs - 1), phaseAfter(settings.leaseMs)]).toEqual(['training', 'interrupted']);
  });
});
