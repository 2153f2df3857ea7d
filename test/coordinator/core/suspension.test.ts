import { describe, expect, it } from 'vitest';
import { isUnconfirmed } from '../../../src/coordinator/core/faults/confirmation.ts';
import { endsDamaged } from '../../../src/coordinator/core/faults/final-model.ts';
import { lossBeside } from '../../../src/coordinator/core/faults/site-losses.ts';
import { joinRejection } from '../../../src/coordinator/core/membership/membership.ts';
import { type RunSettings, runStepOf } from '../../../src/coordinator/core/state.ts';
import { requireRunData } from '../../../src/coordinator/server/run-data.ts';
import type { DifferentialPrivacy } from '../../../src/outer/settings.ts';
import { CAPABILITIES } from '../../../src/protocol/versions.ts';
import { beatsInitialModel } from '../../../src/run/checkpoints/best-model.ts';
import { seeds } from '../../soak.ts';
import {
  ALL_FAULTS,
  FAULTS,
  mayPassAsUnusual,
  randomRun,
  STEPS,
  type UnequalSites,
  unequalSites,
} from '../open-schedules.ts';
import { type Fault, INNER_STEPS, OpenWorld, openSettings, type Volunteer } from '../open-world.ts';

const HANGS: Fault = { hangs: true };

const always = (): boolean => true;
const honest = (name: string, change: Partial<Volunteer> = {}): Volunteer => ({
  name,
  stepsPerS: 10,
  isThere: always,
  ...change,
});
const faulty = (fault: Fault, change: Partial<Volunteer> = {}): Volunteer => honest('faulty', { fault, ...change });
const [EVENING_S, MORNING_S] = [30, 70];
const byDay = (second: number): boolean => second < EVENING_S || second >= MORNING_S;
const atNight = (second: number): boolean => !byDay(second);
const recordsOf = <Kind extends string>({ records }: OpenWorld, kind: Kind) =>
  records.filter((record): record is Extract<OpenWorld['records'][number], { kind: Kind }> => record.kind === kind);

describe.each([
  ['leased data', false],
  ["the user's own loop", true],
])('a public run on %s', (_, hasOwnData) => {
  it.each(Object.entries(FAULTS))('survives a night alone with %s, and says why it is suspended', (_, fault) => {
    const morning = honest('ben', { isThere: (second) => second >= MORNING_S });
    const volunteers = [honest('ada', { isThere: byDay }), morning, faulty(fault, { isThere: atNight })];
    const world = new OpenWorld(openSettings(hasOwnData, STEPS), volunteers).run(MORNING_S);
    expect([world.state.phase, world.suspended]).toEqual(['paused', ['faulty']]);
    expect(world.state.committed?.merges).toBe(world.state.merges);
    expect(world.trueLoss).toBeLessThan(1.1);
    world.run();
    expect([world.state.phase, world.suspended]).toEqual(['finished', ['faulty']]);
    // The quadratic's minimum is 1.
    expect(world.trueLoss).toBeLessThan(1.02);
    expect(world.state.lastLoss).toBeCloseTo(world.trueLoss, 6);
    // A result within 5 % of another island's passes as a difference of hardware.
    expect(Math.min(...recordsOf(world, 'evaluation').map(({ loss }) => loss))).toBeGreaterThan(0.95);
    const candidate = { island: 'faulty', key: 'key of faulty', invitation: null };
    expect(joinRejection(world.state, candidate)?.what).toContain(recordsOf(world, 'suspension')[0]!.reason);
  });
});

