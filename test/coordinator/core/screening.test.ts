import { describe, expect, it } from 'vitest';
import { runStepOf } from '../../../src/coordinator/core/state.ts';
import { seeds } from '../../soak.ts';
import { OpenWorld, openSettings, type Volunteer } from '../open-world.ts';

describe('a federation whose learning rate decays', () => {
  const STEPS = 600;
  const usual = { spread: 0.1, floor: 0.05, gradient: 1 };
  const factorAt = (share: number) => 0.1 + 0.45 * (1 + Math.cos(Math.PI * share));
  const rateDecay = Array.from({ length: 50 }, (_, part) => factorAt(part / 50));

  function runWith(late: Pick<Volunteer, 'site' | 'fault'>, fromShare: number, seed: number) {
    const share = () => runStepOf(world.state) / STEPS;
    const settings = openSettings(false, STEPS, {
      evaluation: { everyMerges: 1, parts: 4, own: true },
      open: { expectsOthers: true, hasOwnValidation: false, rateDecay },
    });
    const { work: _, ...federation } = settings;
    const sites = ['a', 'b', 'c'].map((name) => ({ name, stepsPerS: 10, site: usual, isThere: () => true }));
    const world: OpenWorld = new OpenWorld(
      federation,
      [...sites, { name: 'late', stepsPerS: 10, isThere: () => share() >= fromShare, ...late }],
      seed,
    );
    world.rateFactor = () => factorAt(share());
    const { records, state, suspended, trueLoss } = world.run();
    const leftOut = records.flatMap((record) => (record.kind === 'left-out' ? [record.island] : []));
    const merged = records.flatMap((record) => (record.kind === 'merge' ? record.contributions : []));
    return {
      phase: state.phase,
      suspended,
      trueLoss,
      leftOut,
      merged: merged.filter(({ island }) => island === 'late'),
    };
  }

  it.each(seeds(5))("merges no update of a late site whose norm dwarfs the others' at that rate (seed %i)", (seed) => {
    const outcome = runWith({ site: usual, fault: { upload: 800 } }, 0.75, seed);
    expect(outcome).toMatchObject({ phase: 'finished', suspended: ['late'], merged: [] });
    expect(outcome.trueLoss).toBeLessThan(1.02);
  });

  it.each(seeds(5))('merges the updates of a sound, unusual site, whenever it joins (seed %i)', (seed) => {
    for (const fromShare of [0, 0.5, 0.75, 0.9]) {
      const outcome = runWith({ site: { spread: 2, floor: 3, gradient: 4 } }, fromShare, seed);
      expect(outcome).toMatchObject({ phase: 'finished', suspended: [], leftOut: [] });
      expect(outcome.merged).not.toEqual([]);
    }
  });
});
