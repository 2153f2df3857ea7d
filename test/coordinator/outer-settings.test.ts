import { describe, expect, it } from 'vitest';
import { checkOuter } from '../../src/coordinator/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { seededRandom } from '../../src/util/random.ts';
import { cases, ONE_SEED, seeds } from '../soak.ts';
import { ISLANDS, validJob, worldOf } from './random-worlds.ts';
import type { Chances } from './world.ts';

/**
 * Random outer settings in seeded worlds with real tensors (`numbers.ts`). The world asserts that islands hold the
 * coordinator's bits, that an update is the difference to the version that it names, that a killed coordinator recovers
 * the same bits, and that the validation loss is that of the model that would be saved. `HELIOTROPE_SEED=123` runs one
 * seed.
 */

/** Regression cases. */
it.each([
  ['asynchronous merges with a lossy download codec', 'strategy: async, innerSteps: 5, downCodec: int8', {}],
  ['asynchronous merges', 'strategy: async, innerSteps: 5', {}],
  ['asynchronous merges of fragments', 'strategy: async, innerSteps: 6, fragments: 3, downCodec: int4', {}],
  [
    'islands that rejoin with a stale base',
    'strategy: decoupled, innerSteps: 8, maxStaleness: 1, carryOver: true',
    { cut: 0.01, stall: 0.005 },
  ],
  [
    'merges that are faster than steps',
    'strategy: data-parallel, innerSteps: 11, startSteps: 1, fragments: 3, graceS: 0, maxStaleness: 1, upCodec: top-1/8+int4',
    { cut: 0.01, stall: 0.005 },
  ],
  [
    'islands that join during a merge',
    'strategy: sparseloco, innerSteps: 4, downCodec: int4',
    { crash: 0.005, kill: 0.002, cut: 0.003 },
  ],
])('%s: islands hold the coordinator’s bits, and validate the saved model', (_, outer, chances) => {
  const file = `data: a\nislands: ${ISLANDS}\nouter: { ${outer} }\nstop: { steps: 30 }`;
  const job = resolveJob(parseRunFile(file, 'f'), 'f');
  checkOuter(job);
  let measured = 0;
  for (const seed of seeds(40)) {
    const world = worldOf(job.outer, job.stop.steps, seededRandom(seed, 17), chances).run();
    expect([seed, world.end?.status]).toEqual([seed, 'finished']);
    if (world.state.lastLossMerges === world.state.merges) measured++;
  }
  if (ONE_SEED === undefined) expect(measured).toBeGreaterThan((7 / 8) * cases(40));
});

const TROUBLE: Readonly<Record<string, Partial<Chances>>> = {
  'nothing happens': {},
  'connections break and stall': { cut: 0.01, stall: 0.005, duplicate: 0.02 },
  'islands crash and the coordinator is killed': { crash: 0.005, kill: 0.002, cut: 0.003 },
};

describe.each(Object.entries(TROUBLE))('whatever the outer settings, when %s', (_, chances) => {
  it('all sides hold the same bits, and the reported loss is the model’s', () => {
    for (const seed of seeds(100)) {
      const random = seededRandom(seed, 17);
      const { outer, stop } = validJob(random);
      const world = worldOf(outer, stop.steps, random, chances);
      const said = `seed ${seed}, ${JSON.stringify(outer)}`;
      try {
        world.run();
      } catch (error) {
        throw new Error(`${said}: ${String(error)}`, { cause: error });
      }
      expect([said, world.end?.status]).toEqual([said, 'finished']);
    }
  });
});
