import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { openLearning } from '../../../src/api/launch/simulated/open-learning.ts';
import { trainWorld } from '../../../src/api/simulate/simulation.ts';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { scratch } from '../../e2e/command.ts';

const folder = scratch();
afterAll(() => rmSync(folder, { recursive: true }));

/** Three wards of 2,000, 100 and 100 rows, with 10 %, 90 % and 90 % ill. The feature says nothing. */
const WARDS = [
  ['large', 2_000, 1],
  ['east', 100, 9],
  ['west', 100, 9],
] as const;
const lines = WARDS.flatMap(([ward, rows, illOfTen]) =>
  Array.from({ length: rows }, (_, i) => `${ward},${Math.floor(i / 10) % 5},${i % 10 < illOfTen ? 'ill' : 'well'}\n`),
);
writeFileSync(path.join(folder, 'wards.csv'), `ward,bed,outcome\n${lines.join('')}`);
const POOLED = 380 / 2_200;

it.each([
  ['by their examples', {}, POOLED],
  ['equally, if the run says so', { weightByExamples: false }, (0.1 + 0.9 + 0.9) / 3],
  ['by their tokens', { weighting: 'tokens' }, (0.1 + 0.9 + 0.9) / 3],
  ['within the ratio of a secure sum', { secureAggregation: { maxWeightRatio: 2 } }, (2 * 0.1 + 0.9 + 0.9) / 4],
])('weights simulated sites %s', async (_, outer, risk) => {
  const file = {
    data: { table: 'wards.csv', target: 'outcome', columns: ['bed'], private: true },
    model: { architecture: 'mlp', hidden: [4] },
    inner: { optimizer: 'sgd', learningRate: 0.5, sgdMomentum: 0, weightDecay: 0, clipNorm: 1e3 },
    outer: { strategy: 'fedavg', innerSteps: 1, ...outer },
    islands: 3,
    batchSize: 128,
    stop: { steps: 80 },
    evaluation: { everyMerges: 80 },
  };
  const job = resolveRunFile(JSON.stringify(file), 'run.yaml', folder);
  const names = WARDS.map(([name]) => name);
  const { learning, run, prepared, close } = await openLearning(
    job,
    folder,
    names,
    { kind: 'by', column: 'ward' },
    6e5,
  );
  const link = { upBitsPerS: 1e9, downBitsPerS: 1e9 };
  const islands = names.map((name) => ({ name, stepMs: 10, roundTripMs: 1, ...link }));
  const { curve } = await trainWorld({ run, host: link, islands }, learning, {});
  await close();
  // The cross-entropy of a model that predicts the weighted mean risk for every row.
  const expected = -POOLED * Math.log(risk) - (1 - POOLED) * Math.log(1 - risk);
  expect(curve!.at(-1)!.loss).toBeCloseTo(expected, 1);
  expect(prepared.preparation).not.toHaveProperty('piecewise');
});
