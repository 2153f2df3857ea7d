import { expect, it } from 'vitest';
import { headlineOf } from '../../../src/report/model-quality.ts';
import type { Summary } from '../../../src/report/summary.ts';
import {
  confirmingModel,
  type MeasureSavedModel,
  withConfirmedLoss,
} from '../../../src/run/lifecycle/confirmed-loss.ts';
import { OpenWorld, openSettings } from '../../coordinator/open-world.ts';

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
