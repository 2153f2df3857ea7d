import { describe, expect, it } from 'vitest';
import { Aggregation } from '../../src/coordinator/aggregation/aggregation.ts';
import { outlierFactors } from '../../src/coordinator/core/faults/index.ts';
import { copiesLoneUpdate, ratesOf, roundStepsOf } from '../../src/coordinator/core/merge/merge-rates.ts';
import type { RunSettings } from '../../src/coordinator/core/state.ts';
import { innerRateFactor, PLAIN_AVERAGE, sharesOf } from '../../src/exchange/outer/elastic.ts';
import { packWhole } from '../../src/exchange/outer/encoded-fragment.ts';
import type { Fragment } from '../../src/exchange/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../src/exchange/outer/settings.ts';
import { unrecordedRates } from '../../src/migrations/merge-rates.ts';
import { seededRandom } from '../../src/util/random.ts';
import { seeds } from '../soak.ts';
import { Numbers } from './numbers.ts';
import { settingsFor, World, type WorldOptions } from './world.ts';

/** The outer step that 0.7.0 stored for a fine-tune with Muon on four islands. */
const STORED = { rate: 0.85, momentum: 0.66 };

const fineTune = (planned: number, outer: Partial<OuterSettings> = {}, totalSteps = 1_024): RunSettings =>
  settingsFor(
    { elastic: true, innerSteps: 16, maxInnerRateFactor: 8, ...PLAIN_AVERAGE, ...outer },
    {
      elasticFineTune: 'muon',
      takesPlainMean: true,
      expectedIslands: planned,
      steps: totalSteps / planned,
      work: { totalSteps },
    },
  );

const updatesOf = (weights: readonly number[]) => weights.map((weight) => ({ weight }));
function stepOf(settings: RunSettings, weights: readonly number[], rounds?: number): readonly number[] {
  const { rate, momentum } = ratesOf(settings, updatesOf(weights), rounds) ?? settings.outer;
  return [rate, momentum].map((value) => Number(value.toFixed(6)));
}

describe.each([1, 2, 4, 16])('a fine-tune that was planned for %i islands', (planned) => {
  const settings = fineTune(planned);

  it('takes the plain mean of any islands', () => {
    expect([stepOf(settings, [5, 5]), stepOf(settings, [4, 1, 1, 1, 0])].flat()).toEqual([1, 0, 1, 0]);
  });

  it('only copies the update of a lone island', () => {
    expect([stepOf(settings, [3]), copiesLoneUpdate(settings)]).toEqual([[1, 0], true]);
  });

  it('keeps 64 rounds with more islands', () => {
    expect([1, 2, 4, 8, 100].map((islands) => roundStepsOf(settings, 0, islands))).toEqual([16, 8, 4, 2, 1]);
    expect(roundStepsOf(fineTune(planned, {}, 2 ** 20), 0, 4)).toBe(16);
  });
});

it.each([
  [[7], 1],
  [[5, 5, 5, 5, 0], 4],
  [[8, 4, 2, 2], 4],
  [[100, 1, 1, 1, 1, 1, 1, 1], 1.37],
  [[0, 0], 1],
])('islands with the steps %j multiply their learning rate by %f, and move as far as one machine', (steps, factor) => {
  expect(innerRateFactor(steps, fineTune(1).outer)).toBe(factor);
  const shares = sharesOf(steps);
  const sum = (values: readonly number[]) => values.reduce((a, b) => a + b);
  const moved = sum(steps.map((each, i) => factor * each * shares[i]!)) / (sum(shares) || 1);
  expect(moved).toBeCloseTo(sum(steps), 0);
});

it('makes up part of what the ceiling leaves with outer momentum', () => {
  const momentumOf = (maxInnerRateFactor: number, islands: number) =>
    stepOf(fineTune(1, { maxInnerRateFactor }), Array(islands).fill(1))[1];
  // 1 / (1 − μ) is 2, 2 and √2.
  expect([momentumOf(1, 4), momentumOf(1, 8), momentumOf(2, 4), momentumOf(4, 8)]).toEqual([0.5, 0.5, 0.29, 0]);
});

