import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { saveWeights } from '../../src/ml/models/hugging-face.ts';
import type { LanguageConfig } from '../../src/ml/models/model.ts';
import { EmbeddedDecoder } from '../../src/ml/rl/embedded-decoder.ts';
import { type BatchDecoder, generateGroups } from '../../src/ml/rl/group-generator.ts';
import { PyTorchDecoder } from '../../src/ml/rl/pytorch-decoder.ts';
import type { ParameterArrays } from '../../src/ml/tensor/parameters.ts';
import { folderOf, openBase, withAdapters } from '../ml/models/bases.ts';
import { decoderContract, errorAgainstTransformers, REQUEST } from '../ml/rl/decoder-contract.ts';
import { firstVariants } from '../soak.ts';
import { forkedPython, PYTHON } from './python.ts';

describe.skipIf(PYTHON === undefined)('the PyTorch decoder', () => {
  const forked = { kind: 'pytorch', python: forkedPython(), device: 'cpu' } as const;

  async function open(model: LanguageConfig, parameters: ParameterArrays, base: string, quantization?: 'int8') {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-decoder-'));
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
    saveWeights(folder, { model, parameters });
    const config: unknown = JSON.parse(readFileSync(path.join(folderOf(base), 'config.json'), 'utf8'));
    const job = {
      model: { architecture: 'base', config, lora: model.lora, quantization },
      context: model.contextLength,
      inner: { recompute: false },
    };
    const options = { job, model, baseFile: path.join(folder, 'model.safetensors'), threads: 1 };
    const decoder = await PyTorchDecoder.create(forked, options, parameters);
    onTestFinished(() => decoder.release());
    return decoder;
  }

  decoderContract(open, firstVariants(1, ['qwen3', 'gpt2-by-layer']));

  it('samples the same tokens as the embedded engine from the same seeds', async () => {
    const { model, parameters } = openBase('llama');
    const embedded = await EmbeddedDecoder.create({ runtime: nodeRuntime(), model, threads: 1 }, parameters);
    onTestFinished(() => embedded.release());
    const tokensOf = async (decoder: BatchDecoder) =>
      (await generateGroups(decoder, REQUEST)).flat().map(({ tokens }) => tokens);
    expect(await tokensOf(await open(model, parameters, 'llama'))).toEqual(await tokensOf(embedded));
  });

  it('stays near transformers with an int8 base, and says that it is quantized', async () => {
    const { model, parameters } = withAdapters(openBase('smollm2').model, openBase('smollm2').parameters);
    const decoder = await open(model, parameters, 'smollm2', 'int8');
    expect(decoder.facts).toEqual({ deviceName: 'CPU', precision: 'float32', isInt8: true });
    const error = await errorAgainstTransformers(decoder, 'smollm2', 'lora');
    expect(error).toBeGreaterThan(1e-4);
    expect(error).toBeLessThan(0.15);
  });
});
