import { describe, expect, it } from 'vitest';
import { returnedFromSpike } from '../../../../src/coordinator/core/faults/recovery.ts';
import { trainingProgressOf } from '../../../../src/coordinator/core/faults/rollback.ts';
import type { RunSettings } from '../../../../src/coordinator/core/state.ts';
import { trainedWorkOf } from '../../../../src/coordinator/core/work/trained-work.ts';
import { assignedWorkOf } from '../../../../src/coordinator/core/work/work-ledger.ts';
import { documentBatchesOf } from '../../../../src/data/batches.ts';
import { streamOf } from '../../../../src/data/token-stream.ts';
import { seededRandom } from '../../../../src/util/random.ts';
import { seeds } from '../../../soak.ts';
import { LIES } from '../../liars.ts';
import { settingsFor, World, type WorldOptions } from '../../world.ts';
import { BatchCounter } from './batch-counter.ts';

// An epoch is not a whole number of batches, and the run is not a whole number of rounds.
const [RECORDS, EPOCHS, BATCH] = [401, 3, 3];
const TOTAL_STEPS = (RECORDS * EPOCHS) / BATCH;
const FAULTS = { crash: 0.003, cut: 0.005, stall: 0.003, duplicate: 0.01, kill: 0.0002, rest: 0.004 };
const MEASURED = { warmUpMs: 0, trainedParameters: 1_000 };
const CODECS = [
  { codec: 'int4', bytes: [100_000] },
  { codec: 'top-1/16+int4', bytes: [20_000] },
] as const;

interface Scenario extends Partial<Omit<WorldOptions, 'settings'>> {
  readonly outer?: Partial<RunSettings['outer']>;
  readonly settings?: Partial<RunSettings>;
}

/** Two to six islands at speeds up to 1:10, in a run that was planned for one to four. */
function runOf(seed: number, { outer, settings: more, ...options }: Scenario) {
  const random = seededRandom(seed, 68);
  const planned = more?.expectedIslands ?? 1 + random.integer(4);
  const length = { steps: Math.ceil(TOTAL_STEPS / planned), work: { totalSteps: TOTAL_STEPS } };
  const settings = settingsFor(outer, {
    ...length,
    expectedIslands: planned,
    awaitedIslands: 1,
    waitsForIslands: true,
    ...more,
  });
  const stepMs = Array.from({ length: 7 }, () => (settings.measured ? 300 : 50) * (1 + random.integer(10)));
  const world: World = new World({
    ...{ settings, random, islands: 2 + random.integer(5), chances: FAULTS },
    stepMs: (island) => stepMs[Number(island.at(-1))]!,
    followsOf: () => 'ranges',
    overlapOf: (island) => ({ overlapSteps: assignedWorkOf(world.state, island)?.maxOverlapSteps ?? 0 }),
    ...options,
  });
  return { world, random, counter: new BatchCounter(world) };
}

/** How often the model has trained on each record, whose tokens are its number. */
function timesTrained({ merged }: BatchCounter): readonly number[] {
  const tokens = streamOf(Uint32Array.from({ length: 2 * RECORDS }, (_, i) => i >> 1));
  const starts = Float64Array.from({ length: RECORDS }, (_, record) => 2 * record);
  const batchOf = documentBatchesOf(tokens, starts, BATCH, 1, 7);
  const times = Array.from({ length: RECORDS }, () => 0);
  for (const { batch } of merged) for (const record of batchOf(batch).input) times[Number(record)]!++;
  return times;
}

function expectExactlyOnce(seed: number, { world, counter }: ReturnType<typeof runOf>): void {
  const which = `HELIOTROPE_SEED=${seed}`;
  expect([world.end?.status, world.upgrades], which).toEqual(['finished', 0]);
  expect(new Set(timesTrained(counter)), which).toEqual(new Set([EPOCHS]));
  const { order, islands } = trainedWorkOf(world.state);
  expect(order, which).toEqual({ completeSteps: TOTAL_STEPS, distinctSteps: TOTAL_STEPS, unassignedSteps: 0 });
  for (const { name, steps } of islands)
    expect(steps, which).toBe(counter.merged.filter(({ island }) => island === name).length);
}

