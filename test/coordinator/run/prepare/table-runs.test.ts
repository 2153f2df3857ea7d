import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';
import { resolveRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { readingLines } from '../../../../src/coordinator/report/column-text.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../../../src/coordinator/run/prepare/shared-job.ts';
import { questionSchema } from '../../../../src/exchange/protocol/run-file/question.ts';
import { openRunData } from '../../../../src/island/node/data/island-data.ts';
import { ownNumbers } from '../../../../src/island/node/federation/question-data.ts';
import { nodeRuntime } from '../../../../src/ml/engine/node-runtime.ts';
import { trainingOf } from '../../../../src/ml/layout/layout.ts';
import { parametersOf } from '../../../../src/ml/models/model.ts';
import { initializeParameters } from '../../../../src/ml/tensor/parameters.ts';
import { Trainer } from '../../../../src/ml/training/trainer.ts';
import { seededRandom } from '../../../../src/util/random.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-table-runs-'));
function file(name: string, text: string): string {
  writeFileSync(path.join(folder, name), text);
  return path.join(folder, name);
}
function prepare(table: string, more = '') {
  file('t.csv', table);
  return prepareRun(
    resolveRunFile(`data: { table: t.csv, target: y, heldOut: 0.5${more} }`, 'run.yaml', folder),
    folder,
  );
}

it('learns from gaps and dates, given only a file and a target', async () => {
  const random = seededRandom(40);
  // A patient is ill if the dose is missing or the visit is in the second half of the year. No single column predicts
  // that.
  const rows = Array.from({ length: 400 }, (_, i) => {
    const [month, hasDose] = [1 + random.integer(12), random.uniform() < 0.7];
    const outcome = !hasDose || month > 6 ? ['ill', 'ILL'] : ['well', 'Well'];
    return [
      `P${i}`,
      `Patient no${i}`,
      `15.${month}.2025`,
      hasDose ? `${random.integer(9)},5` : 'NA',
      outcome[i % 2],
    ].join(';');
  });
  const table = file('ward.csv', `Ward 3\n\nID;Name;Visit;Dose;Outcome\n${rows.join('\n')}\n`);
  const read = resolveRunFile('data: { table: ward.csv, target: outcome }', 'ward.yaml', folder);
  const { job, model, preparation } = await prepareRun(read, folder);
  expect(preparation).toMatchObject({
    layout: { features: [{ name: 'Visit' }, { name: 'Dose' }, { indicates: 'Dose' }] },
  });
  const options = { cache: folder, onProgress: () => {} };
  const data = await openRunData(job, preparation, [table], { index: 0, count: 1 }, job.seed, options);
  const trainer = await Trainer.create(
    { ...trainingOf(job, model), runtime: nodeRuntime(), threads: 1 },
    initializeParameters(parametersOf(model), job.seed),
  );
  for (let step = 0; step < job.stop.steps; step++) await trainer.step(data.batches(step));
  const { correct, tokens } = await trainer.evaluate(data.heldOut);
  await trainer.release();
  // The better column alone gives 85 % accuracy.
  expect(correct! / tokens).toBeGreaterThan(0.95);
});

it('tells islands the inferred task, and not the columns that the host ignores', async () => {
  const { job, model, readings } = await prepare(
    'secret,a,y\nu,7,0.5\nv,,1.5\nu,4,2\n',
    ', columns: { secret: ignore }',
  );
  expect([job.model.task, model]).toMatchObject(['regression', { architecture: 'mlp', inputs: 2, task: 'regression' }]);
  expect(JSON.stringify(sharedJob(job))).not.toContain('secret');
  expect(readingLines(readings!)).toEqual([
    'secret  ignored  by data.columns',
    'a       feature  number, 4 to 7; 1 missing',
    'y       target   number, 0.5 to 2',
  ]);
});

it("a question counts a site's spreadsheet export like the clean table", async () => {
  const question = questionSchema.parse({
    columns: { dose: { range: [0, 10] }, sex: { categories: ['female', 'male'] } },
  });
  const numbersOf = async (text: string) => (await ownNumbers(question, [file('q.csv', text)], () => {})).numbers;
  expect(await numbersOf('Export\n\nSex;Dose\nFemale;7,25\nMALE;NA\n?;1,5\n')).toEqual(
    await numbersOf('dose,sex\n7.25,female\n,male\n1.5,\n'),
  );
});
