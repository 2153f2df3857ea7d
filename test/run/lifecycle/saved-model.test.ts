import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { RunState } from '../../../src/coordinator/core/state.ts';
import type { Pins } from '../../../src/coordinator/store/run-store.ts';
import { headlineOf } from '../../../src/report/model-quality.ts';
import type { Summary } from '../../../src/report/summary.ts';
import { BestModel } from '../../../src/run/checkpoints/best-model.ts';
import { type Checkpointed, saveParameters } from '../../../src/run/checkpoints/run-checkpoint.ts';
import {
  confirmingModel,
  type MeasureSavedModel,
  measureCandidate,
  withConfirmedLoss,
} from '../../../src/run/lifecycle/confirmed-loss.ts';
import { writeEarlierModel } from '../../../src/run/lifecycle/earlier-model.ts';
import { openRun, releaseRun } from '../../../src/run/lifecycle/open-run.ts';
import { initialParameters } from '../../../src/run/prepare/parameters.ts';
import { randomRun, unequalSites } from '../../coordinator/open-schedules.ts';
import { INNER_STEPS, OpenWorld, openSettings } from '../../coordinator/open-world.ts';
import { scratch } from '../../e2e/command.ts';
import { lightRun } from '../../e2e/light-run.ts';
import { preparedIn } from '../checkpoints/stored-checkpoint.ts';

const alone = new OpenWorld(openSettings(true, 200), [
  { name: 'ada', stepsPerS: 10, isThere: () => true },
  { name: 'ben', stepsPerS: 10, isThere: (second) => second < 8 },
]).run();
const summaryOf = (validationLoss: Summary['validationLoss']) =>
  ({
    validationLoss,
    perplexity: { before: 148, after: 2.7 },
    accuracy: null,
    islandDetails: [],
  }) as unknown as Summary;
const claimed = summaryOf({ before: 5, after: 1 });
const last = { parameters: new Map() };
const cannot: MeasureSavedModel = () => Promise.reject(new Error('this host lacks the memory'));

it("reports no final loss rather than a lone island's, and names the last confirmed one", async () => {
  const summary = await withConfirmedLoss(claimed, alone, last, cannot);
  expect(summary).toMatchObject({ validationLoss: { after: null }, perplexity: { after: null } });
  const both = alone.records.findLast((each) => each.kind === 'evaluation' && each.second < 8)!;
  if (both.kind !== 'evaluation') throw new Error('no validation');
  expect(summary.lossNotice).toContain(
    `lacks the memory. The last confirmed loss is ${both.loss.toFixed(4)}, at step ${both.runStep}.`,
  );
  expect(headlineOf(summary).of).toMatch(/; unconfirmed$/);
});

it("reports the host's loss in place of a lone island's, unless they agree", async () => {
  const summary = await withConfirmedLoss(claimed, alone, last, async () => ({ loss: 2 }));
  expect(summary.validationLoss).toEqual({ before: 5, after: 2, onIslands: { before: 5, after: 1 } });
  expect([summary.perplexity?.after, summary.isLossUnconfirmed]).toEqual([Math.exp(2), undefined]);
  expect(await withConfirmedLoss(claimed, alone, last, async () => ({ loss: 1.0001 }))).toBe(claimed);
});

it("marks a public run's initial loss as unconfirmed, unless another island or the host has checked its island", async () => {
  const only = new OpenWorld(openSettings(true, 200), [{ name: 'ada', stepsPerS: 10, isThere: () => true }]).run();
  const isMarked = async (world: OpenWorld, measure: MeasureSavedModel): Promise<boolean> =>
    /initial loss is unconfirmed/.test((await withConfirmedLoss(claimed, world, last, measure)).lossNotice ?? '');
  expect([await isMarked(only, cannot), await isMarked(only, async () => ({ loss: 2 }))]).toEqual([true, true]);
  expect([await isMarked(only, async () => ({ loss: 1.01 })), await isMarked(alone, cannot)]).toEqual([false, false]);
});