const HAND_OVER = { expectedIslands: 1, handsOver: true } as const;
const SCENARIOS: Record<string, Scenario & { readonly exercises?: 'carried' | 'late' }> = {
  'plain rounds': {},
  'a quorum of one': { outer: { quorum: 1, graceS: 0.2 } },
  overlap: { outer: { adaptiveOverlap: true }, exercises: 'carried' },
  'measured rounds': { outer: { schedule: 'measured' }, settings: { measured: MEASURED }, exercises: 'carried' },
  'hand-over': { settings: HAND_OVER },
  'hand-over in measured rounds': { outer: { schedule: 'measured' }, settings: { ...HAND_OVER, measured: MEASURED } },
  relays: { relayOf: (island) => (island < 'island-4' ? 'north' : undefined) },
  'butterfly all-reduce': { outer: { topology: 'butterfly' } },
  'a slow uplink': {
    outer: { upCodec: 'int4', adaptiveOverlap: true },
    settings: { upCodecs: CODECS },
    uplinkOf: (island) => (island === 'island-2' ? 160_000 : undefined),
    exercises: 'late',
  },
  'rejected updates': { islands: 4, lies: { 'island-2': LIES['claims all tokens there are'] } },
  'an island that never uploads': { islands: 4, lies: { 'island-2': { contributes: () => null } } },
  'batches without a loss target': { stepTokens: (step) => (step % 40 < 30 ? 0 : 100) },
};

describe('with crashes, pauses, late joins and restarts, each record is merged once per epoch', () => {
  it.each(Object.entries(SCENARIOS))('%s', (_, { exercises, ...scenario }) => {
    const counters = seeds(100).map((seed) => {
      const run = runOf(seed, scenario);
      const { world, random } = run;
      const [first, last] = [world.islands[0]!, world.islands.at(-1)!];
      last.nextMs = random.integer(20_000);
      world.run(random.integer(40_000));
      Object.assign(first, { alive: false, nextMs: Number.POSITIVE_INFINITY });
      world.run();
      expectExactlyOnce(seed, run);
      return run.counter;
    });
    if (exercises !== undefined) expect(counters.some((counter) => counter[exercises] > 0)).toBe(true);
  });

  it.each(['overlap', 'hand-over'])('a rollback, with %s', (name) => {
    for (const seed of seeds(100)) {
      const run = runOf(seed, SCENARIOS[name]!);
      const { world, counter } = run;
      const runTo = (batches: number): void => {
        while (counter.merged.length < batches || !world.isSettled) world.run(world.nowMs + 10);
      };
      runTo(50);
      const [point, kept] = [JSON.parse(JSON.stringify(trainingProgressOf(world.state))), [...counter.merged]];
      runTo(200);
      world.rollBack(point);
      counter.merged = kept;
      world.run();
      expectExactlyOnce(seed, run);
    }
  });
});

it.each(['overlap', 'hand-over', 'relays'])(
  'a run trains its steps without the batches of a loss spike: %s',
  (name) => {
    for (const seed of seeds(100)) {
      const { world, counter } = runOf(seed, SCENARIOS[name]!);
      const runTo = (batches: number): void => {
        while (counter.merged.length < batches || !world.isSettled) world.run(world.nowMs + 10);
      };
      runTo(50);
      const [point, kept] = [trainingProgressOf(world.state), counter.merged.length];
      runTo(200);
      const suspect = counter.merged.length - kept;
      world.rollBack(point, returnedFromSpike(world.options.settings, world.state, point));
      world.run();
      const batches = counter.merged.map(({ batch }) => batch).toSorted((a, b) => a - b);
      expect(batches, `HELIOTROPE_SEED=${seed}`).toEqual(Array.from({ length: TOTAL_STEPS + suspect }, (_, i) => i));
      expect(trainedWorkOf(world.state)).toMatchObject({ steps: TOTAL_STEPS, order: { skippedSteps: suspect } });
    }
  },
);

