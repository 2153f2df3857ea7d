import { describe, expect, it } from 'vitest';
import { STRATEGIES } from '../../../../src/exchange/outer/strategies.ts';
import { upCodecsOf } from '../../../../src/exchange/outer/up-codecs.ts';
import { seededRandom } from '../../../../src/util/random.ts';
import { fragmentsFor, Numbers } from '../../numbers.ts';
import { SHAPE, settingsFor, World } from '../../world.ts';

/**
 * Seeded worlds in which one of three islands has a slow uplink. The world asserts that no step is merged twice, that
 * each update is the difference to the version that it names, and that a killed coordinator recovers every merge.
 */
const STEPS = 60;
const settingsOf = (outer: Parameters<typeof settingsFor>[0]) => {
  const settings = settingsFor(outer, { steps: STEPS, leaseMs: 10_000 });
  return { ...settings, upCodecs: upCodecsOf(settings.outer, fragmentsFor(settings.outer)) };
};
const SETTINGS = {
  rounds: settingsOf({ upCodec: 'int4', downCodec: 'int4' }),
  'rounds in full precision': settingsOf({}),
  decoupled: settingsOf({ ...STRATEGIES.decoupled(SHAPE), innerSteps: 15, upCodec: 'int4' }),
  'rounds, carried over': settingsOf({ upCodec: 'int4', carryOver: true, overlapSteps: 3 }),
  'one step of delay': settingsOf({ upCodec: 'int4', oneStepDelay: true, maxStaleness: 1, overlapSteps: 8 }),
};
const TROUBLE = { crash: 0.002, cut: 0.003, stall: 0.003, duplicate: 0.02, kill: 0.0005, rest: 0.002 };

describe.each(Object.entries(SETTINGS))('one slow link among three: %s', (name, settings) => {
  it.each([1_500, 400])('finishes with correct merges at %i bit/s', (upBitsPerS) => {
    let merged = 0;
    for (let seed = 0; seed < 6; seed++) {
      const random = seededRandom(seed);
      const numbers = new Numbers(settings, random);
      const uplinkOf = (island: string) => (island === 'island-3' ? upBitsPerS : undefined);
      const chances = seed < 2 ? {} : TROUBLE;
      const world = new World({ settings, islands: 3, random, chances, uplinkOf, numbers, stepMs: () => 150 });
      try {
        world.run();
      } catch (error) {
        throw new Error(`${name}, seed ${seed}: ${String(error)}`, { cause: error });
      }
      expect([seed, world.end?.status, world.runStep]).toEqual([seed, 'finished', STEPS]);
      merged += world.merges.filter(({ weights }) => weights.some(({ island }) => island === 'island-3')).length;
    }
    expect(merged).toBeGreaterThan(0);
  });
});
