import { describe, expect, it } from 'vitest';
import { workMergesOf } from '../../src/coordinator/api/run-totals.ts';
import { seededRandom } from '../../src/util/random.ts';
import { cases, IS_SOAK, ONE_SEED, seeds } from '../soak.ts';
import { type Chances, settingsFor, World } from './world.ts';

/**
 * Thousands of seeded runs under injected faults. A failing seed is printed; `HELIOTROPE_SEED=123` runs it alone. The
 * world asserts that no step is merged twice, and that a killed coordinator recovers every committed merge
 * (`world.ts`).
 */

const TROUBLE: Readonly<Record<string, Partial<Chances>>> = {
  'islands crash': { crash: 0.01 },
  'connections break and stall, words come twice': { cut: 0.01, stall: 0.01, duplicate: 0.05 },
  'the coordinator is killed, and its clock jumps': { kill: 0.002, jump: 0.0005 },
  'islands are away by their owners’ rules, and sleep': { rest: 0.01 },
  everything: { crash: 0.005, cut: 0.005, stall: 0.005, duplicate: 0.02, kill: 0.001, jump: 0.0003, rest: 0.003 },
};
const SETTINGS = {
  rounds: settingsFor({ graceS: 3 }),
  'a quorum of two': settingsFor({ quorum: 2, graceS: 1 }),
  'fragments in overlap': settingsFor({ quorum: 1, graceS: 0.5, fragments: 3, overlapSteps: 4 }),
  'fragments in overlap, carried over': settingsFor({
    quorum: 1,
    graceS: 0.5,
    fragments: 3,
    overlapSteps: 4,
    carryOver: true,
  }),
  'islands one by one': settingsFor({ pull: 'due', quorum: 1, maxStaleness: 20 }),
  'growing rounds, without an end date': settingsFor({ graceS: 3, innerStepsGrowth: 1, tailAverage: 8 }),
  'shared momentum': settingsFor({ graceS: 3, shareMomentumEvery: 3 }),
  'one step of delay': settingsFor({ oneStepDelay: true, maxStaleness: 1, overlapSteps: 8 }),
} as const;

describe.each(Object.entries(TROUBLE))('when %s', (_, chances) => {
  it.each(Object.entries(SETTINGS))('a run of %s finishes with consistent counts', (_, settings) => {
    let kills = 0;
    for (const seed of seeds(200)) {
      const random = seededRandom(seed);
      const world = new World({ settings, islands: 3, random, chances, stepMs: () => 80 + random.integer(80) });
      try {
        world.run();
      } catch (error) {
        throw new Error(`seed ${seed}: ${String(error)}`, { cause: error });
      }
      kills += world.kills;
      expect([seed, world.end?.status, world.runStep]).toEqual([seed, 'finished', settings.steps]);
      for (const fragment of world.state.fragments.keys()) {
        const versions = world.merges.filter((m) => m.fragment === fragment).map((m) => m.version);
        expect([seed, versions]).toEqual([seed, versions.map((_, i) => i + 1)]);
      }
      const settled = settings.outer.tailAverage === 0 ? 0 : 1;
      expect([seed, world.state.merges]).toEqual([seed, world.merges.length + settled]);
      expect([seed, world.state.means ?? 0]).toEqual([seed, settled]);
      expect([seed, workMergesOf(world.state)]).toEqual([seed, world.merges.length]);
      expect([seed, world.mergedSteps <= world.islands.reduce((sum, i) => sum + i.steps, 0)]).toEqual([seed, true]);
      for (const island of world.islands)
        expect([seed, island.longestHoldMs]).toEqual([
          seed,
          expect.toSatisfy(within(settings.outer.graceS * 1000 + 300)),
        ]);
    }
    if (ONE_SEED === undefined && chances.kill !== undefined) expect(kills).toBeGreaterThan(cases(200) / 4);
  });
});

it.each(Object.entries(SETTINGS))(
  'with two of three islands behind a relay, a run of %s finishes with consistent counts',
  (_, settings) => {
    const [ways, lost] = [new Set<string>(), new Set<string>()];
    for (const seed of seeds(40)) {
      const random = seededRandom(seed);
      const relayOf = (name: string): string | undefined => (name === 'island-3' ? undefined : 'lisbon');
      const options = { settings, islands: 3, random, relayOf, chances: TROUBLE.everything! };
      const world = new World({ ...options, stepMs: () => 80 + random.integer(80) });
      world.run();
      expect([seed, world.end?.status, world.runStep]).toEqual([seed, 'finished', settings.steps]);
      for (const { weights } of world.merges) for (const { island } of weights) ways.add(island);
      for (const record of world.records)
        if (record.kind === 'merge') for (const name of record.missing) lost.add(name);
    }
    expect([...ways].toSorted()).toEqual(['island-3', 'relay:lisbon']);
    if (IS_SOAK && ONE_SEED === undefined) expect(lost.size).toBeGreaterThan(0);
  },
);

it('a butterfly run finishes with consistent counts, also when reductions fail', () => {
  const settings = settingsFor({ topology: 'butterfly', graceS: 3 });
  let [failed, partly] = [0, 0];
  for (const seed of seeds(100)) {
    const random = seededRandom(seed);
    const chances = TROUBLE.everything!;
    const world = new World({ settings, islands: 4, random, chances, stepMs: () => 80 + random.integer(80) });
    world.run();
    expect([seed, world.end?.status, world.runStep]).toEqual([seed, 'finished', settings.steps]);
    expect([seed, world.state.merges]).toEqual([seed, world.merges.length]);
    failed += world.reductions.filter(({ lost }) => lost === null).length;
    for (const { lost } of world.reductions) partly += lost?.length ?? 0;
    // Faults can leave one island for every merge, and then there is nothing to reduce.
    if (world.merges.some(({ weights }) => weights.length > 1))
      expect(world.reductions, `seed ${seed}`).not.toEqual([]);
  }
  if (IS_SOAK && ONE_SEED === undefined) expect([failed > 50, partly > 20]).toEqual([true, true]);
});

/** `constructor` is a legal island name, and a property of every object. */
it.each(Object.entries(SETTINGS))('island names may match object properties, in a run of %s', (_, settings) => {
  const names = ['constructor', 'valueof', 'hasownproperty', '0'];
  const merged = new Set<string>();
  for (const seed of seeds(20)) {
    const random = seededRandom(seed);
    const options = { settings: { ...settings, expectedIslands: names.length }, islands: names.length, names, random };
    const world = new World({ ...options, chances: TROUBLE.everything!, stepMs: () => 80 + random.integer(80) });
    world.run();
    expect([seed, world.end?.status]).toEqual([seed, 'finished']);
    for (const { weights } of world.merges) for (const { island } of weights) merged.add(island);
  }
  expect([...merged].toSorted()).toEqual(names.toSorted());
});

const within = (most: number) => (value: number) => value <= most;
