import { expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../../src/config/run-file.ts';
import { headlineOf } from '../../../src/report/model-quality.ts';
import type { Summary } from '../../../src/report/summary.ts';
import { checkpointCard } from '../../../src/run/checkpoints/checkpoint-card.ts';
import { withConfirmation } from '../../../src/run/lifecycle/saved-model.ts';
import { OpenWorld, openSettings } from '../../coordinator/open-world.ts';

const alone = new OpenWorld(openSettings(true, 100), [{ name: 'ada', stepsPerS: 10, isThere: () => true }]).run();
const summaryOf = (validationLoss: Summary['validationLoss']) =>
  ({ validationLoss, perplexity: null, accuracy: null }) as Summary;

it("marks a lone island's loss as unconfirmed in the summary, its headline and the public model card", () => {
  const summary = withConfirmation(summaryOf({ before: 5, after: 1 }), alone, {});
  expect(summary).toMatchObject({ isLossUnconfirmed: true, lossNotice: expect.stringContaining('unconfirmed') });
  expect(headlineOf(summary).of).toMatch(/; unconfirmed$/);
  const job = resolveJob(parseRunFile('model: { architecture: external }', 'run.yaml'), 'run');
  const facts = { ...summary, parameters: 48, runStep: 100, validationLoss: 1, ending: 'finished' };
  expect(checkpointCard(import.meta.dirname, job, facts)).toContain('Validation loss: 1.0000 (unconfirmed');
});

it('does not mark a loss that the host has measured, or that of an earlier model with two witnesses', () => {
  const measured = summaryOf({ before: 5, after: 1.1, onIslands: { before: 5, after: 1 } });
  expect(withConfirmation(measured, alone, {})).toBe(measured);
  const kept = summaryOf({ before: 5, after: 1 });
  expect(withConfirmation(kept, alone, { validated: { runStep: 80, loss: 1, accuracy: null } })).toBe(kept);
});
