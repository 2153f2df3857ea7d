import { describe, expect, it } from 'vitest';
import type { Event } from '../../../src/coordinator/core/events.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import type { Sampling } from '../../../src/exchange/outer/sampling.ts';
import type { OuterSettings } from '../../../src/exchange/outer/settings.ts';
import { explainedStatus } from '../../../src/exchange/protocol/status.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { Numbers } from '../numbers.ts';
import { type Chances, settingsFor, World } from '../world.ts';

const ISLANDS = 12;
const ROUNDS = 60;

interface Options {
  readonly seed?: number;
  readonly outer?: Partial<OuterSettings>;
  readonly chances?: Partial<Chances>;
  readonly stepMs?: (island: string) => number;
}

function worldWith(
  sampling: Partial<Sampling>,
  { seed = 1, outer = {}, chances = {}, stepMs = () => 100 }: Options = {},
) {
  const random = seededRandom(seed, 5);
  const all: Sampling = { by: 'chance', spare: 0, ...sampling };
  const settings = settingsFor(
    { innerSteps: 5, ...outer, sampling: all },
    { steps: 5 * ROUNDS, expectedIslands: ISLANDS, seed },
  );
  return new World({ settings, islands: ISLANDS, random, chances, stepMs, numbers: new Numbers(settings, random) });
}

const merged = (world: World): readonly (readonly string[])[] =>
  world.merges.map(({ weights }) => weights.map(({ island }) => island));

const timesOf = (world: World): ReadonlyMap<string, number> => {
  const times = new Map(world.islands.map(({ name }) => [name, 0]));
  for (const name of merged(world).flat()) times.set(name, times.get(name)! + 1);
  return times;
};

describe('client sampling', () => {
  it('trains the requested number of islands per round, selected uniformly, while the others idle', () => {
    const world = worldWith({ sites: 4 }).run();
    expect(world.end?.status).toBe('finished');
    expect(merged(world).map(({ length }) => length)).toEqual(Array(ROUNDS).fill(4));
    // Each is in 20 rounds of 60 on average, with a standard deviation of 3.7.
    for (const times of timesOf(world).values()) expect(Math.abs(times - 20)).toBeLessThan(15);
    const steps = world.islands.reduce((sum, island) => sum + island.steps, 0);
    expect(steps - world.mergedSteps).toBeLessThanOrEqual(0.02 * steps);
  });

  it('selects islands independently with a share, so that round sizes vary', () => {
    const world = worldWith({ share: 0.25 }).run();
    const sizes = merged(world).map(({ length }) => length);
    expect(new Set(sizes).size).toBeGreaterThan(3);
    const mean = sizes.reduce((a, b) => a + b, 0) / sizes.length;
    expect(mean).toBeGreaterThan(2.2);
    expect(mean).toBeLessThan(4);
  });

  it('selects by weight, and then weights updates equally', () => {
    const world = worldWith({ sites: 2, by: 'weight' }, { outer: { siteWeights: { 'island-3': 20 } } }).run();
    const times = timesOf(world);
    expect(times.get('island-3')).toBeGreaterThan(45);
    expect(new Set(world.merges.flatMap(({ weights }) => weights.map(({ weight }) => weight)))).toEqual(new Set([1]));
  });

  it('ends a round once enough islands have finished, without waiting for stragglers', () => {
    const stepMs = (name: string): number => (name === 'island-1' || name === 'island-2' ? 2_000 : 100);
    const patient = worldWith({ sites: 4 }, { stepMs }).run();
    const brisk = worldWith({ sites: 4, spare: 0.5 }, { stepMs }).run();
    expect(brisk.end?.status).toBe('finished');
    expect(merged(brisk).every(({ length }) => length >= 4)).toBe(true);
    expect(brisk.nowMs).toBeLessThan(patient.nowMs / 2);
  });

  it('merges partial work at the round’s deadline', () => {
    const stepMs = (name: string): number => (Number(name.split('-')[1]) > 3 ? 1_000 : 100);
    const world = worldWith({ sites: 6, deadlineS: 2 }, { stepMs }).run();
    const partial = world.merges.flatMap(({ contributions }) =>
      contributions.filter(({ steps }) => steps > 0 && steps < 5),
    );
    expect(partial.length).toBeGreaterThan(20);
    expect(world.end?.status).toBe('finished');
  });

  it('is reproducible for a seed, and differs between seeds', () => {
    const [first, again, other] = [1, 1, 2].map((seed) => merged(worldWith({ sites: 3 }, { seed }).run()));
    expect(again).toEqual(first);
    expect(other).not.toEqual(first);
  });

  it('replaces selected islands that leave', () => {
    const world = worldWith({ sites: 1 }, { chances: { crash: 0.01 } }).run();
    expect(world.end?.status).toBe('finished');
  });

  it.each([...Array(8).keys()])('finishes under all faults, seed %i', (seed) => {
    const chances = { crash: 0.004, kill: 0.001, cut: 0.004, stall: 0.002, rest: 0.002, duplicate: 0.01 };
    const sampling = [{ sites: 3 }, { sites: 4, spare: 0.5 }, { share: 0.3 }, { sites: 5, deadlineS: 1 }][seed % 4]!;
    const world = worldWith(sampling, { seed, chances }).run();
    expect(world.end?.status).toBe('finished');
  });

  it('makes a returning island wait to be selected', () => {
    const settings = settingsFor(
      { sampling: { by: 'chance', spare: 0, sites: 1 } },
      { expectedIslands: 2, evaluation: { everyMerges: 10, parts: 0 } },
    );
    const names = ['island-1', 'island-2'];
    let state = initialState(settings);
    const tell = (event: Event) => {
      const reaction = transition(settings, state, event, 0);
      state = reaction.state;
      return reaction.effects.flatMap((effect) =>
        effect.kind === 'send' ? [`${effect.island}: ${effect.message.kind}`] : [],
      );
    };
    for (const island of names) tell({ kind: 'joined', island, key: island, invitation: null, holds: [] });
    const begun = names.flatMap((island) => tell({ kind: 'ready', island, restored: null }));
    const waiting = names.find((island) => begun.includes(`${island}: wait`))!;
    tell({ kind: 'standing', island: waiting, standing: explainedStatus('away', 'no-sun', null) });
    const back = tell({ kind: 'standing', island: waiting, standing: explainedStatus('training', 'at-work', null) });
    expect(back).toEqual([`${waiting}: wait`]);
  });
});