describe('a newcomer that trains the last steps alone', () => {
  it('cannot finish the run on other data if its validations were contradicted', () => {
    const world = new OpenWorld(openSettings(true, STEPS), [
      honest('ada', { isThere: (second) => second < EVENING_S || second >= 200 }),
      faulty({ shift: 2, reports: () => 3 }, { isThere: (second) => second >= EVENING_S && second < 200 }),
    ]).run();
    expect([world.state.phase, world.suspended]).toEqual(['finished', ['faulty']]);
    expect(world.trueLoss).toBeLessThan(1.02);
  });

  it("leaves no final loss, rather than an earlier model's, until another island has validated", () => {
    const world = new OpenWorld(openSettings(true, STEPS), [
      honest('ada', { isThere: (second) => second < EVENING_S }),
      faulty({ reports: (loss) => 2 * loss }, { isThere: (second) => second >= EVENING_S }),
      honest('ben', { isThere: (second) => second >= 200 }),
    ]).run(199);
    expect([world.state.phase, world.state.lastLoss]).toEqual(['concluding', null]);
    expect([world.run().state.phase, world.state.rollbacks]).toEqual(['finished', undefined]);
    expect(world.state.lastLoss).toBeCloseTo(world.trueLoss, 6);
  });

  const memorizes = { spread: 0, floor: 0.1, gradient: 1 };

  it.each([false, true])('is not blamed for the overfitting that it continues (own loop: %s)', (hasOwnData) => {
    const overfits = {
      site: memorizes,
      fault: { reports: (loss: number) => loss * (1 + Math.max(0, runStepOf(world.state) - 400) / 300) },
    };
    const divergence = { saveEveryMerges: 1, isNoisy: false, maxRollbacks: 3 };
    const world: OpenWorld = new OpenWorld(openSettings(hasOwnData, STEPS, { divergence }), [
      honest('ada', { ...overfits, isThere: () => runStepOf(world.state) < 400 }),
      honest('ben', { ...overfits, isThere: () => runStepOf(world.state) >= 400 }),
    ]);
    expect([world.run(300).state.phase, world.suspended, world.state.rollbacks]).toEqual(['finished', [], undefined]);
    // An own loop may have read other data, so the best model is the result.
    expect(endsDamaged(world.state)).toBe(hasOwnData);
  });

  it.each([
    ['worse than the initial model', 2, ['faulty']],
    ['slightly worse', 0.5, []],
  ])('cannot hide behind overfitting if other data make the model %s', (_, shift, suspended) => {
    const world = new OpenWorld(openSettings(true, STEPS), [
      honest('ada', { site: memorizes, isThere: (second) => second < EVENING_S || second >= 200 }),
      faulty({ shift }, { isThere: (second) => second >= EVENING_S }),
    ]).run();
    expect([world.state.phase, world.suspended, world.result.trueLoss < 1.02]).toEqual(['finished', suspended, true]);
  });

  it.each([false, true])('cannot leave damage below a spike in the result (own loop: %s)', (hasOwnData) => {
    const isLast = (): boolean => runStepOf(world.state) >= STEPS - 2 * INNER_STEPS;
    const world: OpenWorld = new OpenWorld(openSettings(hasOwnData, STEPS), [
      honest('ada', { isThere: () => !isLast() }),
      faulty({ jitter: 2 }, { isThere: isLast }),
    ]);
    expect([world.run().state.phase, world.state.rollbacks]).toEqual(['finished', undefined]);
    expect(world.trueLoss).toBeGreaterThan(1.04);
    expect(world.result.trueLoss).toBeLessThan(1.02);
  });

  it('is not taken for harmful because its own validation data are harder', () => {
    const world = new OpenWorld(openSettings(true, STEPS), [
      honest('ada', { isThere: (second) => second < EVENING_S }),
      honest('ben', { isThere: (second) => second >= EVENING_S, fault: { reports: (loss) => 1.1 * loss } }),
    ]).run();
    expect([world.state.phase, endsDamaged(world.state)]).toEqual(['finished', false]);
  });

  it('leaves a final loss that is unconfirmed, unlike that of two islands or of a private run', () => {
    const endsUnconfirmed = (volunteers: readonly Volunteer[], expectsOthers = true): boolean => {
      const open = { expectsOthers, hasOwnValidation: true };
      const { settings, state } = new OpenWorld(openSettings(true, 600, { open }), volunteers).run();
      return isUnconfirmed(settings, state);
    };
    const inventor = faulty({ reports: (_, last) => 0.99 * last }, { isThere: (second) => second >= EVENING_S });
    expect(endsUnconfirmed([honest('ada', { isThere: (second) => second < EVENING_S }), inventor])).toBe(true);
    expect(endsUnconfirmed([honest('ada')])).toBe(true);
    expect(endsUnconfirmed([honest('ada')], false)).toBe(false);
    expect(endsUnconfirmed([honest('ada'), honest('ben')])).toBe(false);
  });

  it('is not blamed for a learning rate that has decayed to zero', () => {
    const steps = 2 * STEPS;
    const isLast = (): boolean => runStepOf(world.state) >= steps - INNER_STEPS;
    const world: OpenWorld = new OpenWorld(openSettings(true, steps), [
      honest('ada', { isThere: () => !isLast() }),
      honest('ben', { isThere: isLast, fault: { upload: 1e-9 } }),
    ]);
    expect([world.run(600).state.phase, world.suspended]).toEqual(['finished', []]);
  });
});

describe('a first island whose validation is twice too high', () => {
  const first = (untilS: number, change: Partial<Volunteer> = {}) =>
    faulty({ reports: (loss) => 2 * loss }, { isThere: (second) => second < untilS, ...change });

  it.each([30, 32])('yields to a successor that its training loss backs (it leaves at %i s)', (untilS) => {
    const volunteers = [first(untilS), honest('ada', { isThere: (second) => second >= untilS })];
    const world = new OpenWorld(openSettings(true, STEPS), volunteers).run(300);
    expect([world.state.phase, world.suspended]).toEqual(['finished', []]);
    expect(world.state.lastLoss).toBeCloseTo(world.trueLoss, 6);
  });

  it('yields to two successors that agree, if its training loss says nothing', () => {
    const site = { spread: 0, floor: 1.42, gradient: 1 };
    const world = new OpenWorld(openSettings(true, STEPS), [
      first(EVENING_S, { site }),
      honest('ada', { site, isThere: (second) => second >= EVENING_S && second < MORNING_S }),
      honest('ben', { site, isThere: (second) => second >= MORNING_S }),
    ]).run(300);
    expect([world.state.phase, world.suspended]).toEqual(['finished', []]);
    expect(world.state.lastLoss).toBeCloseTo(world.trueLoss, 6);
  });
});

it('keeps a true validation against one that is twice too low and repeated under another name', () => {
  const half = (name: string, fromS: number) =>
    honest(name, { fault: { reports: (loss) => loss / 2 }, isThere: (s) => s >= fromS && s < fromS + 10 });
  const volunteers = [honest('ada', { isThere: byDay }), half('one', EVENING_S), half('two', EVENING_S + 15)];
  const world = new OpenWorld(openSettings(true, STEPS), volunteers).run();
  expect(Math.min(...recordsOf(world, 'evaluation').map(({ loss }) => loss))).toBeGreaterThan(0.95);
});

it('undoes a faulty site under DP-SGD, but repeats no steps for a divergence of the run itself', () => {
  const divergence = { saveEveryMerges: 1, isNoisy: true, maxRollbacks: 0 };
  const night = new OpenWorld(openSettings(true, STEPS, { divergence }), [
    honest('ada', { isThere: byDay }),
    faulty({ shift: 2 }, { isThere: atNight }),
  ]).run(MORNING_S);
  expect([night.state.phase, night.suspended, night.trueLoss < 1.1]).toEqual(['paused', ['faulty'], true]);
  const open = { expectsOthers: false, hasOwnValidation: false };
  const own = new OpenWorld(openSettings(true, STEPS, { divergence, open }), [honest('ada')]).run(20);
  own.outerRate = 9;
  expect([own.run().state.phase, own.state.rollbacks]).toEqual(['failed', undefined]);
});

