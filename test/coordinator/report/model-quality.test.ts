import { expect, it } from 'vitest';
import { headlineOf, overfittingNotice } from '../../../src/coordinator/report/model-quality.ts';

it('warns about overfitting only if the validation loss has risen', () => {
  const at = (after: number | null, lowest: number) =>
    overfittingNotice({ validationLoss: { before: 6, after }, lowestLoss: { loss: lowest, step: 120 } });
  expect(at(3.5, 3.1)).toMatch(/lowest at step 120, 3\.1000, and has risen since/);
  for (const after of [3.1, 3.11, null]) expect(at(after, 3.1)).toBeNull();
  // Summaries of earlier versions, and runs without validation.
  const validationLoss = { before: 6, after: 3 };
  expect(overfittingNotice({ validationLoss })).toBeNull();
  expect(overfittingNotice({ validationLoss, lowestLoss: null })).toBeNull();
});

it('suggests less privacy noise only to a run that adds it', () => {
  const risen = { validationLoss: { before: 1, after: 7 }, lowestLoss: { loss: 1, step: 0 } };
  const spent = { epsilon: 8, delta: 1e-5, sums: 4 };
  expect(overfittingNotice(risen)).not.toContain('noise');
  for (const privacy of [{ privacy: spent }, { examplePrivacy: spent }])
    expect(overfittingNotice({ ...risen, ...privacy })).toContain('has risen since: less privacy noise, early');
});

it('names no unit if no site sent a score', () => {
  const unscored = { validationLoss: { before: null, after: null }, trainingLoss: null, perplexity: null };
  expect(headlineOf({ ...unscored, accuracy: null, privateData: true }).of).toBe(
    'unknown, because no site sent a score',
  );
});
