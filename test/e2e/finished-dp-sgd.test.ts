import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { publicFilesOf } from '../../src/coordinator/run/publish/public-files.ts';
import { resumeInOneProcess, run, scratch, trainInOneProcess } from './command.ts';

const folder = scratch();
afterAll(() => rmSync(folder, { recursive: true, force: true }));
const inRun = (name: string) => path.join(folder, 'runs/dp', name);
const edit = (from: RegExp, to: string) =>
  writeFileSync(inRun('run.yaml'), readFileSync(inRun('run.yaml'), 'utf8').replace(from, to));

it('a finished DP-SGD run can rewrite its model, and trains longer only with a larger budget', async () => {
  const rows = Array.from({ length: 10 }, (_, i) => `${(i * i) / 7},${i % 2 ? 'ill' : 'well'}\n`);
  writeFileSync(path.join(folder, 't.csv'), `dose,outcome\n${rows.join('')}`);
  writeFileSync(
    path.join(folder, 'dp.yaml'),
    `data: { table: t.csv, target: outcome, validationFraction: 0 }
islands: 1
stop: { steps: 10 }
inner: { differentialPrivacy: { epsilon: 1 } }`,
  );
  expect(await trainInOneProcess('dp.yaml', folder)).toMatchObject({ status: 0 });
  const model = readFileSync(inRun('model.safetensors'));

  expect(readFileSync(inRun('README.md'), 'utf8')).toMatch(/privacy: ε (1\.00|0\.99) at δ 0.00001 for each training/);

  const predict = ['predict', 'dp', '--data', 't.csv'];
  const mismatch = 'model.safetensors does not match its checksum';
  expect(await run(['runs', 'share', 'dp'], folder)).toMatchObject({ status: 0 });
  writeFileSync(inRun('model.safetensors'), Buffer.from(model).fill(0, model.length - 8));
  for (const command of [
    predict,
    ['eval', 'dp', '--data', 't.csv'],
    ['export', 'dp', '--format', 'onnx'],
    ['runs', 'share', 'dp'],
  ])
    expect(await run(command, folder)).toMatchObject({ status: 1, stderr: expect.stringContaining(mismatch) });
  const { trainingSha256, ...encoding } = JSON.parse(readFileSync(inRun('preparation.json'), 'utf8'));
  const shared = readFileSync(path.join(folder, 'dp-result/preparation.json'), 'utf8');
  expect([trainingSha256.length, JSON.parse(shared)]).toEqual([64, encoding]);
  expect(publicFilesOf(inRun(''), '')).toContainEqual({ name: 'preparation.json', text: shared });

  renameSync(inRun('summary.json'), inRun('summary.old'));
  expect(await run(['train', '--resume', inRun('')], folder)).toMatchObject({ status: 0 });
  expect(readFileSync(inRun('model.safetensors'))).toEqual(model);

  edit(/ steps: 10$/m, ' steps: 20');
  const refused = await resumeInOneProcess('dp', folder);
  expect(refused.stdout + refused.stderr).toContain('The privacy budget of ε 1 is spent on every island');
  expect(readFileSync(inRun('model.safetensors'))).toEqual(model);

  edit(/epsilon: 1$/m, 'epsilon: 2');
  expect(await resumeInOneProcess('dp', folder)).toMatchObject({ status: 0 });
  expect(await run(predict, folder)).toMatchObject({ status: 0, stderr: expect.not.stringContaining(mismatch) });
  // The batch is larger than the table, so each step samples all ten rows.
  expect(JSON.parse(readFileSync(inRun('summary.json'), 'utf8')).work).toMatchObject({ tokens: 200, epochs: 20 });
});