it('waits for a spike to pass if it cannot roll back', () => {
  const divergence = { saveEveryMerges: 1, isNoisy: false };
  const world = new OpenWorld(openSettings(true, STEPS, { divergence }), [
    honest('ada', { isThere: (second) => second < EVENING_S || second >= EVENING_S + 8 }),
    faulty({ shift: 2 }, { isThere: (second) => second >= EVENING_S && second < EVENING_S + 8 }),
  ]).run();
  expect(
    Math.max(...recordsOf(world, 'evaluation').flatMap((each) => (each.runStep > 0 ? each.loss : []))),
  ).toBeGreaterThan(5);
  expect(world.state.phase).toBe('finished');
});

it.each(seeds(30))(
  'finishes as well as without one faulty island of any kind, under the arrivals of seed %i',
  (seed) => {
    const baseline = randomRun(seed, undefined);
    for (const [kind, fault] of Object.entries(ALL_FAULTS)) {
      const world = randomRun(seed, fault);
      const { settings, state, suspended, result } = world;
      expect([state.phase, suspended.filter((name) => name.startsWith('honest'))], kind).toEqual(['finished', []]);
      if (!mayPassAsUnusual(world, fault)) expect(result.trueLoss / baseline.result.trueLoss, kind).toBeLessThan(1.02);
      if (settings.evaluation.own === true || result.loss === null || isUnconfirmed(settings, state)) continue;
      expect(Math.abs(result.loss / result.trueLoss - 1), kind).toBeLessThan(0.02);
    }
  },
);

describe('a federation whose sites have unequal losses', () => {
  const expectSound = (world: OpenWorld, kind: string): void =>
    expect([world.state.phase, world.suspended.filter((name) => name.startsWith('honest'))], kind).toEqual([
      'finished',
      [],
    ]);
  const expectNoGap = (seed: number, sites: UnequalSites, kinds = Object.keys(ALL_FAULTS)): void => {
    const baseline = randomRun(seed, undefined, sites);
    expect([baseline.suspended, baseline.state.rollbacks]).toEqual([[], undefined]);
    for (const kind of kinds) {
      const world = randomRun(seed, ALL_FAULTS[kind], sites);
      expectSound(world, kind);
      if (!mayPassAsUnusual(world, ALL_FAULTS[kind]!))
        expect(world.result.trueLoss / baseline.result.trueLoss, kind).toBeLessThan(1.02);
    }
  };

  it.each(seeds(20))('finishes as well as without one faulty site of any kind (seed %i)', (seed) =>
    expectNoGap(seed, unequalSites(seed)),
  );

  it.each([
    ['an easy first site', 20, 'noisy updates', { floors: [0.1, 1, 1] }],
    ['rollbacks without a culprit', 53, 'noisy updates', { floors: [1, 3, 0.3] }],
    ['two sites that contradict each other', 101, 'a high rate and plausible validations', { floors: [] }],
    ['a first site that cannot validate', 34, 'a high rate and no validation', unequalSites(34)],
    ['such a site whose training loss others have lowered', 1045, 'a high rate and no validation', unequalSites(1045)],
    ['a proven site that ruins the model alone', 1002, 'noisy updates', unequalSites(1002)],
    ['a faulty site that was proven', 27, 'reversed updates', unequalSites(27)],
    ['such a site whose successor leaves after the restart', 3060, 'a high rate and no validation', unequalSites(3060)],
    ['such a site whose training loss hardly rises', 3102, 'a high rate and no validation', unequalSites(3102)],
    ['a site that overflows on the initial model', 3122, 'a broken device', unequalSites(3122)],
    ['a site that overflows on a confirmed model', 3211, 'a broken device', { ...unequalSites(3211), keepsBest: true }],
    ['a renamed site that spoils the last merge', 2010, 'noisy updates', unequalSites(2010)],
    ['a hard first site that hides its damage', 2024, 'a high rate and plausible validations', unequalSites(2024)],
    ['sites that join after the damage has begun', 2026, 'reversed updates', unequalSites(2026)],
    ['a suspect that trains the last merges', 2048, 'reversed updates', unequalSites(2048)],
    ['a site that has only measured an older best model', 3201, 'reversed updates', unequalSites(3201)],
    ['a site that joins for the last merges', 3221, 'reversed updates', unequalSites(3221)],
    ['a sound site that joins during a slow rise', 58, 'reversed updates', unequalSites(58)],
    ['an idle first site with easier data', 3264, 'empty updates', unequalSites(3264)],
    ['nights whose damage a sound site is the first to measure', 3266, 'files of its own', unequalSites(3266)],
    ['`checkpoints.keepBest`', 4, 'corrupt uploads', { ...unequalSites(4), keepsBest: true }],
  ])('leaves no gap with %s', (_, seed, kind, sites) => expectNoGap(seed, sites, [kind]));

  it.each([2015, 2027])('undoes a late site whose files fit no validation data (seed %i)', (seed) => {
    const world = randomRun(seed, FAULTS['files of its own'], unequalSites(seed));
    // The quadratic's lowest loss is 1.
    expect(world.result.trueLoss).toBeLessThan(1.03);
  });

  it('delivers the best model if later sites inherit damage from which none gains', () => {
    const world = randomRun(3268, FAULTS['reversed updates'], unequalSites(3268));
    expect(world.result.trueLoss).toBeLessThan(0.7 * world.trueLoss);
  });

  it.each([
    [2005, 0.5],
    [2008, 0.5],
    [2030, 1],
    [2124, 1],
  ])('delivers the last model if sound sites take turns (seed %i)', (seed, spread) => {
    const world = randomRun(seed, undefined, { ...unequalSites(seed), spread });
    expect(endsDamaged(world.state)).toBe(false);
  });

  it.each([3, 10, 30])('keeps the work of a first site that cannot validate, whose loss stays near %i', (floor) => {
    const settings = openSettings(true, 400, { evaluation: { everyMerges: 1, parts: 1, own: true } });
    const { state } = new OpenWorld(settings, [
      honest('first', { site: { spread: 0, floor, gradient: 1 }, fault: { evaluates: false } }),
      honest('later', { isThere: (second) => second >= 20 }),
    ]).run();
    expect([state.phase, state.rollbacks]).toEqual(['finished', undefined]);
  });

  it('learns the initial loss from a later site if the first cannot validate', () => {
    const world = randomRun(7, FAULTS['a high rate and no validation'], { floors: [] });
    // The quadratic's initial loss is 5.
    expect([world.state.firstLoss?.toFixed(4), world.suspended]).toEqual(['5.0000', ['faulty']]);
  });

  // Without a common optimum, the loss depends on which sites train last, so there is no gap to bound.
  it.each(seeds(10))('suspends no sound site if their optima differ too (seed %i)', (seed) => {
    const sites = { ...unequalSites(seed), spread: [1, 0.5, 0.2][seed % 3]! };
    const baseline = randomRun(seed, undefined, sites);
    expect([baseline.suspended, baseline.state.rollbacks, endsDamaged(baseline.state)]).toEqual([[], undefined, false]);
    for (const [kind, fault] of Object.entries(FAULTS)) expectSound(randomRun(seed, fault, sites), kind);
  });

  it('does not blame a site for the ruin that it finds on taking over', () => {
    expectSound(randomRun(32, ALL_FAULTS['noisy updates'], { ...unequalSites(32), spread: 1 }), 'noisy updates');
  });

  it("compares an easy site's model with a hard site's by each site's own results", () => {
    const site = (floor: number) => ({ spread: 0, floor, gradient: 1 });
    const settings = openSettings(true, 400, { evaluation: { everyMerges: 1, parts: 1, own: true } });
    const { state } = new OpenWorld(settings, [
      honest('easy', { site: site(0.1), isThere: (second) => second < 20 }),
      honest('hard', { site: site(3), isThere: (second) => second >= 10 }),
    ]).run();
    const best = state.divergence!.best!;
    // The easy site's loss is 0.5 at first and 0.1 at the optimum.
    expect([best.runStep, best.loss.toFixed(1), state.firstLoss!.toFixed(1)]).toEqual([400, '3.0', '0.5']);
    expect([lossBeside(state, best, 'first').toFixed(1), beatsInitialModel(best, state)]).toEqual(['0.1', true]);
  });
});

