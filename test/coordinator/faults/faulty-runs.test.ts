/** Runs with a faulty island. The reference is the same run without that island. */
import { describe, expect, it } from 'vitest';
import { joinRejection } from '../../../src/coordinator/core/membership/membership.ts';
import { runStepOf } from '../../../src/coordinator/core/state.ts';
import { seeds } from '../../soak.ts';
import { FAULTS, type Fault, type Volunteer } from './fleets.ts';
import { evaluate } from './network.ts';
import { faultyRun, referenceLoss } from './outcomes.ts';
import { STEPS } from './run-files.ts';
import {
  AT_NIGHT,
  BY_DAY,
  between,
  dataOf,
  EVENING_S,
  FEDERATED_LOOPS,
  FEDERATION,
  faulty,
  MORNING_S,
  mergedIn,
  OWN_LOOPS,
  PRIVATE,
  PUBLIC,
  recordsOf,
  run,
  sound,
} from './scenarios.ts';
import type { Outcome } from './simulated-run.ts';

const RUINOUS: Fault = { upload: -20 };
const LATER = between(15);

async function expectAsGoodAs(outcome: Outcome, file: Parameters<typeof run>[0], others: readonly Volunteer[]) {
  expect(outcome.state.phase).toBe('finished');
  expect(outcome.testLoss).toBeLessThan(1.05 * (await run(file, others)).testLoss);
}

it.each(seeds(20))('finishes a random fleet with any one fault, and suspends nobody else (seed %i)', async (seed) => {
  const reference = await referenceLoss(seed);
  for (const [kind, fault] of Object.entries(FAULTS)) {
    const { outcome, suspendsSound } = await faultyRun(seed, fault, reference);
    expect([kind, outcome.state.phase, suspendsSound]).toEqual([kind, 'finished', false]);
  }
});

describe('a public run that spends a night alone with', () => {
  const ada = sound('ada', BY_DAY);
  const longer = { ...PUBLIC, keys: { stop: { totalSteps: 3 * STEPS } } };

  it.each([
    ['corrupt uploads', FAULTS['corrupt uploads']],
    ['reversed updates', FAULTS['reversed updates']],
    ['wrong labels', FAULTS['wrong training labels']],
  ])('%s suspends that island, and trains its batches again', async (_, fault) => {
    const outcome = await run(longer, [ada, faulty(fault, AT_NIGHT)]);
    expect(outcome.refusals.get('faulty')).toMatch(/faulty is suspended .*: after its updates, the/);
    expect([outcome.suspended, outcome.state.work!.skippedSteps ?? 0]).toEqual([['faulty'], 0]);
    await expectAsGoodAs(outcome, longer, [ada]);
  });

  it.each([
    ['no validation', { ...RUINOUS, evaluates: false }],
    ['invented validations', { ...RUINOUS, reports: FAULTS['invented validations'].reports }],
  ] as const)('a ruinous island with %s undoes the night in the morning', async (_, fault) => {
    const outcome = await run(longer, [ada, faulty(fault, AT_NIGHT)]);
    expect(outcome.state.rollbacks![0]!.toStep).toBeGreaterThanOrEqual(10 * (EVENING_S - 5));
    expect(outcome.suspended).toEqual([]);
    await expectAsGoodAs(outcome, longer, [ada]);
  });

  it.each(['a mean in place of a sum', 'an inflated validation', 'a broken device'] as const)(
    '%s undoes nothing',
    async (kind) => {
      const outcome = await run(longer, [ada, faulty(FAULTS[kind], AT_NIGHT)]);
      expect([outcome.suspended, outcome.state.rollbacks]).toEqual([[], undefined]);
      await expectAsGoodAs(outcome, longer, [ada]);
    },
  );
});

