import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';
import { resolveRunFile, writeRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { type OpenedRun, openRun } from '../../../../src/coordinator/run/lifecycle/open-run.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { openOwnExamples } from '../../../../src/data/loading/run-data.ts';
import { encodePiecewise, fitPiecewise } from '../../../../src/data/tables/piecewise.ts';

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

it('counts epochs with the batch size that it chose', async () => {
  const { targets, chosen } = await prepare(DATA);
  expect(targets).toEqual({ perEpoch: 800, perStep: 128 });
  expect(chosen).toContain('400 steps per island, 800 in all (128 epochs), batch 128');
  // 16 passes over 800 rows, on two islands with 128 rows per step.
  expect((await prepare(`${DATA}\nstop: { epochs: 16 }`)).job.stop.steps).toBe(50);
});

it('names only the statistics that a private table has', async () => {
  const noticesOf = async (source: string) => (await prepare(source)).notices.join();
  expect(await noticesOf(PRIVATE)).toContain('receives the category names in outcome, and the mean');
  const numbers = PRIVATE.replace('outcome', 'level, columns: { outcome: ignore }');
  expect(await noticesOf(numbers)).toContain('receives the mean and standard deviation');
});

it.each([
  PRIVATE,
  `${DATA}\ninner: { differentialPrivacy: { epsilon: 4 } }`,
  `${DATA}\nislands: 3\nouter: { strategy: fedavg, secureAggregation: {} }`,
])('shares no bin edges in a private run: %s', async (source) => {
  const { preparation, notices } = await prepare(source);
  expect(preparation).not.toHaveProperty('piecewise');
  expect(notices.join()).toContain('numeric columns are only standardized');
  const asked = source.replace('target:', 'numericEncoding: quantile-bins, target:');
  await expect(prepare(asked)).rejects.toThrow('sends values of single rows to every island');
});

it('has fixed bins that depend on no row, and only for numeric columns', async () => {
  const binsOf = async (cells: (i: number) => string) => {
    const lines = Array.from({ length: 30 }, (_, i) => `${'ABC'[i % 3]},${cells(i)},${i % 2 ? 'ill' : 'well'}\n`);
    writeFileSync(path.join(folder, 'few.csv'), `ward,dose,outcome\n${lines.join('')}`);
    const { preparation } = await prepare(PRIVATE.replace('t.csv', 'few.csv, numericEncoding: fixed-bins'));
    return preparation.kind === 'table' ? preparation.piecewise!.ramps : [];
  };
  const ramps = await binsOf((i) => String(i ** 3 / 7));
  // A gap adds a missing-value indicator.
  expect(await binsOf((i) => (i === 4 ? '' : String((i % 7) / 3)))).toEqual(ramps);
  expect(ramps.map(({ input }) => input)).toEqual(Array(16).fill(3));
  // The standard normal distribution has 12.5 / 17 of its mass below 0.629 (Python's statistics.NormalDist).
  expect(ramps[12]!.from).toBeCloseTo(0.629, 1);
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

it('a hosted table has the same bins as one on this machine', async () => {
  const file = path.join(folder, 'open.yaml');
  writeFileSync(file, DATA);
  const opened = await openRun({ kind: 'file', file, runs: path.join(folder, 'runs') });
  opened.unlock();
  expect(JSON.stringify((opened as OpenedRun).prepared.preparation)).toContain('piecewise');
});