it('stops the factor at its maximum, and leaves to a stored outer step what that already gains', () => {
  expect(innerRateFactor(Array(20).fill(1), fineTune(1).outer)).toBe(8);
  // 4 / (0.85 / (1 − 0.66))
  expect(innerRateFactor([1, 1, 1, 1], fineTune(4, STORED).outer)).toBe(1.6);
  expect([stepOf(fineTune(4, STORED), [1, 1]), stepOf(fineTune(4, STORED), [1])].flat()).toEqual([0.85, 0.66, 1, 0]);
});

it('replays the merges of 0.7.0 with the rates in its manual', () => {
  const replayed = (settings: RunSettings, weights: readonly number[], rounds?: number) => {
    const { rate, momentum } = unrecordedRates(settings, updatesOf(weights), undefined, rounds) ?? settings.outer;
    return [rate, momentum].map((value) => Number(value.toFixed(6)));
  };
  expect(replayed(fineTune(4, STORED), [5, 5])).toEqual([0.75, 0.52]);
  expect(replayed(fineTune(1), [4, 1, 1])).toEqual([0.75, 0.52]);
  expect(replayed(fineTune(1), [5, 5, 5, 5, 0])).toEqual([0.85, 0.66]);
  expect(replayed({ ...fineTune(1), elasticFineTune: 'adamw' }, [1, 1, 1, 1])).toEqual([1.3, 0.19]);
  expect(replayed(fineTune(1), [1, 1, 1, 1], 8)).toEqual([1.25, 0.33]);
  expect(replayed(fineTune(1, {}, 32), [1, 1, 1, 1])).toEqual([2.1, 0.33]);
});

// The sound norms were measured with LoRA on MiniLM, at equal speeds and at speeds of 4 : 2 : 1 : 1.
it.each([
  [
    [1, 1.07, 1.15, 0.98],
    [4, 4, 4, 4],
    [1, 1, 1, 1],
  ],
  [
    [3.37, 1.85, 1, 1],
    [8, 4, 2, 2],
    [1, 1, 1, 1],
  ],
  [
    [1, 1, 1, 0.3],
    [8, 8, 8, 1],
    [1, 1, 1, 1],
  ],
  [
    [1, 1, 6],
    [4, 4, 4],
    [1, 1, 1 / 16],
  ],
  [
    [1, 1, 1e-9],
    [4, 4, 4],
    [1, 1, 1],
  ],
  [
    [1, 6],
    [4, 4],
    [1, 1],
  ],
])('updates with the norms %j and the steps %j count by %j', (lengths, steps, factors) => {
  const updates = lengths.map((length, i) => ({ length, steps: steps[i]! }));
  expect(outlierFactors({ ...fineTune(1), discountsOutliers: true }, updates)).toEqual(factors);
  expect(outlierFactors(fineTune(1), updates)).toEqual(factors.map(() => 1));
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
  const settings = fineTune(4, { handOver, ...STORED });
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
  expect(merge(1, 3)).toBeCloseTo(0.85 * 1.66 * 2, 4);
  expect(merge(100)).toBeCloseTo(100, 4);
  expect(merge(101, 103)).toBeCloseTo(100 + 0.85 * 1.66 * 2, 4);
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
  expect(merges.at(-10)!.contributions.map(({ weight }) => weight)).toEqual([1, 1, 1, 1]);
});

it('recovers the same bits while islands come and go', () => {
  const momenta = new Set<number | undefined>();
  for (const seed of seeds(4)) {
    const settings = fineTune(2, { innerSteps: 4, ...STORED }, 256);
    const numbers = new Numbers(settings, seededRandom(seed));
    const world = run(seed, settings, { islands: 3, numbers, chances: { crash: 0.01, kill: 0.002, rest: 0.01 } });
    expect([seed, world.end?.status]).toEqual([seed, 'finished']);
    for (const { rates } of world.merges) momenta.add(rates?.momentum);
  }
  expect([...momenta]).toEqual(expect.arrayContaining([0, undefined]));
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