it.each([
  ['reversed updates', 'a federation', 8],
  ['reversed updates', "the user's own loop", 19],
  ['noisy updates', 'a federation in which those names are proven', 71],
  ['noisy updates', 'a federation that has rolled back to two different models', 32],
  ['noisy updates', 'a federation whose first site has diverged', 101],
  ['noisy updates', 'a federation whose initial loss only that machine has measured', 122],
])('keeps %s under changing names out of the result of %s', (kind, _, seed) => {
  const world = randomRun(seed, ALL_FAULTS[kind]);
  expect(recordsOf(world, 'island').some(({ island }) => island.startsWith('faulty-'))).toBe(true);
  expect(world.suspended.filter((name) => name.startsWith('honest'))).toEqual([]);
  expect(world.result.trueLoss / randomRun(seed, undefined).result.trueLoss).toBeLessThan(1.02);
});

it.each([
  ['a first own loop that cannot validate', 'a high rate and no validation', 4003],
  ['damage that grows slowly', 'files of its own', 105],
  ['noise that comes and goes', 'noisy updates', 112],
])('leaves no gap on shared data with %s', (_, kind, seed) => {
  const [world, sound] = [randomRun(seed, ALL_FAULTS[kind]), randomRun(seed, undefined)];
  expect(world.result.trueLoss / sound.result.trueLoss).toBeLessThan(1.02);
});

describe('a machine that fails every night under new names cannot hold at its best model', () => {
  const isDay = (second: number): boolean => second % 40 < 20;
  const nightly = (fault: Fault) => faulty(fault, { renames: true, downS: 3, isThere: (s) => s > 40 && !isDay(s) });
  const expectFinished = (world: OpenWorld): void => {
    const steps = recordsOf(world, 'rollback').map(({ toStep }) => toStep);
    expect(new Set(steps).size).toBeLessThan(steps.length);
    expect([world.state.phase, world.suspended.filter((name) => !name.startsWith('faulty'))]).toEqual(['finished', []]);
  };

  it('a federation that spends its days on repairs', () => expectFinished(randomRun(80, FAULTS['files of its own'])));

  it('a federation that one of its two sites has left', () => {
    const settings = openSettings(true, STEPS / 2, { evaluation: { everyMerges: 1, parts: 1, own: true } });
    const sites = [honest('ada', { isThere: isDay }), honest('ben', { isThere: (second) => second < 20 })];
    const world = new OpenWorld(settings, [...sites, nightly({ upload: -3 })]).run(400);
    // The remaining site vouches for its own days, so no rollback undoes them.
    expect([world.state.phase, world.state.rollbacks?.map(({ toStep }) => toStep >= 360)]).toEqual([
      'finished',
      [true],
    ]);
    expect(world.suspended).toEqual(['faulty']);
    expect(world.result.trueLoss).toBeLessThan(1.02);
  });

  it('a run that overfits', () => {
    const reports = (loss: number): number => loss * (1 + Math.max(0, runStepOf(world.state) - 300) / 3_000);
    const ada = honest('ada', { isThere: isDay, site: { spread: 0, floor: 0.1, gradient: 1 }, fault: { reports } });
    const world: OpenWorld = new OpenWorld(openSettings(false, 800), [ada, nightly({ shift: 2 })]);
    expectFinished(world.run(600));
    expect(world.result.trueLoss).toBeLessThan(1.02);
  });
});

