import { describe, expect, it } from 'vitest';
import { Aggregation } from '../../src/coordinator/aggregation/aggregation.ts';
import { copiesLoneUpdate, ratesOf, roundStepsOf } from '../../src/coordinator/core/merge/merge-rates.ts';
import type { RunSettings } from '../../src/coordinator/core/state.ts';
import { fineTuneRates } from '../../src/exchange/outer/elastic.ts';
import { packWhole } from '../../src/exchange/outer/encoded-fragment.ts';
import type { Fragment } from '../../src/exchange/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../src/exchange/outer/settings.ts';
import { seededRandom } from '../../src/util/random.ts';
import { seeds } from '../soak.ts';
import { Numbers } from './numbers.ts';
import { settingsFor, World, type WorldOptions } from './world.ts';

/** `outer.elastic`. Expected rates are those of the table in docs/reference/defaults.md. */

const fineTune = (planned: number, outer: Partial<OuterSettings> = {}, totalSteps = 1_024): RunSettings =>
  settingsFor(
    { elastic: true, innerSteps: 16, ...fineTuneRates('muon', planned), ...outer },
    { elasticFineTune: 'muon', expectedIslands: planned, steps: totalSteps / planned, work: { totalSteps } },
  );

const updatesOf = (weights: readonly number[]) => weights.map((weight) => ({ weight }));
function stepOf(settings: RunSettings, weights: readonly number[], rounds?: number): readonly number[] {
  const { rate, momentum } = ratesOf(settings, updatesOf(weights), rounds) ?? settings.outer;
  return [rate, momentum].map((value) => Number(value.toFixed(6)));
}

describe.each([1, 2, 4, 16])('a fine-tune that was planned for %i islands', (planned) => {
  const settings = fineTune(planned);

  it('takes the outer step of the islands in each merge', () => {
    expect(stepOf(settings, [5, 5])).toEqual([0.75, 0.52]);
    expect(stepOf(settings, [5, 5, 5, 5, 0])).toEqual([0.85, 0.66]);
  });

  it('counts unequal updates as fewer islands', () => {
    // (4 + 1 + 1)² / (16 + 1 + 1) = 2
    expect(stepOf(settings, [4, 1, 1])).toEqual(stepOf(settings, [1, 1]));
    expect(stepOf(settings, [100, 1, 1])).toEqual([1, 0]);
  });

  it('only copies the update of a lone island', () => {
    expect([stepOf(settings, [3]), copiesLoneUpdate(settings)]).toEqual([[1, 0], true]);
  });

  it('keeps 64 rounds with more islands', () => {
    expect([1, 2, 4, 8, 100].map((islands) => roundStepsOf(settings, 0, islands))).toEqual([16, 8, 4, 2, 1]);
    expect(roundStepsOf(fineTune(planned, {}, 2 ** 20), 0, 4)).toBe(16);
  });
});

it('has less momentum with AdamW, and with few rounds', () => {
  expect(stepOf({ ...fineTune(1), elasticFineTune: 'adamw' }, [1, 1, 1, 1])).toEqual([1.3, 0.19]);
  expect(stepOf(fineTune(1), [1, 1, 1, 1], 8)).toEqual([1.25, 0.33]);
  expect(stepOf(fineTune(1, {}, 32), [1, 1, 1, 1])).toEqual([2.1, 0.33]);
});

it('converges with any islands and rounds if each island reaches the optimum of a quadratic', () => {
  for (const optimizer of ['muon', 'adamw'] as const)
    for (const islands of [1.3, 2, 5, 10_000])
      for (const rounds of [1, 4, 16, 1_000]) {
        const { rate, momentum } = fineTuneRates(optimizer, islands, rounds);
        let [error, velocity] = [1, 0];
        for (let round = 0; round < 50; round++) {
          velocity = momentum * velocity + error;
          error -= rate * (error + momentum * velocity);
        }
        expect(Math.abs(error)).toBeLessThan(1e-3);
      }
});

it('keeps the factor by which a user has lowered the stored learning rate', () => {
  const lowered = fineTune(1, { rate: 0.5 });
  expect([stepOf(lowered, [1])[0], stepOf(lowered, [1, 1])[0], copiesLoneUpdate(lowered)]).toEqual([0.5, 0.375, false]);
});

