/** Token rows and expert adapters mean the same to the PyTorch engine, the merged export and the real PEFT. */
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { saveTrained } from '../../src/coordinator/run/checkpoints/save-model.ts';
import { frozenFile, initialParameters, withTrained } from '../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { pythonEnvironment } from '../../src/ml/accelerator/install/environment.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameter, trainable } from '../../src/ml/tensor/parameters.ts';
import { writeSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { inMemory, LazyArrays } from '../../src/ml/tensor/tensor-source.ts';
import { writeTokenizer } from '../ml/models/added-tokens.ts';
import { forkedPython, PYTHON } from './python.ts';

const SEVEN = ['q', 'k', 'v', 'o', 'gate', 'up', 'down'].map((name) => `${name}_proj`);
/** The base, the size of its tokenizer, and the LoRA settings. The bases have 264 rows. */
const RUNS: Readonly<Record<string, readonly [string, number, object]>> = {
  tied: ['tied', 264, { trainableTokens: [258, 5] }],
  grown: ['untied', 267, { trainableTokens: [5] }],
  saved: ['untied', 266, { modulesToSave: ['embed_tokens'] }],
  qwen: ['qwen', 264, { targets: SEVEN }],
  oss: ['oss', 265, { expertRank: 1 }],
  'on-tied': ['tied-peft', 266, { trainableTokens: [5] }],
  'on-untied': ['untied-peft', 264, {}],
  'on-qwen': ['qwen-peft', 264, {}],
  'on-oss': ['oss-peft', 264, {}],
  // Its base is the adapter that the run `grown` saved.
  'on-grown': ['runs/grown/adapter', 268, {}],
};

it.skipIf(PYTHON === undefined)(
  'PEFT computes the same logits from every adapter',
  async () => {
    const root = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-peft-')));
    onTestFinished(() => rmSync(root, { recursive: true }));
    const python = (command: string) =>
      promisify(execFile)(forkedPython(), [path.join(import.meta.dirname, 'peft_adapters.py'), command, root], {
        env: pythonEnvironment(process.env),
      });
    await python('bases');
    writeFileSync(path.join(root, 'text.txt'), 'Clouds passed over the roof all day.\n\n'.repeat(200));
    for (const [name, [from, tokens, lora]] of Object.entries(RUNS)) {
      const [base, folder] = [path.join(root, from), path.join(root, 'runs', name)];
      writeTokenizer(base, tokens);
      const file = { model: { base, lora: { rank: 2, alpha: 5, ...lora } }, data: 'text.txt', context: 16 };
      const run = await prepareRun(resolveRunFile(JSON.stringify(file), 'run.yaml', root), root);
      const trained = new Map(
        trainable(parametersOf(run.model)).map((spec, i) => {
          const normal = spec.name.includes('lora_tokens') ? 0.01 : 0.1;
          return [spec.name, inMemory(spec.shape, initializeParameter({ ...spec, initial: { normal } }, i, 1))];
        }),
      );
      mkdirSync(path.join(folder, 'start'), { recursive: true });
      saveTrained(folder, run, withTrained(run, new LazyArrays(trained)));
      saveTrained(path.join(folder, 'start'), run, initialParameters(run));
      writeSafetensors(path.join(folder, 'trained.safetensors'), trained);
      const frozen = frozenFile(run)!;
      writeFileSync(path.join(folder, 'frozen.safetensors'), frozen.subarray(0, frozen.length));
      writeFileSync(path.join(folder, 'job.json'), JSON.stringify(run.job));
    }

    const { stdout, stderr } = await python('check');
    expect(stderr).not.toMatch(/missing adapter keys/i);
    const errors: Record<string, Record<string, number>> = JSON.parse(stdout);
    expect(Object.keys(errors).sort()).toEqual(Object.keys(RUNS).sort());
    for (const [name, { int8, ...exact }] of Object.entries(errors)) {
      expect(Math.max(...Object.values(exact)), `${name} ${JSON.stringify(exact)}`).toBeLessThan(1e-4);
      expect(int8, name).toBeLessThan(0.1);
    }
    // Only the rows are exported, also when the base was an adapter with rows of its own.
    const config = JSON.parse(readFileSync(path.join(root, 'runs/on-grown/adapter/adapter_config.json'), 'utf8'));
    const ids = [5, 264, 265, 266, 267];
    expect(config.trainable_token_indices).toEqual({ embed_tokens: ids, lm_head: ids });
    expect(config.modules_to_save).toBeUndefined();
  },
  180_000,
);
