import { describe, expect, it } from 'vitest';
import { dataParallelBytes } from '../../src/coordinator/api/run-totals.ts';
import { mapIslands } from '../../src/coordinator/core/membership/roster.ts';
import type { RunState } from '../../src/coordinator/core/state.ts';
import { STRATEGIES } from '../../src/exchange/outer/strategies.ts';
import { NO_PROGRESS } from '../../src/exchange/protocol/messages.ts';
import { seededRandom } from '../../src/util/random.ts';
import { SHAPE, settingsFor, World, type WorldOptions } from './world.ts';

/** Expected values come from the world's own count of the steps that its islands trained. */

const PARAMETERS = 1_000;
const BYTES_PER_STEP = 2 * 4 * PARAMETERS;

function trained(change: Partial<WorldOptions>): { readonly world: World; readonly state: RunState } {
  const settings = settingsFor({}, { steps: 200 });
  const world = new World({ settings, islands: 3, random: seededRandom(1), stepMs: () => 100, ...change }).run();
  const islands = mapIslands(world.state.islands, (island) => {
    const { steps } = world.islands.find(({ name }) => name === island.name)!;
    return { ...island, past: null, progress: { ...NO_PROGRESS, tokens: 100 * steps } };
  });
  return { world, state: { ...world.state, islands } };
}

describe('the data-parallel baseline', () => {
  it.each([1, 2])('counts every step when no island pauses (%i fragments)', (fragments) => {
    const settings = settingsFor({ ...STRATEGIES.diloco(SHAPE), innerSteps: 10, fragments }, { steps: 200 });
    expect(dataParallelBytes(trained({ settings }).state, PARAMETERS)).toBe(200 * BYTES_PER_STEP);
  });

  it('leaves out the steps that islands skipped, even if every island paused', () => {
    const { world, state } = trained({ chances: { rest: 0.02 } });
    expect(world.runStep).toBe(200);
    expect(Math.max(...world.islands.map(({ steps }) => steps))).toBeLessThan(200);
    expect(dataParallelBytes(state, PARAMETERS)).toBe(Math.round((world.mergedSteps / 3) * BYTES_PER_STEP));
  });

  it('is estimated from the tokens if an earlier version began the run', () => {
    const { mergedSteps: _, ...state } = trained({}).state;
    expect(dataParallelBytes(state, PARAMETERS)).toBe(200 * BYTES_PER_STEP);
  });
});
