/** Runs without a faulty island. The reference is the same run without fault handling. */
import { describe, expect, it } from 'vitest';
import { runStepOf } from '../../../src/coordinator/core/state.ts';
import { chooseResult } from '../../../src/coordinator/run/faults/choose-result.ts';
import { seeds } from '../../soak.ts';
import type { Volunteer } from './fleets.ts';
import { evaluate } from './network.ts';
import { soundRun } from './outcomes.ts';
import { INNER_STEPS, STEPS, setupOf } from './run-files.ts';
import {
  between,
  dataOf,
  FEDERATED_LOOPS,
  FEDERATION,
  OWN_LOOPS,
  PRIVATE,
  PUBLIC,
  recordsOf,
  run,
  sound,
} from './scenarios.ts';
import { openHost } from './simulated-host.ts';
import type { SimulatedRun } from './simulated-run.ts';

async function expectUnharmed(file: Parameters<typeof run>[0], volunteers: readonly Volunteer[]) {
  const [outcome, reference] = [await run(file, volunteers), await run(file, volunteers, { isUnguarded: true })];
  expect([outcome.state.phase, outcome.suspended, outcome.state.rollbacks]).toEqual(['finished', [], undefined]);
  expect([outcome.weights, outcome.second]).toEqual([reference.weights, reference.second]);
  return outcome;
}

it.each(seeds(200))('harms no run of a random sound fleet (seed %i)', async (seed) => {
  expect((await soundRun(seed)).harms).toEqual([]);
});

