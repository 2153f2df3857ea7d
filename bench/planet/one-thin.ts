import { describe as worldOf } from '../../src/api/simulate.ts';
import { simulateWorld } from '../../src/simulate/simulation.ts';
import { parseWorld, type WorldFile } from '../../src/simulate/world-file.ts';
import type { Section } from './section.ts';

const RUN = { parameters: 135e6, steps: 1_000, tokensPerStep: 1_000 };
const GOOD = { name: 'good', count: 7, tokensPerS: 1_000, uplinkMbitPerS: 20, downlinkMbitPerS: 100 };

const RELAY = { relay: { uplinkMbitPerS: 1_000 } };
const BUTTERFLY = { outer: { topology: 'butterfly' } };
const CASES: Readonly<Record<string, Parameters<typeof besideGood>>> = {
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

/** One thin link among good ones, simulated. */
export const oneThin: Section = {
  id: 'one-thin',
  figures: async () =>
    Object.entries(CASES).map(([id, given]) => {
      const { times, timesWithStart, trained, merged } = besideGood(...given);
      const note = `longer for all, ${Math.round(100 * (timesWithStart - 1))} % with the wait for its model; of the run's steps it trains ${Math.round(100 * trained)} %, and ${Math.round(100 * merged)} % are merged`;
      return { id: `planet.one-thin.${id}`, value: 100 * (times - 1), unit: '%', target: null, met: null, note };
    }),
};

/**
 * Seven good islands, and what becomes of an eighth: how many times as long they train for it, and which share of the run's steps it trains, and has merged.
 *
 * @param eighth how it differs, as in a world file @param change of the run
 */
export function besideGood(eighth: object, change: object = {}) {
  const run = { ...RUN, ...change };
  const live = (more: object) => {
    const world = {
      run,
      islands: [GOOD, { ...GOOD, name: 'other', count: 1, ...more }],
    };
    const { endedMs, islands } = simulateWorld(
      worldOf(parseWorld(JSON.stringify(world), 'world') as WorldFile, 'world'),
    );
    return { endedMs, tookMs: endedMs - islands[0]!.beganMs, ...islands.at(-1)! };
  };
  const { endedMs, tookMs, steps, mergedTokens } = live(eighth);
  const usual = live({});
  return {
    times: tookMs / usual.tookMs,
    /** A run begins once all have the model. */
    timesWithStart: endedMs / usual.endedMs,
    trained: steps / run.steps,
    merged: mergedTokens / run.tokensPerStep / run.steps,
  };
}
