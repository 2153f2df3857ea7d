import { simulateWorld } from '../../src/api/simulate/simulation.ts';
import { parseWorld, type WorldFile } from '../../src/api/simulate/world-file.ts';
import { describe as worldOf } from '../../src/api/simulate.ts';
import type { Section } from '../common/sections.ts';

const RUN = { parameters: 135e6, steps: 1_000, tokensPerStep: 1_000 };
const GOOD = { name: 'good', count: 7, tokensPerS: 1_000, uplinkMbitPerS: 20, downlinkMbitPerS: 100 };

const RELAY = { relay: { uplinkMbitPerS: 1_000 } };
const BUTTERFLY = { outer: { topology: 'butterfly' } };
const CASES: Readonly<Record<string, Parameters<typeof simulateOneSlowLink>>> = {
  'up-10': [{ uplinkMbitPerS: 10 }],
  'up-4': [{ uplinkMbitPerS: 4 }],
  'down-20': [{ downlinkMbitPerS: 20 }],
  'down-8': [{ downlinkMbitPerS: 8 }],
  'up-4-behind-relay': [{ uplinkMbitPerS: 4, ...RELAY }],
  'up-4-behind-relay-f32': [{ uplinkMbitPerS: 4, ...RELAY }, { outer: { strategy: 'fedavg', innerSteps: 40 } }],
  'up-10-butterfly': [{ uplinkMbitPerS: 10 }, BUTTERFLY],
  'up-4-butterfly': [{ uplinkMbitPerS: 4 }, BUTTERFLY],
  'relay-up-4': [{ relay: { uplinkMbitPerS: 4, downlinkMbitPerS: 100 } }],
  'down-2-small-model': [{ downlinkMbitPerS: 2 }, { parameters: 1e6, tokensPerStep: 100 }],
};

/** Simulates one slow link among fast ones. */
export const oneSlowLink: Section = {
  id: 'one-slow-link',
  figures: async () =>
    Object.entries(CASES).map(([id, given]) => {
      const { times, timesWithStart, trained, merged } = simulateOneSlowLink(...given);
      const note = `slowdown of the other islands (${Math.round(100 * (timesWithStart - 1))} % including the initial model download); the slow island trains ${Math.round(100 * trained)} % of the steps, and ${Math.round(100 * merged)} % are merged`;
      return { id: `planet.one-thin.${id}`, value: 100 * (times - 1), unit: '%', target: null, met: null, note };
    }),
};

/**
 * Simulates seven fast islands and an eighth that differs. Returns the slowdown of the fast islands, and the fraction
 * of steps that the eighth trains and gets merged.
 * @param eighth overrides for the eighth island, in world file syntax
 * @param change overrides for the run
 */
export function simulateOneSlowLink(eighth: object, change: object = {}) {
  const run = { ...RUN, ...change };
  const simulate = (more: object) => {
    const world = {
      run,
      islands: [GOOD, { ...GOOD, name: 'other', count: 1, ...more }],
    };
    const { endedMs, islands } = simulateWorld(
      worldOf(parseWorld(JSON.stringify(world), 'world') as WorldFile, 'world'),
    );
    return { endedMs, tookMs: endedMs - islands[0]!.beganMs, ...islands.at(-1)! };
  };
  const { endedMs, tookMs, steps, mergedTokens } = simulate(eighth);
  const baseline = simulate({});
  return {
    times: tookMs / baseline.tookMs,
    /** Includes the wait at the start until every island has the model. */
    timesWithStart: endedMs / baseline.endedMs,
    trained: steps / run.steps,
    merged: mergedTokens / run.tokensPerStep / run.steps,
  };
}