it('leaves the rates and rounds of a run without outer.elastic as they were', () => {
  const earlier = { ...fineTune(1, { elastic: undefined }), elasticFineTune: undefined };
  expect([stepOf(earlier, [1, 1, 1, 1]), roundStepsOf(earlier, 0, 4)]).toEqual([[1, 0], 16]);
  const newModel = (elastic: boolean) => ({
    ...earlier,
    outer: { ...earlier.outer, adaptiveRates: true, rate: 0.6, momentum: 0.5, elastic },
  });
  expect(stepOf(newModel(false), [4, 1, 1])).toEqual([0.8, 0.7]);
  expect(stepOf(newModel(true), [4, 1, 1])).toEqual([0.7, 0.6]);
});

it.each([true, false])('carries no momentum into or out of a lone round, also in a replay (copied: %s)', (handOver) => {
  const settings = fineTune(handOver ? 1 : 4, { handOver });
  const fragment: Fragment = { index: 0, elements: 1, tensors: [{ name: 'w', elements: 1, role: 'other' }] };
  const open = () => new Aggregation([fragment], settings.outer, {});
  const [live, replayed] = [open(), open()];
  const merge = (...values: readonly number[]): number => {
    const weights = values.map((_, i) => ({ island: `island-${i}`, weight: 1 }));
    for (const [i, { island }] of weights.entries()) live.contribute(0, island, packWhole(Float32Array.of(values[i]!)));
    const rates = ratesOf(settings, weights);
    const { delta, isCopy = false } = live.merge(0, weights, [], rates);
    expect(isCopy).toBe(handOver && values.length === 1);
    if (isCopy) replayed.followCopy(0, delta);
    else replayed.follow(0, delta, rates);
    expect(replayed.state()).toEqual(live.state());
    return live.array('parameters', 0)[0]!;
  };
  // Nesterov's first step is η(1 + μ) times the mean update.
  expect(merge(1, 3)).toBeCloseTo(0.75 * 1.52 * 2, 4);
  expect(merge(100)).toBeCloseTo(100, 4);
  expect(merge(101, 103)).toBeCloseTo(100 + 0.75 * 1.52 * 2, 4);
});

function run(seed: number, more: RunSettings, options: Partial<WorldOptions>): World {
  const [random, settings] = [seededRandom(seed, 5), { ...more, awaitedIslands: 1, waitsForIslands: true }];
  return new World({ settings, random, islands: 4, stepMs: () => 100, followsOf: () => 'ranges', ...options }).run();
}

it.each<[string, Partial<OuterSettings>, Partial<WorldOptions>]>([
  ['behind one relay', {}, { relayOf: () => 'north' }],
  ['in a butterfly all-reduce', { topology: 'butterfly' }, {}],
])('counts each island %s', (_, outer, options) => {
  const { merges } = run(1, fineTune(1, outer, 256), options);
  expect(merges.at(-10)!.rates).toEqual({ rate: 0.85, momentum: 0.66 });
});

it('recovers the same bits while islands come and go', () => {
  const momenta = new Set<number | undefined>();
  for (const seed of seeds(4)) {
    const settings = fineTune(2, { innerSteps: 4 }, 256);
    const numbers = new Numbers(settings, seededRandom(seed));
    const world = run(seed, settings, { islands: 3, numbers, chances: { crash: 0.01, kill: 0.002, rest: 0.01 } });
    expect([seed, world.end?.status]).toEqual([seed, 'finished']);
    for (const { rates } of world.merges) momenta.add(rates?.momentum);
  }
  expect([...momenta]).toEqual(expect.arrayContaining([0, expect.closeTo(0.62)]));
});

it('validates after the same work with any islands, unless the interval is set', () => {
  const validations = (islands: number, validationShare?: number): number => {
    const measured = { warmUpMs: 1e9, trainedParameters: 1_000, validationShare };
    const { records } = run(1, { ...fineTune(1, { schedule: 'measured' }, 256), measured }, { islands });
    return records.filter(({ kind }) => kind === 'evaluation').length;
  };
  expect(Math.abs(validations(4, 0.03) - validations(1, 0.03))).toBeLessThanOrEqual(1);
  expect(validations(4)).toBeGreaterThan(2 * validations(1));
});