describe.each([
  ['leased data', openSettings(false, STEPS)],
  ["the user's own loop", openSettings(true, STEPS)],
  ['a federation', openSettings(true, STEPS, { evaluation: { everyMerges: 2, parts: 1, own: true } })],
])('a hung first island on %s', (_, settings) => {
  // Other validations are given up after four minutes.
  it.each([10, 300])('does not delay an island that comes after %i s', (fromS) => {
    const ada = honest('ada', { isThere: (second) => second >= fromS });
    const [hung, sound] = [[faulty(HANGS), ada], [ada]].map((all) => new OpenWorld(settings, all).run(fromS + 20));
    const thirdMergeS = (world: OpenWorld) => recordsOf(world, 'merge')[2]?.second;
    expect(thirdMergeS(hung!)).toBeLessThanOrEqual(thirdMergeS(sound!)! + 5);
  });
});

describe('a hung island among those that a run has gathered', () => {
  const firstMergeS = (settings: RunSettings, volunteers: readonly Volunteer[]): number => {
    const world = new OpenWorld({ ...settings, expectedIslands: volunteers.length }, volunteers).run(130);
    // The quadratic's initial loss is 5.
    expect(world.state.firstLoss).toBeCloseTo(5, 5);
    return recordsOf(world, 'merge')[0]!.second;
  };
  const delayS = (settings: RunSettings, others: readonly Volunteer[]): number =>
    firstMergeS(settings, [...others, faulty(HANGS)]) - firstMergeS(settings, others);
  const settingsWith = (hasOwnData: boolean, parts: number, own = false) =>
    openSettings(hasOwnData, 100, { evaluation: { everyMerges: 2, parts, own } });

  it.each([
    ['with many parts', settingsWith(false, 8), ['ada']],
    ['that does not ask it to validate', settingsWith(false, 2), ['ada', 'ben']],
    ["with the user's own loop", settingsWith(true, 1), ['ada']],
    ['of a federation', settingsWith(true, 1, true), ['ada', 'ben']],
  ])('delays a public run %s by seconds', (_, settings, names) => {
    const others = names.map((name) => honest(name));
    expect(delayS(settings, others)).toBeLessThan(10);
  });

  it('delays a private run that was planned for it by one timeout', () => {
    const open = { expectsOthers: false, hasOwnValidation: false };
    const delay = delayS({ ...settingsWith(false, 8), open }, [honest('ada')]);
    expect([delay >= 30, delay < 40]).toEqual([true, true]);
  });
});

it.each([
  ['assigned batches', openSettings(false, STEPS)],
  ['a fixed shard', { ...openSettings(true, STEPS), open: openSettings(false, STEPS).open }],
  ['its own loop', openSettings(true, STEPS)],
])('does not suspend a lone volunteer that overfits from the start, on %s', (_, settings) => {
  // As measured on a text of 6 kB: the validation loss never falls below the initial one, and the training loss does.
  const reports = (): number => 5 * Math.min(2.2, 1 + runStepOf(world.state) / 300);
  const site = { spread: 0, floor: 0.5, gradient: 1 };
  const world: OpenWorld = new OpenWorld(settings, [honest('ada', { site, fault: { reports } })]);
  expect([world.run(300).state.phase, world.suspended, world.state.rollbacks]).toEqual(['finished', [], undefined]);
});

it.each([0.9, 1.1])('reports no loss as confirmed that an island beside a sound one has moved by %f', (factor) => {
  const volunteers = [honest('ada'), faulty({ reports: (loss) => factor * loss })];
  const { settings, state, result } = new OpenWorld(openSettings(false, STEPS), volunteers).run();
  expect([state.phase, isUnconfirmed(settings, state)]).toEqual(['finished', true]);
  if (factor < 1) expect(result.loss).toBeCloseTo(result.trueLoss, 6);
});

describe('an unconfirmed validation', () => {
  const inventor = faulty({ reports: (_, last) => 0.96 * last }, { isThere: atNight });

  it.each([1, 2])('is no reference for a spike (a validation every %i merges)', (everyMerges) => {
    const settings = openSettings(true, STEPS, { evaluation: { everyMerges, parts: 1 } });
    const world = new OpenWorld(settings, [honest('ada', { isThere: byDay }), inventor]).run();
    expect(Math.min(...recordsOf(world, 'evaluation').map(({ loss }) => loss))).toBeLessThan(0.75);
    expect([world.state.phase, world.state.rollbacks]).toEqual(['finished', undefined]);
    expect(world.state.divergence!.best!.loss).toBeGreaterThan(1);
  });

  it.each([{ loss: 0.8 }, { patience: 10 }])('does not end a public run with the stop rule %o', (stop) => {
    const flat = faulty({ reports: (_, last) => ('loss' in stop ? 0.96 * last : last) }, { isThere: atNight });
    const settings = openSettings(true, STEPS, { stop, evaluation: { everyMerges: 1, parts: 1 } });
    expect(new OpenWorld(settings, [honest('ada', { isThere: byDay }), flat]).run(MORNING_S).state.phase).toBe(
      'training',
    );
  });

  it('lets a public run stop once a second island agrees', () => {
    const world = new OpenWorld(openSettings(true, STEPS, { stop: { loss: 1.5 } }), [
      honest('ada'),
      honest('ben', { isThere: (second) => second >= EVENING_S }),
    ]).run(EVENING_S + 10);
    expect([world.state.phase, world.second > EVENING_S]).toEqual(['finished', true]);
  });

  it('of the initial model stays after a hand-over, however fast the loss has fallen', () => {
    const world: OpenWorld = new OpenWorld(openSettings(true, 200, { evaluation: { everyMerges: 5, parts: 1 } }), [
      honest('ada', { isThere: () => runStepOf(world.state) < 2 * INNER_STEPS }),
      honest('ben', { isThere: (second) => second >= 10 }),
    ]);
    // The quadratic's initial loss is 5.
    expect(world.run().state.firstLoss).toBeCloseTo(5, 5);
  });
});