it('keeps a loss that the host has measured, or that of an earlier model with two witnesses', async () => {
  const measured = summaryOf({ before: 5, after: 1.1, onIslands: { before: 5, after: 1 } });
  expect(await withConfirmedLoss(measured, alone, last, cannot)).toBe(measured);
  const earlier = { ...last, validated: { runStep: 80, loss: 1, accuracy: null } };
  expect(await withConfirmedLoss(claimed, alone, earlier, cannot)).toBe(claimed);
});

it("delivers a lone island's best model only if the host confirms its loss", async () => {
  const { best, confirmed } = alone.state.divergence!;
  const said: string[] = [];
  const confirm = (validated: typeof best, measure: MeasureSavedModel) =>
    confirmingModel(alone, measure, (sentence) => said.push(sentence))({ ...last, validated: validated! });
  expect(await confirm(confirmed, cannot)).toBeDefined();
  expect(await confirm(best, async () => ({ loss: best!.loss }))).toMatchObject({ measured: { loss: best!.loss } });
  expect([await confirm(best, async () => ({ loss: 2 })), await confirm(best, cannot)]).toEqual([undefined, undefined]);
  expect(said).toEqual([expect.stringMatching(/and the host 2\.0000$/), expect.stringMatching(/lacks the memory$/)]);
  const lowest = { ...claimed, lowestLoss: { loss: best!.loss, step: best!.runStep } };
  expect((await withConfirmedLoss(lowest, alone, last, cannot)).lowestLoss).toBeNull();
});

describe.each([
  ['a divergence', { diverged: { runStep: 200, loss: 9 } }],
  ['damage that the same island has measured', { damagedMerges: alone.state.merges }],
])('after %s', (_, ending) => {
  const state: RunState = { ...alone.state, lastLoss: 9, divergence: { ...alone.state.divergence, ...ending } };
  const { best, confirmed } = state.divergence!;
  const resultWith = async (measure: MeasureSavedModel, expectsOthers = true) => {
    const { prepared, blobs } = await preparedIn();
    const { fragments } = prepared;
    const weights: Checkpointed = {
      fragments,
      steps: async () => fragments.map(() => 0),
      elements: async (_, fragment) => fragments[fragment]!.tensors.reduce((sum, each) => sum + each.elements, 0),
      read: async (_part, _fragment, begin, end) => new Float32Array(end - begin),
    };
    const saved = await saveParameters(blobs, weights);
    const pinned = async <Name extends keyof Pins>(name: Name) =>
      ({ model: name === 'best' ? best : confirmed, blobs: saved }) as Pins[Name];
    const run = { state, settings: { ...alone.settings, open: { ...alone.settings.open!, expectsOthers } } };
    const confirm = confirmingModel(run, measure, () => {});
    return (await new BestModel({ pinned, pin: async () => [] }, blobs, weights).result(prepared, state, confirm))!;
  };

  it("a public run has the host measure a lone island's model", async () => {
    expect((await resultWith(async () => ({ loss: best!.loss }))).validated).toBe(best);
    expect((await resultWith(async () => ({ loss: 2 }))).validated).toBe(confirmed);
    // The last model of a damaged run has no second witness either.
    expect((await resultWith(cannot)).validated).toBe('diverged' in ending ? confirmed : best);
  });

  it('a private run whose host cannot measure delivers it without a loss', async () => {
    const kept = await resultWith(cannot, false);
    const summary = await withConfirmedLoss(summaryOf({ before: 5, after: best!.loss }), alone, kept, cannot);
    expect([kept.validated, summary.validationLoss.after, summary.isLossUnconfirmed]).toEqual([best, null, true]);
  });
});

