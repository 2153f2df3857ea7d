/** The checkpoints are saved, and the expected values dequantized, by transformers and bitsandbytes. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { openModel } from '../../src/coordinator/config/model-chain.ts';
import { saveWeights } from '../../src/ml/models/hugging-face.ts';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { PYTHON } from '../pytorch/python.ts';
import { PythonSide } from './python-side.ts';

function scratch(): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-bnb-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

describe.skipIf(PYTHON === undefined)('a 4-bit checkpoint of bitsandbytes', () => {
  let python: PythonSide;
  beforeAll(() => {
    python = new PythonSide();
  });
  afterAll(() => python.close());

  it.each([
    // As Unsloth publishes them: double quantization, and some layers left out.
    { type: 'llama', format: 'nf4', double: true, dtype: 'bfloat16', storage: 'uint8', engine: 'llama' },
    { type: 'glm4', format: 'fp4', double: false, dtype: 'float16', storage: 'bfloat16', engine: 'transformers' },
    { type: 'qwen3', format: 'fp4', double: true, dtype: 'float32', storage: 'float32', engine: 'qwen3' },
  ])(
    'has the values that bitsandbytes dequantizes: $format in $dtype',
    async ({ engine, ...settings }) => {
      const folder = scratch();
      await python.ask('make_4bit', settings, folder);
      const opened = openModel(path.join(folder, 'base'));
      const expected = openSafetensors(path.join(folder, 'expected.safetensors'));
      expect(opened.model.architecture).toBe(engine);
      expect(expected.tensors.size).toBeGreaterThan(5);
      for (const name of expected.tensors.keys()) {
        const values = expected.read(name);
        const end = Math.min(127, values.length);
        // By difference, because the library's kernel and its stored table disagree on the sign of FP4's zero.
        const errorOf = (got: Float32Array, begin: number): number =>
          got.reduce((max, value, i) => Math.max(max, Math.abs(value - values[begin + i]!)), 0);
        const [whole, part] = [opened.parameters.get(name)!, opened.parameters.sources.get(name)!.read(61, end)];
        expect([whole.length, part.length, errorOf(whole, 0), errorOf(part, 61)], name).toEqual([
          values.length,
          end - 61,
          0,
          0,
        ]);
      }
      saveWeights(path.join(folder, 'saved'), opened);
      expect(readFileSync(path.join(folder, 'saved/config.json'), 'utf8')).not.toContain('quantization');
      for (const each of [opened, expected]) each.close();
    },
    120_000,
  );
});

it('names adapter_config.json if the base of an adapter cannot be used', () => {
  const [base, adapter] = ['base', 'adapter'].map((name) => path.join(scratch(), name)) as [string, string];
  for (const folder of [base, adapter]) mkdirSync(folder);
  const config = { model_type: 'llama', quantization_config: { quant_method: 'awq' } };
  writeFileSync(path.join(base, 'config.json'), JSON.stringify(config));
  const lora = { peft_type: 'LORA', r: 2, lora_alpha: 2, base_model_name_or_path: base };
  writeFileSync(path.join(adapter, 'adapter_config.json'), JSON.stringify(lora));
  expect(() => openModel(adapter)).toThrow(/awq.*base_model_name_or_path in .*adapter_config\.json/s);
});