describe('islands of earlier releases', () => {
  it.each(['overlap', 'hand-over'])('that read from an offset skip no record, and repeats are reported: %s', (name) => {
    for (const seed of seeds(100)) {
      const scenario = SCENARIOS[name]!;
      const outer = { ...scenario.outer, handOver: true };
      const followsOf = (island: string) => (island === 'island-2' ? 'ranges' : 'offset');
      const { world, counter } = runOf(seed, { ...scenario, outer, followsOf });
      expect(world.run().end?.status, `seed ${seed}`).toBe('finished');
      expect(Math.min(...timesTrained(counter)), `seed ${seed}`).toBeGreaterThanOrEqual(EPOCHS);
      expect(trainedWorkOf(world.state).order!.unassignedSteps).toBe(counter.merged.length - TOTAL_STEPS);
    }
  });

  it('that ignore leases take part, and their steps are not reported as coverage', () => {
    for (const seed of seeds(100)) {
      const { world, counter } = runOf(seed, { followsOf: (island) => (island === 'island-2' ? 'ranges' : undefined) });
      expect(world.run().end?.status, `seed ${seed}`).toBe('finished');
      const known = new Set(counter.merged.flatMap(({ island, batch }) => (island === 'island-2' ? [batch] : [])));
      const { distinctSteps, unassignedSteps, completeSteps } = trainedWorkOf(world.state).order!;
      expect([distinctSteps, unassignedSteps]).toEqual([known.size, counter.merged.length - known.size]);
      expect(completeSteps).toBe([...Array(TOTAL_STEPS + 1).keys()].find((batch) => !known.has(batch)));
    }
  });
});

it('explicit steps stay the steps of each island, on one order without repeats', () => {
  const settings = { work: {}, steps: 95, expectedIslands: 2, awaitedIslands: 3 };
  const { world, counter } = runOf(0, { settings, islands: 3, chances: {}, stepMs: () => 50 });
  expect(world.run().islands.map(({ steps }) => steps)).toEqual([95, 95, 95]);
  expect(counter.merged.map(({ batch }) => batch).sort((a, b) => a - b)).toEqual([...Array(3 * 95).keys()]);
});

it.each([
  [1, 2, undefined],
  [3, 8, 3],
  [6, 2, 2],
  [6, undefined, undefined],
])('%i equal islands with outer.maxInnerRateFactor %s get the factor %s', (islands, max, factor) => {
  const settings = { expectedIslands: 1, awaitedIslands: islands };
  const outer = { maxInnerRateFactor: max };
  const { world } = runOf(0, { islands, chances: {}, stepMs: () => 50, outer, settings });
  const factors = [];
  world.watch = ({ name }, { kind }) => {
    if (name === 'island-1' && kind === 'contribute') factors.push(world.islands[0].state.clocks[0].lease.rateFactor);
  };
  world.run();
  expect(factors.slice(0, 2)).toEqual([factor, factor]);
});

it('the ledger does not grow with the data or the merges', () => {
  const { world } = runOf(1, { islands: 4, settings: { work: { totalSteps: 4e8 }, steps: 1e8, expectedIslands: 4 } });
  expect(world.run(1_000_000).merges.length).toBeGreaterThan(100);
  expect(JSON.stringify(world.state.work).length).toBeLessThan(1_500);
});

it.each([1, 4, 6])('the learning rate schedule of a run for four islands follows the merged steps of %i', (islands) => {
  const { world } = runOf(0, { islands, chances: {}, settings: { expectedIslands: 4, awaitedIslands: islands } });
  const reached: number[] = [];
  world.watch = ({ name }, { kind }) => {
    if (name !== 'island-1' || kind !== 'contribute') return;
    const { clocks, newest } = world.islands[0]!.state;
    reached.push(newest[0]!.runStep + clocks[0]!.steps * clocks[0]!.lease!.scheduleStride);
  };
  let merged = 0;
  for (const [i, { contributions }] of world.run().merges.entries()) {
    for (const { steps } of contributions) merged += steps;
    expect(Math.abs(reached[i]! - merged / 4)).toBeLessThan(1);
  }
  expect(merged).toBe(TOTAL_STEPS);
});