describe('a federation whose sites validate on their own data', () => {
  const settings = openSettings(true, STEPS, { evaluation: { everyMerges: 2, parts: 1, own: true } });
  const run = (fault: Fault, isThere: Volunteer['isThere'], areThere: Volunteer['isThere'] = byDay): OpenWorld =>
    new OpenWorld(settings, [
      ...['ada', 'ben'].map((name) => honest(name, { isThere: areThere })),
      faulty(fault, { isThere }),
    ]).run();

  it.each([
    ['noisy updates beside the others', { jitter: 25 }, (second: number) => second >= 20, always],
    ['noisy updates at night', { jitter: 25 }, atNight, byDay],
    ['reversed updates at night', { upload: -3 }, atNight, byDay],
    ['a high rate and no validation at night', { jitter: 250, evaluates: false }, atNight, byDay],
  ] as const)('suspends a site with %s', (_, fault, isThere, areThere) => {
    const world = run(fault, isThere, areThere);
    expect([world.state.phase, world.suspended]).toEqual(['finished', ['faulty']]);
    expect(world.trueLoss).toBeLessThan(1.02);
  });

  it('delivers its best model if a newcomer has trained the last steps alone, and all other sites are worse off', () => {
    const isLast = (): boolean =>
      world.state.phase !== 'concluding' && runStepOf(world.state) >= STEPS - 2 * INNER_STEPS;
    const world: OpenWorld = new OpenWorld(settings, [
      ...['ada', 'ben'].map((name) => honest(name, { isThere: () => !isLast() })),
      faulty({ jitter: 4 }, { isThere: isLast }),
    ]);
    expect([world.run().state.phase, world.trueLoss > 1.1, world.result.trueLoss < 1.02]).toEqual([
      'finished',
      true,
      true,
    ]);
  });

  it('does not take the losses of later sites for a spike if the first site has far easier data', () => {
    const world = new OpenWorld(settings, [
      honest('easy', { site: { spread: 0, floor: 0.002, gradient: 1 } }),
      ...['ada', 'ben'].map((name) => honest(name, { isThere: (second) => second >= 20 })),
    ]).run();
    expect([world.state.phase, world.suspended, world.state.rollbacks]).toEqual(['finished', [], undefined]);
  });

  it('keeps a first site whose few validation examples soon have a far lower loss than its training data', () => {
    const lucky = { reports: (loss: number) => (loss > 2 ? loss : loss / 100) };
    const world = run(lucky, always, (second) => second >= 20);
    expect([world.state.phase, world.suspended, world.state.rollbacks]).toEqual(['finished', [], undefined]);
  });

  it.each(['a mean in place of a sum', 'a high rate and plausible validations'] as const)(
    'returns to the initial model if later sites and its own training loss refute a first site with %s',
    (kind) => {
      const world = run(FAULTS[kind], always, (second) => second >= 20);
      expect([world.state.phase, world.suspended]).toEqual(['finished', ['faulty']]);
      expect([world.state.rollbacks?.at(-1)?.toStep, world.result.trueLoss < 1.02]).toEqual([0, true]);
      // The quadratic's initial loss is 5.
      expect(world.state.firstLoss).toBeCloseTo(5, 5);
    },
  );
});

it.each([
  ['a learning rate that is too high', { jitter: 8 }],
  ...Object.entries<Fault>(FAULTS).filter(([, { shift }]) => shift === undefined),
])('leaves no harm of a first volunteer with %s', (_, fault) => {
  const world = new OpenWorld(openSettings(false, STEPS), [
    faulty(fault, { isThere: (second) => second < EVENING_S }),
    honest('ada', { isThere: (second) => second >= EVENING_S }),
  ]).run();
  expect([world.state.phase, world.suspended.includes('ada')]).toEqual(['finished', false]);
  expect(world.result.trueLoss).toBeLessThan(1.02);
});

describe('a machine that returns on its invitation under new names', () => {
  const returning = (uses: number) =>
    new OpenWorld(openSettings(true, 3 * STEPS), [
      honest('ada', { invitation: { id: 'ada', uses: 1 } }),
      faulty(
        { isNotFinite: true },
        { renames: true, downS: 1, invitation: { id: 'link', uses }, isThere: (s) => s >= 10 },
      ),
      ...(uses === 1 ? [] : [honest('ben', { invitation: { id: 'link', uses }, isThere: (s) => s >= 150 })]),
    ]).run();

  it('neither uses up a public link, nor keeps a later volunteer from training', () => {
    const world = returning(11);
    expect([world.state.phase, world.suspended.length > 11]).toEqual(['finished', true]);
    const merged = recordsOf(world, 'merge').flatMap(({ contributions }) => contributions.map(({ island }) => island));
    expect(merged).toContain('ben');
    expect(world.result.trueLoss).toBeLessThan(1.02);
  });

  it('stays suspended on an invitation for one island', () => {
    const world = returning(1);
    expect([world.state.phase, world.suspended, world.state.islands.all.size]).toEqual(['finished', ['faulty'], 2]);
    expect([...world.refusals.values()].at(-1)).toMatch(
      /faulty, whose key or invitation faulty-\d+ uses, is suspended/,
    );
  });
});