describe.each([
  ['a public run', PUBLIC],
  ['own loops', OWN_LOOPS],
  ['a federation', FEDERATION],
])('beside sound islands in %s', (_, file) => {
  // A rollback does not reset an own loop's optimizer, and Adam would remember the spike to the end of this short run.
  const others = ['ada', 'ben', 'cyd'].map((name) => sound(name, file.isOwnLoop ? { optimizer: 'sgd' } : {}));

  it('a ruinous island is outweighed if the host assigns the data, and suspended otherwise', async () => {
    const outcome = await run(file, [...others, faulty(RUINOUS, LATER)]);
    const expected = file === PUBLIC ? [[], false] : [['faulty'], true];
    expect([outcome.suspended, outcome.state.rollbacks !== undefined]).toEqual(expected);
    await expectAsGoodAs(outcome, file, others);
  });

  it('an update above the norm limit is skipped and reported, and suspends nobody', async () => {
    const outcome = await run(file, [...others, faulty({ upload: 1e5 }, LATER)]);
    expect([outcome.suspended, outcome.state.rollbacks, mergedIn(outcome)]).toEqual([
      [],
      undefined,
      ['ada', 'ben', 'cyd'],
    ]);
    expect(outcome.warning).toMatch(/were clipped or skipped from faulty \(\d+ updates\)/);
  });

  it('an update that is clipped is reported', async () => {
    const { warning } = await run(file, [...others, faulty({ upload: 12 }, LATER)]);
    expect(warning).toMatch(/were clipped or skipped from faulty \(\d+ updates?\)/);
  });
});

it('suspends an own loop that harms all, although its own training loss cannot rule out overfitting', async () => {
  const others = ['ada', 'ben'].map((name) => sound(name, { optimizer: 'sgd' }));
  const outcome = await run(OWN_LOOPS, [
    ...others,
    faulty({ upload: -6 }, { ...LATER, optimizer: 'sgd', lossScale: null }),
  ]);
  expect(outcome.suspended).toEqual(['faulty']);
});

describe('one volunteer of a public run', () => {
  it.each([{ loss: 0.3 }, { patience: 5 }])('meets no stop rule, alone or beside another: %o', async (stop) => {
    const liar = faulty({ reports: (loss, last) => ('loss' in stop ? loss / 10 : last) });
    for (const volunteers of [[liar], [sound('ada'), liar]])
      expect((await run({ ...PUBLIC, keys: { stop } }, volunteers, { untilS: 20 })).state.phase).toBe('training');
  });

  it('meets one together with a second', async () => {
    const outcome = await run({ ...PUBLIC, keys: { stop: { loss: 1.2 } } }, [
      sound('ada'),
      sound('ben', between(EVENING_S)),
    ]);
    expect([outcome.state.phase, outcome.second > EVENING_S, outcome.second < EVENING_S + 10]).toEqual([
      'finished',
      true,
      true,
    ]);
  });

  it.each([0.9, 1.1])('cannot move the reported loss by a factor of %f', async (factor) => {
    const volunteers = [sound('ada'), faulty({ reports: (loss) => factor * loss })];
    const { summary, weights } = await run(PUBLIC, volunteers);
    expect(summary.validationLoss.after).toBeCloseTo(evaluate(weights, volunteers[0]!.heldOut!).loss, 6);
  });

  it('cannot choose the result by training last and inventing its losses', async () => {
    const volunteers = [
      sound('ada', between(0, 50)),
      faulty({ upload: -1, reports: (_, last) => 0.9 * last }, between(50)),
    ];
    const { summary, weights, isEarlier } = await run(PUBLIC, volunteers);
    const { records } = await run(PUBLIC, volunteers, { untilS: 50 });
    const evening = Math.min(...recordsOf({ records }, 'evaluation').map(({ loss }) => loss));
    expect([isEarlier, summary.validationLoss.after]).toEqual([true, expect.closeTo(evening, 6)]);
    expect(evaluate(weights, volunteers[0]!.heldOut!).loss).toBeCloseTo(evening, 6);
  });

  it('gets a warning and both models if the host finds its last steps a little worse', async () => {
    const volunteers = [sound('ada', between(0, 40)), faulty({ upload: -0.5, evaluates: false }, between(40))];
    const keepsLast = { ...PUBLIC, keys: { ...PUBLIC.keys, checkpoints: { keepBest: false } } };
    const { warning, isEarlier, weights, earlierModel } = await run(keepsLast, volunteers);
    const [earlier, last] = [earlierModel!, weights].map((each) =>
      evaluate(each, volunteers[0]!.heldOut!).loss.toPrecision(3),
    );
    expect([isEarlier, warning]).toEqual([false, expect.stringContaining(`at the host (${earlier} → ${last})`)]);
  });

  it('leaves a loss that is reported as unconfirmed, if the host cannot measure', async () => {
    const { summary, state } = await run(PUBLIC, [sound('ada')], { isHostAble: false });
    expect(summary).toMatchObject({ validationLoss: { after: state.lastLoss }, isLossUnconfirmed: true });
    expect(summary.lossMeasuredBy).toEqual({ host: false, islands: ['ada'] });
  });

  it('cannot end the run with spikes that only it reports', async () => {
    // It is truthful about each restored model, so that every trial seems to fail.
    let isLying = false;
    const reports = (loss: number): number => (isLying ? 500 : loss);
    const blind = ['ada', 'ben'].map((name) => sound(name, { heldOut: undefined }));
    const outcome = await run(PUBLIC, [...blind, faulty({ reports })], {
      onSecond({ state }) {
        isLying = state.merges > (state.rollbacks?.at(-1)?.merges ?? 5) + 1;
      },
    });
    expect([outcome.state.phase, outcome.suspended]).toEqual(['finished', ['faulty']]);
  });
});

