import { expect, it } from 'vitest';
import { pairedWith } from '../../../src/coordinator/core/faults/scores.ts';
import type { PartLosses } from '../../../src/coordinator/core/faults/state.ts';
import type { EvaluationPart } from '../../../src/coordinator/core/validation/evaluation-state.ts';
import { combineSources, recheckSources } from '../../../src/coordinator/core/validation/source-losses.ts';
import { settingsFor } from '../world.ts';

const mixture = {
  sources: [
    { name: 'web', key: '', validationWeight: 0.75 },
    { name: 'code', key: '', validationWeight: 0.25 },
  ],
  schedule: [],
  prefetchedRows: 0,
};
/** Island i has evaluated part i. The parts of `code` have a tenth of the tokens. */
const partsOf = (...losses: readonly number[]): readonly EvaluationPart[] =>
  losses.map((loss, i) => {
    const tokens = i % 2 === 0 ? 100 : 10;
    return {
      wanted: 1,
      asked: [],
      passed: [],
      answers: [{ island: `${i}`, lossSum: loss * tokens, tokens, correct: null }],
    };
  });

it('weights the sources as planned, whatever their validation tokens, and takes no easy source for an outlier', () => {
  const parts = partsOf(4, 1, 4, 1, 4, 1);
  expect(recheckSources(mixture, parts, 6, [])).toEqual(parts);
  expect(combineSources(mixture, parts)).toEqual({
    ...{ loss: 3.25, robustLoss: 3.25, tokens: 330, accuracy: null },
    sourceLosses: { web: 4, code: 1 },
  });
});

it('rechecks and clamps a part that differs from the others of its source', () => {
  const parts = partsOf(4, 1, 4, 4, 4, 1);
  expect(recheckSources(mixture, parts, 6, []).map(({ wanted }) => wanted)).toEqual([1, 1, 1, 2, 1, 1]);
  expect(combineSources(mixture, parts)!.sourceLosses).toEqual({ web: 4, code: 4 / 3 });
});

it("compares an evaluator's results on the parts that both cover, with the weights of their sources", () => {
  const settings = { ...settingsFor({}, {}), mixture };
  const at = (merges: number, parts: PartLosses) => ({ merges, runStep: merges, accuracy: null, parts });
  const { score } = pairedWith(settings, 'ada', undefined, at(1, { 0: [400, 100], 1: [10, 10] }))!;
  expect(score.last.loss).toBe(0.75 * 4 + 0.25 * 1);
  // Only part 1 is common, and its loss has risen by 2.
  const later = pairedWith(settings, 'ada', score, at(2, { 1: [30, 10], 2: [900, 100] }))!;
  expect([later.isPaired, later.score.last.loss]).toEqual([true, 3.25 + 2]);
  expect(pairedWith(settings, 'ada', score, at(2, { 1: [30, 20] }))!.isPaired).toBe(false);
});