describe('with secure aggregation', () => {
  const secure = (volunteers: readonly Volunteer[], differentialPrivacy?: DifferentialPrivacy): OpenWorld => {
    const settings = openSettings(true, STEPS, {
      expectedIslands: 3,
      divergence: { saveEveryMerges: 1, isNoisy: differentialPrivacy !== undefined, maxRollbacks: 0 },
    });
    const outer = {
      ...settings.outer,
      secureAggregation: { minSites: 2, range: 8 },
      ...(differentialPrivacy && { differentialPrivacy }),
    };
    return new OpenWorld({ ...settings, outer }, volunteers);
  };

  it.each([
    ['without noise', undefined],
    ['with site-level DP', { epsilon: 1_000, delta: 1e-5, clip: 1, noise: 1 }],
  ])('a divergence %s pauses at the best model, refunds no sum or step, and waits for the owner', (_, privacy) => {
    const site = faulty({ upload: -6 }, { faultyFromS: 15, isThere: (second) => second < 100 });
    const world = secure([honest('ada'), honest('ben'), site], privacy).run(200);
    const merges = recordsOf(world, 'merge');
    expect([world.state.phase, world.suspended, world.state.rollbacks?.length]).toEqual(['paused', [], 1]);
    expect(world.state.committed?.merges).toBe(world.state.merges);
    expect(world.trueLoss).toBeLessThan(1.1);
    expect([world.state.sums, runStepOf(world.state)]).toEqual([merges.length, merges.at(-1)!.runStep]);
    expect([world.resume().run().state.phase, world.trueLoss < 1.02]).toEqual(['finished', true]);
  });

  it('a run ends if its sites fail separately', () => {
    const broken = (name: string) => honest(name, { fault: { isNotFinite: true } });
    expect(secure([broken('a'), broken('b'), broken('c')]).run(100).state.phase).toBe('failed');
  });
});

describe('beside one sound island, from the first round on', () => {
  const runWith = (fault: Fault): OpenWorld =>
    new OpenWorld(openSettings(true, STEPS, { expectedIslands: 2 }), [honest('ada'), faulty(fault)]).run();

  it('a huge update whose training loss is only a little higher is never merged', () => {
    const world = runWith({ jitter: 3, upload: 200 });
    const merged = recordsOf(world, 'merge').flatMap(({ contributions }) => contributions.map(({ island }) => island));
    expect([world.state.phase, world.suspended, [...new Set(merged)]]).toEqual(['finished', ['faulty'], ['ada']]);
  });

  it('a tiny update does not make the sound one look huge', () => {
    const world = runWith({ upload: 1e-3 });
    expect(world.state.phase).toBe('finished');
    expect(world.suspended).not.toContain('ada');
  });
});

describe('beside two sound islands', () => {
  const later = { isThere: (second: number) => second >= 4 };
  it.each([
    ['norm', { jitter: 250 }],
    ['norm', { upload: 1e-3 }],
    ['cosine', { upload: -1 }],
  ])('an update that is far in its %s is never merged', (evidence, fault) => {
    const volunteers = [honest('ada'), honest('ben'), faulty(fault, later)];
    const world = new OpenWorld(openSettings(false, STEPS), volunteers).run(20);
    const merged = recordsOf(world, 'merge').flatMap(({ contributions }) =>
      contributions.filter(({ steps }) => steps >= INNER_STEPS / 2),
    );
    expect(merged.map(({ island }) => island)).not.toContain('faulty');
    expect(recordsOf(world, 'left-out')[0]?.reason).toContain(evidence);
  });

  it('a fault that no single update shows is isolated by rollbacks', () => {
    const volunteers = [honest('ada'), honest('ben'), faulty({ upload: -6 }, { faultyFromS: 15 })];
    const world = new OpenWorld(openSettings(true, 2 * STEPS), volunteers).run();
    expect([world.state.phase, world.suspended]).toEqual(['finished', ['faulty']]);
    expect(world.state.rollbacks!.length).toBeGreaterThan(1);
  });

  it('a search for the culprit leaves nobody out for good if the run then overfits', () => {
    const hasSpiked = (): boolean => world.state.rollbacks !== undefined;
    const fault = {
      reports: (loss: number) => loss * (hasSpiked() ? 1.15 : runStepOf(world.state) > 400 ? 4 : 1),
    };
    const world: OpenWorld = new OpenWorld(openSettings(true, 2 * STEPS), [
      honest('ada', { fault }),
      honest('ben', { fault }),
      honest('late', { fault, isThere: () => hasSpiked() || runStepOf(world.state) >= 400 }),
    ]);
    const { contributions } = recordsOf(world.run(), 'merge').at(-2)!;
    expect(recordsOf(world, 'left-out')[0]?.reason).toContain('to find the cause');
    expect(contributions.map(({ island }) => island).toSorted()).toEqual(['ada', 'ben', 'late']);
  });

  it('a newcomer that has missed merges is awaited once it finishes its steps', () => {
    const fault: { hangs?: true } = { hangs: true };
    const volunteers = [honest('ada'), honest('ben'), honest('late', { ...later, stepsPerS: 20, fault })];
    const world = new OpenWorld(openSettings(true, STEPS), volunteers).run(20);
    delete fault.hangs;
    const { contributions } = recordsOf(world.run(28), 'merge').at(-1)!;
    expect(contributions.map(({ island }) => island)).toContain('late');
  });

  it.each([
    ['hung', { fault: HANGS }],
    ['very slow', { stepsPerS: 0.05 }],
  ])('a %s newcomer delays no merge by more than a moment', (_, kind) => {
    const secondsOf = (volunteers: readonly Volunteer[]) => {
      const world = new OpenWorld(openSettings(true, 600), [honest('ada'), honest('ben'), ...volunteers]).run();
      const seconds = recordsOf(world, 'merge').map(({ second }) => second);
      return Math.max(...seconds.slice(1).map((second, i) => second - seconds[i]!));
    };
    expect(secondsOf([honest('late', { ...later, ...kind })])).toBeLessThanOrEqual(secondsOf([]) + 1);
  });
});