describe('a federation with a site whose labels are all wrong', () => {
  const sites = [sound('ada', dataOf(0, {}, 300)), sound('ben', dataOf(1, {}, 300))];
  const wrong = faulty({ mislabels: 'all' }, { ...dataOf(2, {}, 3_000), ...LATER });

  it.each([FEDERATION, FEDERATED_LOOPS])('cannot decide, and keeps both models', async (file) => {
    const { suspended, state, warning, earlierModel, weights } = await run(file, [...sites, wrong]);
    expect([state.phase, suspended]).toEqual(['finished', []]);
    expect(warning).toMatch(/but not at faulty .* may be unusual or wrong.* earlier-model\//);
    const [earlier, last] = [earlierModel!, weights].map((each) => evaluate(each, sites[0]!.heldOut!).loss);
    expect(earlier).toBeLessThan(last! / 1.5);
  });

  it('suspends that site if the host has a reference validation set, and reports the loss on it', async () => {
    const file = { ...FEDERATION, keys: { data: { validation: 'reference.csv' }, stop: { steps: 2 * STEPS } } };
    const outcome = await run(file, [...sites, wrong]);
    expect([outcome.suspended, outcome.summary.lossMeasuredBy]).toEqual([['faulty'], { host: true, islands: [] }]);
    expect(outcome.summary.validationLoss.after).toBe(evaluate(outcome.weights, sound('').heldOut!).loss);
    await expectAsGoodAs(outcome, file, sites);
  });
});

it('suspends a site that ruins the model from the first merge on, although it does not validate', async () => {
  const outcome = await run(FEDERATION, [sound('ada'), faulty({ upload: -3, evaluates: false })]);
  expect(outcome.suspended).toEqual(['faulty']);
  await expectAsGoodAs(outcome, FEDERATION, [sound('ada')]);
});

it('reports lesser harm from the first merge on, for which no better model exists', async () => {
  const { warning, earlierModel } = await run(FEDERATION, [sound('ada'), faulty({ upload: -1.2, evaluates: false })]);
  expect([warning, earlierModel]).toEqual([
    expect.stringMatching(/at ada .*No better model.*heliotrope invite/),
    undefined,
  ]);
});

it('pauses at its baseline if a secure sum hides the cause, and refunds no sum or step', async () => {
  const file = { ...FEDERATION, keys: { outer: { secureAggregation: {} } } };
  const sites = ['ada', 'ben', 'cyd'].map((name) => sound(name));
  const volunteers = [...sites, faulty({ upload: -8 }, { faultyS: [15, 100] })];
  const paused = await run(file, volunteers, { untilS: 100 });
  const merges = recordsOf(paused, 'merge');
  expect([paused.state.phase, paused.suspended, paused.state.rollbacks?.length]).toEqual(['paused', [], 1]);
  expect([paused.state.sums, runStepOf(paused.state)]).toEqual([merges.length, merges.at(-1)!.runStep]);
  const resumed = await run(file, volunteers, {
    onSecond: (each) => (each.second === 100 ? each.resume() : undefined),
  });
  expect([resumed.state.phase, resumed.testLoss < paused.testLoss]).toEqual(['finished', true]);
});

it('names the privacy noise as a possible cause of that pause', async () => {
  const outer = { secureAggregation: {}, differentialPrivacy: { epsilon: 8, delta: 1e-5, clip: 100 } };
  const sites = ['ada', 'ben', 'cyd'].map((name) => sound(name));
  const outcome = await run({ ...FEDERATION, keys: { outer } }, sites, {
    untilS: 60,
    onSecond(each) {
      each.outerRate = -9;
    },
  });
  expect(recordsOf(outcome, 'phase').at(-1)).toMatchObject({
    phase: 'paused',
    reason: expect.stringContaining('If the privacy noise is the cause'),
  });
});

it('ends with its baseline instead, if no privacy budget is left to resume with', async () => {
  const outer = { secureAggregation: {}, differentialPrivacy: { epsilon: 1_000, delta: 1e-5, clip: 100 } };
  const file = { ...FEDERATION, keys: { outer, evaluation: { everyMerges: 1_000 } } };
  const sites = ['ada', 'ben', 'cyd'].map((name) => sound(name));
  const { state, summary } = await run(file, sites, {
    onSecond(each) {
      each.outerRate = -9;
    },
  });
  expect([state.phase, state.rollbacks]).toEqual(['failed', undefined]);
  expect(summary.validationLoss.after).toBeCloseTo(state.firstLoss!);
});

describe('a run ends', () => {
  const broken = (name: string, change = {}) => sound(name, { fault: { isNotFinite: true }, ...change });

  it.each([1, 2, 5])('if the merges of all its %i islands diverge, and nobody stays suspended', async (length) => {
    const volunteers = Array.from({ length }, (_, i) => sound(`sound-${i}`));
    const { state } = await run(PRIVATE, volunteers, {
      onSecond(each) {
        if (each.second === 20) each.outerRate = -9;
      },
    });
    expect([state.phase, state.suspended?.size ?? 0]).toEqual(['failed', 0]);
  });

  it('if newcomers diverge in turn, unless they share an invitation', async () => {
    const phaseWith = async (invitationOf: (i: number) => string) => {
      const newcomers = Array.from({ length: 6 }, (_, i) =>
        sound(`new-${i}`, {
          fault: RUINOUS,
          invitation: { id: invitationOf(i), uses: 1_000 },
          ...between(30 + 50 * i, 80 + 50 * i),
        }),
      );
      return (await run(PRIVATE, [sound('ada', between(0, EVENING_S)), ...newcomers], { untilS: 330 })).state.phase;
    };
    expect([await phaseWith((i) => `lease ${i}`), await phaseWith(() => 'open')]).toEqual(['failed', 'paused']);
  });

  it('if two islands fail on the initial model, but not if one machine does under many names', async () => {
    const phaseWith = async (...volunteers: Volunteer[]) =>
      (await run(PUBLIC, volunteers, { untilS: 100 })).state.phase;
    expect([await phaseWith(broken('a'), broken('b')), await phaseWith(broken('a', { renames: true }))]).toEqual([
      'failed',
      'paused',
    ]);
  });
});

describe('a suspended island', () => {
  const volunteersOn = (invitation: Volunteer['invitation'] & {}) => [
    sound('ada', between(0, EVENING_S)),
    faulty(RUINOUS, { ...between(EVENING_S), invitation, faultyS: [0, MORNING_S] }),
  ];

  it('cannot return with its key or on its personal invitation', async () => {
    const { state } = await run(PUBLIC, volunteersOn({ id: 'friends', uses: 5 }), { untilS: MORNING_S });
    const codeFor = (key: string, id: string, uses: number) =>
      joinRejection(state, { island: 'other', key, invitation: { id, uses } })?.code;
    expect([
      codeFor('key of faulty', 'open', 1_000),
      codeFor('new', 'friends', 5),
      codeFor('new', 'open', 1_000),
    ]).toEqual(['HELIO-4005', 'HELIO-4005', undefined]);
  });

  it('trains again once the owner has readmitted it', async () => {
    const outcome = await run(PUBLIC, volunteersOn({ id: 'own', uses: 1 }), {
      async onSecond(each) {
        if (each.second !== MORNING_S) return;
        await each.take({ kind: 'readmitted', island: 'faulty' });
        each.restart('faulty');
      },
    });
    expect([outcome.suspended, outcome.state.phase, mergedIn(outcome, MORNING_S)]).toEqual([
      ['faulty'],
      'finished',
      ['faulty'],
    ]);
  });
});

describe('a machine that returns under new names', () => {
  it('cannot hold the run at its baseline', async () => {
    const others = [sound('ada'), sound('ben')];
    const outcome = await run(PUBLIC, [...others, faulty(RUINOUS, { ...LATER, renames: true, downS: 1 })]);
    expect(outcome.suspended.filter((name) => !name.startsWith('faulty'))).toEqual([]);
    await expectAsGoodAs(outcome, PUBLIC, others);
  });

  describe('and trains alone every night', () => {
    const isDay = (second: number) => second % 40 < 10;
    const fleet = [
      sound('ada', { stepsPerS: 5, heldOut: undefined, isThere: isDay }),
      faulty(RUINOUS, { renames: true, downS: 1, isThere: (second) => !isDay(second) }),
    ];
    const codeFor = ({ state }: Outcome, island: string, id: string) =>
      joinRejection(state, { island, key: `key of ${island}`, invitation: { id, uses: 1_000 } })?.code;

    it('cannot end a private run', async () => {
      const outcome = await run(OWN_LOOPS, fleet);
      expect(outcome.state.phase).toBe('finished');
      expect(outcome.suspended).not.toContain('ada');
      expect(outcome.testLoss).toBeLessThan(1.05 * (await run(OWN_LOOPS, fleet.slice(0, 1))).testLoss);
    });

    it('closes its invitation to new names, but no other, and never a public link', async () => {
      const options = { untilS: 160 };
      const [own, open] = [await run(OWN_LOOPS, fleet, options), await run(PUBLIC, fleet, options)];
      expect(open.suspended.length).toBeGreaterThanOrEqual(own.suspended.length);
      expect([codeFor(own, 'ben', 'open'), codeFor(own, 'ben', 'other'), codeFor(own, 'ada', 'open')]).toEqual([
        'HELIO-4005',
        undefined,
        undefined,
      ]);
      expect(codeFor(open, 'ben', 'open')).toBeUndefined();
    });
  });

  it('does not use up a shared link', async () => {
    const invitation = { id: 'link', uses: 11 };
    const machine = faulty({ isNotFinite: true }, { renames: true, downS: 1, invitation, ...between(2, 50) });
    const outcome = await run(PUBLIC, [
      sound('ada', { stepsPerS: 5 }),
      machine,
      sound('ben', { invitation, ...between(60) }),
    ]);
    expect([outcome.state.islands.all.size > 13, mergedIn(outcome)]).toEqual([true, ['ada', 'ben']]);
  });
});

it('counts undone training toward stop.minutes', async () => {
  const file = { ...PUBLIC, keys: { stop: { totalSteps: 100 * STEPS, minutes: 2 } } };
  const { state, second } = await run(file, [sound('ada', BY_DAY), faulty(RUINOUS, AT_NIGHT)]);
  expect([state.phase, state.rollbacks?.length, second < 130]).toEqual(['finished', 1, true]);
});

it("warns if its only evaluator's first result is not finite", async () => {
  const ruinous = faulty({ upload: 1e4 }, { heldOut: undefined, ...between(0, 20) });
  const { state, warning } = await run(OWN_LOOPS, [ruinous, sound('ada', between(25))]);
  expect([state.phase, warning]).toEqual(['finished', expect.stringMatching(/not finite.* at ada: test the model/)]);
});
