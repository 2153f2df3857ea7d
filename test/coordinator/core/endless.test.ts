import { expect, it } from 'vitest';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { ENDLESS_STEPS } from '../../../src/exchange/protocol/run-file/endless.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { seeds } from '../../soak.ts';
import { Numbers } from '../numbers.ts';
import { type Chances, settingsFor, World } from '../world.ts';

const worldOf = (seed: number, stop: object, chances: Partial<Chances>): World => {
  const random = seededRandom(seed, 23);
  const outer = { innerSteps: 3, innerStepsGrowth: 1, tailAverage: 16, upCodec: 'int4', downCodec: 'int4' } as const;
  const settings = settingsFor(outer, { steps: ENDLESS_STEPS, stop });
  return new World({
    settings,
    islands: 3,
    random,
    chances,
    stepMs: () => 80 + random.integer(80),
    numbers: new Numbers(settings, random),
  });
};

it('an open-ended run ends by its other stop rule, and validates the tail average', () => {
  for (const seed of seeds(20)) {
    const world = worldOf(seed, { tokens: 40_000 }, { crash: 0.002, kill: 0.001 }).run();
    expect([seed, world.end?.status]).toEqual([seed, 'finished']);
    expect([seed, world.state.settled, world.state.lastLossMerges]).toEqual([
      seed,
      world.state.merges,
      world.state.merges,
    ]);
    // Rounds grow over time.
    const steps = world.merges.map(({ contributions }) => Math.max(...contributions.map((each) => each.steps)));
    expect([seed, Math.max(...steps.slice(-3)) > 2 * steps[0]!]).toEqual([seed, true]);
  }
});

it('a stopped open-ended run reports its validation loss, and can resume', () => {
  for (const seed of seeds(10)) {
    const world = worldOf(seed, {}, { crash: 0.002 });
    let isAsked = false;
    world.watch = () => {
      if (isAsked || world.merges.length < 8 || world.state.checkpoint !== null) return;
      isAsked = true;
      world.dispatch({ kind: 'stop-requested' });
    };
    world.run();
    expect([seed, world.end?.status]).toEqual([seed, 'interrupted']);
    const { settled, merges, lastLossMerges, committed } = world.state;
    expect([seed, settled, lastLossMerges, committed?.merges]).toEqual([seed, merges, merges, merges]);
    // Exactly one checkpoint follows the last validation.
    const ended = world.records.slice(world.records.findLastIndex(({ kind }) => kind === 'evaluation'));
    expect([seed, ended.filter(({ kind }) => kind === 'checkpoint').length]).toEqual([seed, 1]);
  }
});

it('a finished run ends again at once, unless its stop rule was extended', () => {
  const { state, options } = worldOf(1, { tokens: 20_000 }, {}).run();
  const again = (tokens: number) =>
    transition({ ...options.settings, stop: { tokens } }, state, { kind: 'recovered', trainedMs: 0 }, 0).state.phase;
  expect([again(20_000), again(40_000)]).toEqual(['finished', 'gathering']);
});
