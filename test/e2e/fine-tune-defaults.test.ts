import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { clientData } from '../../src/api/launch/simulated/client-data.ts';
import { readRunFile } from '../../src/coordinator/config/run-file.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { initialParameters } from '../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { readValidation } from '../../src/coordinator/run-folder/metrics-file.ts';
import { seedOf } from '../../src/island/trainer/local-trainer.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { trainingOf } from '../../src/ml/layout/layout.ts';
import { readSafetensors } from '../../src/ml/tensor/safetensors.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';
import { writeTinyBase } from '../host/new-run/fixtures.ts';
import { NOVEL, reportIn, run, scratch } from './command.ts';

/** The weights after an ordinary loop over the island's batches, without a coordinator, merges or codecs. */
async function plainLoop(runFile: string, data: string, steps: number) {
  const { job, folder } = readRunFile(runFile, 1);
  const prepared = await prepareRun(job, folder);
  const { batches } = (await clientData(prepared, [data], undefined)).dataOf(0, await seedOf(job, 'island-1'));
  const options = { ...trainingOf(prepared.job, prepared.model), runtime: nodeRuntime(), threads: 1 };
  const trainer = await Trainer.create(options, initialParameters(prepared));
  onTestFinished(() => trainer.release());
  for (let step = 0; step < steps; step++) await trainer.step(await batches(step));
  return (await trainer.save()).parameters;
}

it('a fine-tune that overfits saves what a plain loop has at its best step, also after a resume', async () => {
  const cwd = scratch();
  onTestFinished(() => rmSync(cwd, { recursive: true, force: true }));
  const [data, file, folder] = [path.join(cwd, 'a.jsonl'), path.join(cwd, 'a.yaml'), path.join(cwd, 'runs/a')];
  const novel = readFileSync(NOVEL, 'utf8').slice(9_000);
  const records = Array.from({ length: 20 }, (_, i) => ({ prompt: `${i}:`, completion: novel.substr(40 * i, 40) }));
  writeFileSync(data, records.map((record) => JSON.stringify(record)).join('\n'));
  // Training on lower-case text soon raises the loss on these.
  const validation = path.join(cwd, 'capitals.jsonl');
  const capitals = records.map(({ prompt, completion }) => ({ prompt, completion: completion.toUpperCase() }));
  writeFileSync(validation, capitals.map((record) => JSON.stringify(record)).join('\n'));
  const model = { base: writeTinyBase(path.join(cwd, 'base')), lora: { modulesToSave: ['embed_tokens'] } };
  const settings = { batch: 6, inner: { rate: 0.02 }, stop: { steps: 48, divergence: false }, sample: { tokens: 1 } };
  writeFileSync(file, JSON.stringify({ model, data: { paths: [data], validation }, ...settings }));
  const train = async (...source: string[]) => {
    const { status, stdout, stderr } = await run(
      ['train', ...source, '--device', 'cpu', '--engine', 'embedded', '--json'],
      cwd,
    );
    expect(status, stderr).toBe(0);
    const adapter = readFileSync(path.join(folder, 'adapter/adapter_model.safetensors'));
    return { summary: JSON.parse(stdout) as Summary, stderr, adapter };
  };

  const { summary, stderr, adapter } = await train(file);
  expect(stderr).toContain('14.4 passes');
  const [step, loss] = (await readValidation(folder)).toSorted((a, b) => a[1] - b[1])[0]!;
  // The best step follows several merges, and is not the last.
  expect(step).toBeGreaterThan(6);
  expect(step).toBeLessThan(48);
  expect(summary).toMatchObject({ islands: 1, steps: 48, best: { step }, validationLoss: { after: loss } });
  for (const text of [readFileSync(path.join(folder, 'README.md'), 'utf8'), JSON.stringify(reportIn(folder))])
    expect(text).toContain(`best checkpoint, from step ${step}`);

  const saved = readSafetensors(adapter, 'the adapter');
  const expected = [...(await plainLoop(file, data, step))].filter(([name]) => name.includes('lora_'));
  expect(expected.length).toBeGreaterThan(0);
  for (const [name, values] of expected) {
    const errors = saved.tensors
      .get(`base_model.model.${name}`)!
      .read(0, values.length)
      .map((value, i) => Math.abs(value - values[i]!));
    expect(Math.max(...errors), name).toBeLessThan(1e-4);
  }

  const stored = path.join(folder, 'run.yaml');
  writeFileSync(stored, readFileSync(stored, 'utf8').replace(' steps: 48', ' steps: 51'));
  const resumed = await train('--resume', 'a');
  expect(resumed.summary).toMatchObject({ steps: 51, best: { step }, validationLoss: { after: loss } });
  expect(resumed.adapter.equals(adapter)).toBe(true);
});