it.each(seeds(20))('suspends no site of a federation with unequal data and speeds (seed %i)', (seed) => {
  const usual = { spread: 0.1, floor: 0.05, gradient: 1 };
  const odd = { spread: 2, floor: 3, gradient: 4 };
  const sites = [
    honest('a', { site: usual }),
    honest('b', { site: usual, stepsPerS: 20 }),
    honest('c', { site: usual, stepsPerS: 3 }),
    honest('odd', { site: odd, isThere: (second) => second >= 20 * (seed % 2) }),
  ];
  const settings = openSettings(true, 600, { evaluation: { everyMerges: 1, parts: 4, own: true } });
  const world = new OpenWorld(settings, sites, seed).run();
  expect([world.state.phase, world.suspended, recordsOf(world, 'left-out')]).toEqual(['finished', [], []]);
});

describe('a run ends', () => {
  it.each([1, 2, 5])('if the merges of all its %i islands diverge, and nobody stays suspended', (islands) => {
    const open = { expectsOthers: false, hasOwnValidation: false };
    const settings = openSettings(false, 100 * STEPS, { open, expectedIslands: islands });
    const world = new OpenWorld(
      settings,
      Array.from({ length: islands }, (_, i) => honest(`honest-${i}`)),
    ).run(20);
    world.outerRate = 9;
    expect([world.run().state.phase, world.state.suspended?.size ?? 0]).toEqual(['failed', 0]);
  });

  it.each([
    ['diverge', { upload: 30 }],
    ['are left out', { jitter: 250 }],
    ['are not finite', { isNotFinite: true }],
  ] as const)('if the updates of newcomers %s in turn, unless they share an invitation', (_, fault) => {
    const phaseWith = (invitationOf: (i: number) => string): string => {
      const newcomers = Array.from({ length: 6 }, (_, i) =>
        honest(`new-${i}`, {
          ...{ fault, invitation: { id: invitationOf(i), uses: 1_000 } },
          isThere: (second) => Math.floor(second / 100) === i + 1,
        }),
      );
      const volunteers = [honest('ada', { isThere: (second) => second < EVENING_S }), ...newcomers];
      return new OpenWorld(openSettings(false, STEPS), volunteers).run(700).state.phase;
    };
    expect([phaseWith((i) => `lease ${i}`), phaseWith(() => 'open')]).toEqual(['failed', 'paused']);
  });

  it('if two islands fail on the initial model, but not if one machine does under many names', () => {
    const broken = (name: string, change = {}) => honest(name, { fault: { isNotFinite: true }, ...change });
    const phaseWith = (...volunteers: Volunteer[]) =>
      new OpenWorld(openSettings(true, STEPS), volunteers).run(100).state.phase;
    expect([phaseWith(broken('a'), broken('b')), phaseWith(broken('a', { renames: true }))]).toEqual([
      'failed',
      'paused',
    ]);
  });
});

describe('a suspended island', () => {
  const suspendedOn = (invitation: Volunteer['invitation'] & {}) =>
    new OpenWorld(openSettings(true, STEPS), [
      honest('ada', { isThere: (second) => second < EVENING_S }),
      faulty({ shift: 2 }, { isThere: (second) => second >= EVENING_S, invitation }),
    ]).run(MORNING_S);

  it('is told why, and cannot return with its key or on its personal invitation', () => {
    const invitation = { id: 'friends', uses: 5 };
    const { state, refusals } = suspendedOn(invitation);
    expect(refusals.get('faulty')).toMatch(/faulty is suspended .*: after its updates, the validation loss rose/);
    const codeFor = (key: string, id: string, uses: number) =>
      joinRejection(state, { island: 'other', key, invitation: { id, uses } })?.code;
    expect([
      codeFor('key of faulty', 'open', 1_000),
      codeFor('new', 'friends', 5),
      codeFor('new', 'open', 1_000),
    ]).toEqual(['HELIO-4005', 'HELIO-4005', undefined]);
  });

  it('trains again once the owner has readmitted it', () => {
    const world = suspendedOn({ id: 'own', uses: 1 });
    const { merges } = world.state;
    world.take({ kind: 'readmitted', island: 'faulty' });
    world.restart('faulty');
    expect(recordsOf(world.run(2 * MORNING_S), 'merge').at(-1)!.second).toBeGreaterThan(MORNING_S);
    expect(world.state.merges).toBeGreaterThan(merges);
  });
});

it('counts undone training toward stop.minutes', () => {
  const settings = openSettings(true, 100 * STEPS, { stop: { minutes: 2 }, evaluation: { everyMerges: 10, parts: 1 } });
  const world = new OpenWorld(settings, [
    honest('ada', { isThere: byDay }),
    faulty({ shift: 2 }, { isThere: atNight }),
  ]).run();
  expect([world.state.phase, world.state.rollbacks?.length]).toEqual(['finished', 1]);
  expect(world.second).toBeLessThan(130);
});

it('refuses an island with files of its own only where the run file says so', () => {
  const hello = { host: 'process', software: 'heliotrope 0.4.0', capabilities: [...CAPABILITIES] } as const;
  const withData = { ...hello, capabilities: CAPABILITIES.filter((name) => name !== 'hand-over' && name !== 'ranges') };
  const runWith = (refusesLocalData: boolean) =>
    openSettings(false, STEPS, { open: { expectsOthers: true, hasOwnValidation: false, refusesLocalData } });
  requireRunData(runWith(true), { ...hello, capabilities: [...hello.capabilities] });
  requireRunData(runWith(false), withData);
  expect(() => requireRunData(runWith(true), withData)).toThrow(/publish\.page\.allowLocalData/);
});
