import { describe, expect, it } from 'vitest';
import { has } from '../../src/coordinator/core/persistent-map.ts';
import { seededRandom } from '../../src/util/random.ts';
import { seeds } from '../soak.ts';
import { LIES, type LieName } from './liars.ts';
import { type Chances, settingsFor, World } from './world.ts';

/**
 * Seeded runs with one malicious island of five, or two of ten; `HELIOTROPE_SEED=123` runs one seed. The world asserts
 * that no honest step is merged twice, and that a killed coordinator recovers every merge (`world.ts`).
 */

const rest = {
  expectedIslands: 5,
  evaluation: { everyMerges: 2, parts: 5 },
  stop: { tokens: 1e9, loss: 0.5 },
} as const;
const SETTINGS = {
  rounds: settingsFor({ graceS: 3 }, rest),
  'a quorum of two': settingsFor({ quorum: 2, graceS: 1 }, rest),
  'a quorum of all that are there': settingsFor({ quorum: 5, graceS: 1 }, rest),
  'fragments in overlap': settingsFor({ quorum: 1, graceS: 0.5, fragments: 3, overlapSteps: 4 }, rest),
  'fragments in overlap, carried over': settingsFor(
    { quorum: 1, graceS: 0.5, fragments: 3, overlapSteps: 4, carryOver: true },
    rest,
  ),
  'islands one by one': settingsFor({ pull: 'due', quorum: 1, maxStaleness: 20 }, rest),
  'islands one by one, as fast as they are': settingsFor(
    { pull: 'due', quorum: 1, maxStaleness: 20, stepsBySpeed: true },
    rest,
  ),
  'all who are due': settingsFor({ pull: 'due', quorum: 'all', maxStaleness: 20 }, rest),
  'as many as there are, when they are due': settingsFor({ pull: 'due', quorum: 5, maxStaleness: 20 }, rest),
  'one step of delay': settingsFor({ oneStepDelay: true, maxStaleness: 1, overlapSteps: 8 }, rest),
} as const;

/** The assertions for every run with malicious islands. */
function check(w: World, seed: number): void {
  const { lies = {}, settings } = w.options;
  const honest = w.islands.filter(({ name }) => lies[name] === undefined);
  const steps = honest.map((island) => island.steps);
  const last = w.records.filter((record) => record.kind === 'evaluation').at(-1);
  // If the quorum needs all islands and one is banned, the run pauses.
  const { quorum } = settings.outer;
  const isShort =
    quorum !== 'all' && w.end === undefined && w.state.islands.training.size < quorum && w.state.banned.size > 0;
  if (isShort) expect([seed, w.state.phase]).toEqual([seed, 'paused']);
  else expect([seed, w.end?.status]).toEqual([seed, 'finished']);
  expect([seed, honest.filter(({ name }) => has(w.state.banned, name))]).toEqual([seed, []]);
  if (isShort) return;
  // Every honest island reports a loss of 3.
  expect([seed, last?.loss]).toEqual([seed, expect.closeTo(3, 0.5)]);
  // The run's step is backed by real work.
  expect([seed, w.runStep, Math.max(...steps)]).toEqual([
    seed,
    settings.steps,
    expect.toSatisfy((most: number) => most * FACTOR >= w.runStep),
  ]);
}

/** How far the run's step may exceed that of the fastest honest island. */
const FACTOR = 4;

describe.each(Object.entries(LIES) as (readonly [LieName, (typeof LIES)[LieName]])[])(
  'with an island that %s',
  (_, lie) => {
    it.each(Object.entries(SETTINGS))('a run of %s finishes, and honest islands are unharmed', (_, settings) => {
      for (const seed of seeds(8)) {
        const random = seededRandom(seed);
        const lies = { [`island-${1 + (seed % 5)}`]: lie };
        const w = new World({ settings, islands: 5, random, lies, stepMs: () => 80 + random.integer(80) });
        try {
          w.run();
        } catch (error) {
          throw new Error(`seed ${seed}: ${String(error)}`, { cause: error });
        }
        check(w, seed);
      }
    });
  },
);

const TROUBLE: Partial<Chances> = { crash: 0.003, cut: 0.003, stall: 0.003, duplicate: 0.02, kill: 0.0005 };

it.each(Object.entries(SETTINGS))(
  'with two malicious islands of ten and all other faults, a run of %s finishes',
  (_, settings) => {
    const names = Object.keys(LIES) as LieName[];
    for (const seed of seeds(30)) {
      const random = seededRandom(seed);
      const pick = (): (typeof LIES)[LieName] => LIES[names[random.integer(names.length)]!];
      const lies = { 'island-3': pick(), 'island-8': pick() };
      const w = new World({
        settings: { ...settings, expectedIslands: 10, evaluation: { everyMerges: 2, parts: 10 } },
        islands: 10,
        random,
        lies,
        chances: TROUBLE,
        stepMs: () => 80 + random.integer(80),
      });
      try {
        w.run();
      } catch (error) {
        throw new Error(`seed ${seed}: ${String(error)}`, { cause: error });
      }
      check(w, seed);
    }
  },
);
