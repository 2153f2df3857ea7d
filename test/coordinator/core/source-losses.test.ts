import { expect, it } from 'vitest';
import type { EvaluationPart } from '../../../src/coordinator/core/validation/evaluation-state.ts';
import {
  combineSources,
  evaluatorLosses,
  recheckSources,
} from '../../../src/coordinator/core/validation/source-losses.ts';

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

it('gives evaluators of different sources comparable votes', () => {
  expect(evaluatorLosses(mixture, partsOf(4, 1, 4, 1), () => true)).toEqual([3.25, 3.25, 3.25, 3.25]);
});