describe('a federation that an unusual site joins late', () => {
  function withLateSite(spread: number): OpenWorld {
    const settings = openSettings(true, 800, { evaluation: { everyMerges: 1, parts: 1, own: true } });
    return new OpenWorld(settings, [
      ...['ada', 'ben'].map((name) => ({ name, stepsPerS: 10, isThere: () => true })),
      { name: 'odd', stepsPerS: 10, isThere: (second) => second >= 30, site: { spread, floor: 1, gradient: 1 } },
    ]).run();
  }

  /** Every weight of a saved model is its merge count. */
  async function conclude(world: OpenWorld, earlierWeights?: string) {
    const run = await preparedIn();
    const weights = path.join(run.folder, 'earlier-model', 'model.safetensors');
    if (earlierWeights !== undefined) {
      mkdirSync(path.dirname(weights));
      writeFileSync(weights, earlierWeights);
    }
    const { fragments } = run.prepared;
    const pins: Partial<Pins> = {};
    const store = {
      pinned: async <Name extends keyof Pins>(name: Name) => pins[name],
      pin: async <Name extends keyof Pins>(name: Name, pin: Pins[Name] | undefined) => {
        Object.assign(pins, { [name]: pin });
        return [];
      },
    };
    let merges = 0;
    const bestModel = new BestModel(store, run.blobs, {
      fragments,
      steps: async () => fragments.map(() => 0),
      elements: async (part, fragment) =>
        part === 'parameters' ? fragments[fragment]!.tensors.reduce((sum, each) => sum + each.elements, 0) : 0,
      read: async (_part, _fragment, begin, end) => new Float32Array(end - begin).fill(merges),
    });
    for (const effect of world.candidates) {
      if (effect.kind === 'rank-candidate') await bestModel.rankCandidate(effect.model);
      else {
        merges = effect.merges;
        await bestModel.saveCandidate(merges, effect.progress);
      }
    }
    const kept = await bestModel.result(run.prepared, world.state);
    const warning = await writeEarlierModel(run, { store, blobs: run.blobs }, world.state, kept, () => {});
    return { world, kept, warning, weights };
  }

  it('names that site and saves an earlier model, if the others are far worse off', async () => {
    const { world, kept, warning, weights } = await conclude(withLateSite(2));
    expect([world.suspended, kept, world.trueLoss > 2]).toEqual([[], undefined, true]);
    const bytes = readFileSync(weights);
    const runStep = INNER_STEPS * bytes.readFloatLE(bytes.length - 4);
    expect(warning).toContain(
      `at ada, ben. The data at odd may be wrong or unusual. The model of step ${runStep} was better at ada, ben, and is`,
    );
    const validations = world.records.filter((record) => record.kind === 'evaluation');
    const { sites } = validations.find((each) => each.runStep === runStep)!;
    // The quadratic's lowest loss is 1.
    expect(sites!.find(({ island }) => island === 'ada')!.loss).toBeLessThan(1.01);
  });

  it('calls the earlier model better only at the sites that have measured it', async () => {
    const world = randomRun(10, undefined, { ...unequalSites(10), spread: 1 });
    const { warning } = await conclude(world);
    expect(warning).toMatch(
      /lowest value at honest-0, honest-1\. The model of step \d+ was better at honest-0, and is/,
    );
  });

  it('does neither if its data differ only a little', async () => {
    const { warning, weights } = await conclude(withLateSite(0.3));
    expect([warning, existsSync(weights)]).toEqual([undefined, false]);
  });

  it('keeps the earlier model of a previous session, which an imported run could not write again', async () => {
    const { weights } = await conclude(withLateSite(0.3), 'imported');
    expect(readFileSync(weights, 'utf8')).toBe('imported');
  });
});

it('measures a candidate on the host: weights of zero predict every token equally', async () => {
  const runs = scratch();
  onTestFinished(() => rmSync(runs, { recursive: true, force: true }));
  const run = await openRun({ kind: 'file', file: lightRun(runs, 'zero'), runs });
  onTestFinished(() => releaseRun(run));
  if (run.prepared === undefined) throw new Error('the run has no model');
  const zeros = [...initialParameters(run.prepared)].map(
    ([name, { length }]) => [name, new Float32Array(length)] as const,
  );
  const { loss } = await measureCandidate(run, { parameters: new Map(zeros) }, () => {});
  // The vocabulary has 300 tokens.
  expect(loss).toBeCloseTo(Math.log(300), 4);
}, 60_000);
