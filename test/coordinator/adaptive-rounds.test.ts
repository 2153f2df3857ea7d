import { describe, expect, it } from 'vitest';
import type { OuterSettings } from '../../src/exchange/outer/settings.ts';
import { seededRandom } from '../../src/util/random.ts';
import { simulated } from '../api/simulate/simulated.ts';
import { seeds } from '../soak.ts';
import { Numbers } from './numbers.ts';
import { type Chances, settingsFor, World } from './world.ts';

/** `outer.adaptiveOverlap` and `outer.adaptiveRates`. */

const INT2 = { upCodec: 'int2', downCodec: 'int2', errorFeedback: false } as const;

describe('overlap by the measured link', () => {
  const HOME = { uplinkMbitPerS: 20, downlinkMbitPerS: 20, roundTripMs: 80 };
  /** The quickstart's model, at 150 ms per step. */
  const outcomeOf = (link: object, outer: object = {}) =>
    simulated({
      run: {
        parameters: 1.14e6,
        steps: 400,
        tokensPerStep: 1_024,
        outer: { ...INT2, innerSteps: 5, adaptiveOverlap: true, ...outer },
      },
      islands: [{ name: 'home', count: 2, tokensPerS: 1_024 / 0.15, ...link }],
    });

  it('keeps islands on a home link computing, and merges every step once', () => {
    const [overlapped, blocking] = [outcomeOf(HOME), outcomeOf(HOME, { adaptiveOverlap: false })];
    for (const { computingShare } of blocking.islands) expect(computingShare).toBeLessThan(0.7);
    for (const { computingShare, steps, mergedTokens } of overlapped.islands) {
      expect(computingShare).toBeGreaterThan(0.97);
      expect([steps, mergedTokens]).toEqual([400, 400 * 1_024]);
    }
    expect(overlapped.merges).toBe(blocking.merges);
  });

  it('hides a link that takes less than a step behind one step', () => {
    // 0.3 MB each way and two round trips take 0.4 s, and a round 3 s.
    const outcomeWith = (adaptiveOverlap: boolean) =>
      outcomeOf({ ...HOME, tokensPerS: 1_024 / 0.6 }, { adaptiveOverlap });
    const [overlapped, blocking] = [outcomeWith(true), outcomeWith(false)];
    for (const { computingShare } of blocking.islands) expect(computingShare).toBeCloseTo(3 / 3.4, 1);
    for (const { computingShare, steps, mergedTokens } of overlapped.islands) {
      // Only the round trip of the pull is left.
      expect(computingShare).toBeCloseTo(3 / 3.08, 2);
      expect([steps, mergedTokens]).toEqual([400, 400 * 1_024]);
    }
    expect(overlapped.merges).toBe(blocking.merges);
  });

  it.each([
    ['the link is fast', { uplinkMbitPerS: 1_000, downlinkMbitPerS: 1_000, roundTripMs: 2 }, {}],
    ['the link takes a fifth of a step', { ...HOME, tokensPerS: 1_024 / 2 }, {}],
    ['rounds are long', { ...HOME, tokensPerS: 100 }, {}],
    ['a merge outlasts several rounds', { ...HOME, tokensPerS: 100_000 }, {}],
    ['the run has several fragments', HOME, { fragments: 2 }],
    ['the schedule is fixed', HOME, { schedule: 'fixed' }],
  ])('does not overlap if %s', (_, link, outer) => {
    const shareOf = (adaptiveOverlap: boolean) =>
      outcomeOf(link, { ...outer, adaptiveOverlap }).islands[0]!.computingShare;
    expect(shareOf(true)).toBeCloseTo(shareOf(false), 4);
  });
});

function worldOf(seed: number, outer: Partial<OuterSettings>, chances: Partial<Chances>, planned = 3): World {
  const random = seededRandom(seed, 23);
  const settings = settingsFor(
    { ...INT2, innerSteps: 6, ...outer },
    { steps: 180, expectedIslands: planned, awaitedIslands: 3 },
  );
  return new World({
    ...{ settings, islands: 3, random, chances, numbers: new Numbers(settings, random) },
    stepMs: () => 30 + random.integer(60),
    // The third island stands for one of an earlier version, which ignores the offer.
    overlapOf: (island) => (island.endsWith('3') ? {} : { overlapSteps: Math.max(0, random.integer(10) - 3) }),
    uploadOverlapOf: (island) => (island.endsWith('3') ? {} : { overlapSteps: 1 }),
  });
}

it.each<[string, Partial<Chances>]>([
  ['connections break and stall', { cut: 0.01, stall: 0.005, duplicate: 0.02 }],
  ['islands crash or pause, and the coordinator is killed', { crash: 0.005, kill: 0.002, rest: 0.005 }],
])('no step is merged twice and all sides hold the same bits when %s', (_, chances) => {
  let [carried, adjusted] = [0, 0];
  for (const seed of seeds(8)) {
    const world = worldOf(seed, { adaptiveRates: true, rate: 0.8, momentum: 0.7 }, chances);
    world.watch = (_island, effect) => {
      if (effect.kind === 'take' && effect.keep.kind === 'moved') carried++;
    };
    world.run();
    expect([seed, world.end?.status]).toEqual([seed, 'finished']);
    adjusted += world.merges.filter(({ rates }) => rates !== undefined).length;
  }
  expect(Math.min(carried, adjusted)).toBeGreaterThan(0);
});

describe('outer rates by the number of islands', () => {
  const ratesOf = (planned: number, outer: Partial<OuterSettings>) =>
    worldOf(1, { adaptiveRates: true, ...outer }, {}, planned)
      .run()
      .merges.map(({ rates }) => rates);

  // For 30 rounds, the table of the default rule has η 0.6, μ 0.5 for one island, 0.8, 0.7 for three, 1, 0.7 for 16.
  it.each([
    [16, { rate: 1, momentum: 0.7 }],
    [1, { rate: 0.6, momentum: 0.5 }],
  ])('are those of three islands if three take part in a run planned for %i', (planned, outer) => {
    const three = { rate: expect.closeTo(0.8), momentum: expect.closeTo(0.7) };
    expect(ratesOf(planned, outer)).toEqual(Array.from({ length: 30 }, () => three));
  });

  it('stay as set if the planned islands take part, or without adaptiveRates', () => {
    expect(new Set([...ratesOf(4, {}), ...ratesOf(16, { adaptiveRates: false })])).toEqual(new Set([undefined]));
  });
});