describe.each([
  ['a built-in model', FEDERATION],
  ['own loops', FEDERATED_LOOPS],
])('a federation of %s', (_, file) => {
  const early = ['ada', 'ben'].map((name, i) => sound(name, dataOf(i, { classes: [0, 1] }, 300)));
  const late = sound('late', { ...dataOf(2, { classes: [2, 3] }, 3_000), ...between(20) });

  it("keeps what a large, late site has taught it, and reports each site's figures and an earlier model", async () => {
    const { warning, earlierModel, weights, state } = await expectUnharmed(file, [...early, late]);
    const losses = [...early, late].map(({ heldOut }) => evaluate(weights, heldOut!).loss);
    expect(state.lastLoss).toBeCloseTo(losses.reduce((sum, loss) => sum + loss) / 3, 6);
    expect(warning).toMatch(/above its lowest value at (ada|ben) .* but not at late \(.*earlier-model\//);
    expect(warning).toContain(`→ ${losses[0]!.toPrecision(3)})`);
    expect(evaluate(earlierModel!, early[0]!.heldOut!).loss).toBeLessThan(losses[0]! / 2);
  });

  it('keeps the training of such a site if it does not validate, or outlasts the others', async () => {
    await expectUnharmed(file, [...early, { ...late, heldOut: undefined }]);
    await expectUnharmed(file, [...early.map((site) => ({ ...site, ...between(0, 25) })), late]);
  });

  it("does not take a harder late site's loss for a worse model, with checkpoints.keepBest", async () => {
    const sites = [
      sound('easy', dataOf(0, { noise: 0.2 })),
      sound('hard', { ...dataOf(1, { noise: 4 }), ...between(8) }),
    ];
    const { state, records } = await run({ ...file, keys: { checkpoints: { keepBest: true } } }, sites);
    const before = recordsOf({ records }, 'evaluation').filter(({ second }) => second < 8);
    expect(state.divergence!.best!.runStep).toBeGreaterThan(2 * before.at(-1)!.runStep);
  });

  it('keeps its best model when a site returns that has only measured much earlier ones', async () => {
    let runStep = 0;
    const fault = { reports: () => (runStep <= 200 ? 2.5 - runStep / 100 : 0.45 + runStep / 4_000) };
    const returning = sound('cy', { fault, isThere: (second) => second < 3 || second >= 45 });
    const { state, isEarlier } = await run(
      { ...file, keys: { checkpoints: { keepBest: true } } },
      [sound('ada', { fault }), sound('ben', { fault }), returning],
      {
        onSecond(each) {
          runStep = runStepOf(each.state);
        },
      },
    );
    expect([state.divergence!.best!.loss, isEarlier]).toEqual([expect.closeTo(0.5, 2), true]);
  });
});

it("keeps the best learner, although the others' steps are far smaller", async () => {
  const slow = ['ada', 'ben'].map((name) => sound(name, { optimizer: 'sgd', rate: 0.02 }));
  expect((await expectUnharmed(OWN_LOOPS, [...slow, sound('best', { rate: 3 })])).warning).toMatch(
    /^Updates far larger .* clipped or skipped from best [^.]*\.$/,
  );
});

it('finishes at once if its last island cannot validate', async () => {
  const volunteers = [sound('ada', between(0, 20)), sound('ben', { heldOut: undefined, ...between(20) })];
  await expectUnharmed(OWN_LOOPS, volunteers);
  const { summary, weights } = await expectUnharmed(PUBLIC, volunteers);
  expect(summary.lossMeasuredBy).toEqual({ host: true, islands: [] });
  expect(summary.validationLoss.after).toBe(evaluate(weights, volunteers[0]!.heldOut!).loss);
});

it.each([1e-3, 1e3])(
  'reports the loss of its only evaluator, whose training loss is scaled by %f',
  async (lossScale) => {
    const volunteers = [sound('ada', { lossScale }), sound('ben', { heldOut: undefined })];
    const { summary, weights, records } = await expectUnharmed(OWN_LOOPS, volunteers);
    expect(summary.validationLoss.after).toBeCloseTo(evaluate(weights, volunteers[0]!.heldOut!).loss, 9);
    expect([summary.lossMeasuredBy, summary.isLossUnconfirmed]).toEqual([{ host: false, islands: ['ada'] }, undefined]);
    expect(recordsOf({ records }, 'evaluation-given-up')).toEqual([]);
  },
);

describe('a run that overfits', () => {
  const few = { data: dataOf(5, { noise: 3 }, 40).data, rate: 6 };

  it.each([1, 1e3, null])('delivers its last model with a warning (training loss scale: %s)', async (lossScale) => {
    const { warning, state } = await expectUnharmed(OWN_LOOPS, [
      sound('ada', { ...few, lossScale }),
      sound('ben', { ...few, lossScale }),
    ]);
    expect([state.lastLoss! > state.firstLoss!, warning]).toEqual([true, expect.stringContaining('may overfit')]);
  });

  it.each([OWN_LOOPS, PRIVATE])('saves its best model with checkpoints.keepBest and one evaluator', async (file) => {
    const volunteers = [sound('ada', few), sound('ben', { ...few, heldOut: undefined })];
    const outcome = await run({ ...file, keys: { checkpoints: { keepBest: true } } }, volunteers);
    const lowest = Math.min(
      ...recordsOf(outcome, 'evaluation').flatMap(({ loss, runStep }) => (runStep > 0 ? loss : [])),
    );
    expect(lowest).toBeLessThan(outcome.state.lastLoss! / 1.25);
    expect(evaluate(outcome.weights, volunteers[0]!.heldOut!).loss).toBeCloseTo(lowest, 6);
  });
});

describe.each([PRIVATE, PUBLIC])('a $kind run with checkpoints.keepBest, on differently quantized bases', (file) => {
  /** Each island reports the loss of `curve` times its own factor, and the host cannot run the model. */
  async function keptStep(curve: (runStep: number) => number, shifts: readonly (readonly [string, number])[]) {
    let simulated: SimulatedRun | undefined;
    const runStep = (): number => (simulated === undefined ? 0 : runStepOf(simulated.state));
    const volunteers = [...new Map(shifts)].map(([name, factor]) =>
      sound(name, {
        fault: { reports: () => factor * curve(runStep()) },
        isThere: () =>
          shifts[Math.min(shifts.length - 1, Math.floor((shifts.length * runStep()) / STEPS))]![0] === name,
      }),
    );
    const { state, isEarlier } = await run({ ...file, keys: { checkpoints: { keepBest: true } } }, volunteers, {
      isHostAble: false,
      onSecond(each) {
        simulated = each;
      },
    });
    return [state.divergence!.best!.runStep, isEarlier];
  }
  const [BF16, NF4] = [['bf16', 1] as const, ['nf4', 1.06] as const];

  it.each([[[BF16, NF4]], [[NF4, BF16, NF4]]])('delivers the last model if the loss falls (%j)', async (shifts) => {
    expect(await keptStep((runStep) => 1 - runStep / 20_000, shifts)).toEqual([STEPS, false]);
  });

  it.each([[[NF4, BF16]], [[BF16, NF4]], [[NF4, BF16, NF4]]])('finds the minimum of the loss (%j)', async (shifts) => {
    // A public run needs two evaluators to replace its last model.
    for (const lowest of [100, 500])
      expect(await keptStep((runStep) => 1 + Math.abs(runStep - lowest) / 20_000, shifts)).toEqual([
        lowest,
        file === PRIVATE,
      ]);
  });
});

it('measures the evaluators’ best model on the host, although their base gave it a higher loss', async () => {
  const model = { merges: 1, runStep: 20, loss: 1.06, accuracy: null };
  const best = { parameters: new Map(), validated: model };
  const kept = await chooseResult(
    { settings: { evaluation: { hasReference: true } }, state: { merges: 2, partTokens: [] } },
    { job: { checkpoints: { keepBest: true }, data: {} } },
    { result: async () => best, saved: async () => [{ model }], weightsOf: async () => best },
    async () => new Map(),
    async ({ validated }) => ({ loss: validated === undefined ? 1.04 : 1 }),
  );
  expect(kept).toMatchObject({ validated: model, measured: { loss: 1 } });
});

it('does not take a failure of the host for a loss that is not finite', async () => {
  const volunteers = [sound('ada', between(0, 20)), sound('ben', { heldOut: undefined, ...between(20) })];
  const { isEarlier, warning } = await run(PRIVATE, volunteers, { hostFailures: 1 });
  expect([isEarlier, warning]).toEqual([false, undefined]);
});

it('frees the earlier model of version 0.6.0 with the next baseline', async () => {
  const host = await openHost(await setupOf({ ...PRIVATE, islands: 1 }), () => {});
  const model = { merges: 1, runStep: 20, loss: 1, accuracy: null };
  await host.store.pin('earlier', { model, blobs: { weights: 'a'.repeat(64) } });
  await host.bestModel.saveCandidate(2);
  await host.bestModel.rankCandidate({ ...model, merges: 2 }, null);
  expect(await host.store.blobs()).not.toContain('a'.repeat(64));
  await host.close();
});

it('says when an island that has left measured its rise', async () => {
  const bump = sound('cy', { ...between(0, 20), fault: { reports: (_, last) => 1.03 * last }, faultyS: [17, 20] });
  const keepsLast = { ...PRIVATE, keys: { ...PRIVATE.keys, checkpoints: { keepBest: false } } };
  const outcome = await run(keepsLast, [sound('ada'), sound('ben'), bump]);
  const { runStep } = recordsOf(outcome, 'evaluation').findLast(({ second }) => second < 20)!;
  expect(outcome.warning).toMatch(new RegExp(`at cy \\(\\S+ → \\S+, last measured at step ${runStep}\\)`));
});

describe('own loops with checkpoints.keepBest', () => {
  const file = { ...OWN_LOOPS, keys: { checkpoints: { keepBest: true } } };

  it('keep their best model when another island takes over the validation', async () => {
    const few = { data: dataOf(5, { noise: 3 }, 40).data, rate: 6 };
    const outcome = await run(file, [
      sound('ada', { ...few, ...between(0, 30) }),
      sound('ben', { ...few, ...between(30) }),
    ]);
    const lowest = Math.min(...recordsOf(outcome, 'evaluation').map(({ loss }) => loss));
    expect(outcome.summary.validationLoss.after).toBe(lowest);
  });

  it('deliver the last model if it is the best when they are stopped', async () => {
    const rarely = { ...file, keys: { ...file.keys, evaluation: { everyMerges: 4 } } };
    const { state, isEarlier } = await run(rarely, [sound('ada'), sound('ben')], {
      onSecond: (each) => (each.state.merges === 6 ? each.take({ kind: 'stop-requested' }) : undefined),
    });
    expect([state.phase, state.divergence!.best!.merges, isEarlier]).toEqual(['interrupted', 4, false]);
  });
});

it('takes a lone loop that resumes with another scale of its validation loss for no spike', async () => {
  const changed = sound('ada', { fault: { reports: (loss) => 4 * loss }, faultyS: [21, Infinity] });
  const { state } = await run(OWN_LOOPS, [changed], {
    onSecond: (each) => (each.second === 22 ? each.resume() : undefined),
  });
  expect([state.phase, (state.rollbacks?.length ?? 0) <= 1]).toEqual(['finished', true]);
});

it('does not stop early because a harder site has joined', async () => {
  const sites = [
    sound('easy', dataOf(0, { noise: 0.2 })),
    sound('hard', { ...dataOf(1, { noise: 4 }), ...between(8) }),
  ];
  const { second } = await run({ ...FEDERATED_LOOPS, keys: { stop: { patience: 3 } } }, sites);
  expect(second).toBeGreaterThan(25);
});

it.each([FEDERATION, FEDERATED_LOOPS])('does not stop early because an easier site has left', async (file) => {
  let loss = 3;
  const sites = [
    sound('easy', { fault: { reports: () => 0.1 }, ...between(0, 8) }),
    sound('hard', { fault: { reports: () => (loss *= 0.99) }, heldOut: dataOf(1, {}).heldOut }),
  ];
  const { state } = await run({ ...file, keys: { stop: { patience: 3 } } }, sites);
  expect(runStepOf(state)).toBe(STEPS);
});

it('warns if the host finds no finite loss in the last model, which checkpoints.keepBest: false delivers', async () => {
  const volunteers = [sound('ada', between(0, 20)), sound('ben', { heldOut: undefined, ...between(20) })];
  const { isEarlier, warning } = await run({ ...PRIVATE, keys: { checkpoints: { keepBest: false } } }, volunteers, {
    onSecond(each) {
      if (runStepOf(each.state) >= STEPS - INNER_STEPS) each.outerRate = 1e30;
    },
  });
  expect([isEarlier, warning]).toEqual([
    false,
    expect.stringMatching(/the host \(\S+ → no finite loss\).*earlier-model/),
  ]);
});

it("says so if a reference set that lacks a late site's data keeps that site out of the result", async () => {
  const file = { ...FEDERATION, keys: { data: { validation: 'reference.csv' } } };
  const late = sound('late', { ...dataOf(2, { classes: [3] }, 3_000), ...between(45) });
  const { isEarlier, warning } = await run(file, [sound('ada', dataOf(0, {})), sound('ben', dataOf(1, {})), late]);
  expect([isEarlier, warning]).toEqual([
    true,
    expect.stringMatching(/lacks most updates from late: .*data\.validation/),
  ]);
});
