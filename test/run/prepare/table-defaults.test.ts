import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';
import { resolveRunFile, writeRunFile } from '../../../src/config/run-file.ts';
import { encodePiecewise, fitPiecewise } from '../../../src/data/tables/piecewise.ts';
import { openOwnExamples } from '../../../src/data-loading/run-data.ts';
import { prepareRun } from '../../../src/run/prepare/prepare-run.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-table-defaults-'));
const table = path.join(folder, 't.csv');
const rows = Array.from({ length: 1_000 }, (_, i) => `${(i * 37) % 101},${i / 7},${i % 2 ? 'ill' : 'well'}`);
writeFileSync(table, `dose,level,outcome\n${rows.join('\n')}\n`);
const DATA = 'data: { table: t.csv, target: outcome, heldOut: 0.2 }';
const PRIVATE = 'data: { table: t.csv, target: outcome, private: true }';
const read = (source: string) => resolveRunFile(source, 'run.yaml', folder);
const prepare = (source: string) => prepareRun(read(source), folder);

it('keeps the table optimizer when the run file names the architecture', async () => {
  const model = 'model: { architecture: mlp, hidden: [32, 32] }';
  expect(read(`${model}\n${PRIVATE}`)).toMatchObject({ batch: 32, inner: { optimizer: 'adamw', dropout: 0.3 } });
  expect((await prepare(`${model}\n${DATA}`)).job.inner).toEqual((await prepare(DATA)).job.inner);
});

it.each(['', 'stop: { epochs: 20 }'])('adapts only the settings that the file leaves open: %s', async (stop) => {
  const source = `${DATA}\ninner: { dropout: 0.3, learningRate: 0.004 }\nbatchSize: 32\n${stop}`;
  const own = { batch: 32, inner: { optimizer: 'adamw', rate: 0.004, dropout: 0.3, weightDecay: 5 } };
  expect((await prepare(source)).job).toMatchObject(own);
  // The API writes the job to a file before its data are read.
  const { job } = await prepare(writeRunFile(read(`data: { table: t.csv, target: level }\n${stop}`)));
  expect(job).toMatchObject({ batch: 128, inner: { optimizer: 'adamw', rate: 0.01, weightDecay: 2.5, dropout: 0.05 } });
});

it.each([
  PRIVATE,
  `${DATA}\ninner: { differentialPrivacy: { epsilon: 4 } }`,
  `${DATA}\nislands: 3\nouter: { strategy: fedavg, secureAggregation: {} }`,
])('shares no bin edges in a private run: %s', async (source) => {
  expect((await prepare(source)).preparation).not.toHaveProperty('piecewise');
});

it('resumes with the stored settings and encoding, or without one', async () => {
  const { job, preparation, model } = await prepare(DATA);
  if (preparation.kind !== 'table') throw new TypeError('not a table');
  expect((await openOwnExamples(job, preparation, [table])).set.shape).toEqual([2 + 2 * 11]);
  const resumed = await prepareRun(read(writeRunFile(job)), folder, preparation);
  expect([resumed.job, resumed.preparation, resumed.model]).toEqual([job, preparation, model]);
  const { piecewise: _, ...plain } = preparation;
  expect((await prepareRun(job, folder, { ...plain, shape: [2] })).model).toMatchObject({ inputs: 2 });
});

it('encodes a number as in equation 1 of Gorishniy et al., and bounds outliers', () => {
  // Quartiles 0, 4, 8, 12 and 16. The second input has two values.
  const features = Float64Array.from({ length: 34 }, (_, i) => (i % 2 === 0 ? i / 2 : i % 4));
  const set = { count: 17, shape: [2], features, targets: new Float64Array(17), outputs: 1 };
  const encoding = fitPiecewise(set, Uint32Array.from(set.targets.keys()));
  const encode = (z: number) => encodePiecewise({ count: 1, shape: [2], features: Float64Array.of(z, 0) }, encoding);
  const ramps = encoding.ramps.map(({ center }, i) => encode(9).features[2 + i]! + center);
  expect(ramps).toEqual([1, 1, 0.25, 0].map((value) => expect.closeTo(value)));
  expect(encode(1e300).features[0]).toBeCloseTo(3);
});
