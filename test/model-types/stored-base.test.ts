/** A base in four or eight bits, from the host's files to an island's gradient. stored_bases.py has the references. */
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { prepareBase } from '../../src/coordinator/run/prepare/base-model.ts';
import { offerBases } from '../../src/coordinator/run/prepare/base-offer.ts';
import { prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { trainBpe } from '../../src/data/bpe-training.ts';
import { readHubBase } from '../../src/data/hub/base-ranges.ts';
import { fetchHubModel } from '../../src/data/hub/model.ts';
import { baseOfferSchema } from '../../src/exchange/protocol/base-offer.ts';
import { QuantizingFile } from '../../src/island/node/storage/quantizing-file.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';
import type { BaseQuantization } from '../../src/ml/pytorch/engine-choice.ts';
import { haveEqualValues } from '../../src/ml/tensor/tensor-views.ts';
import { PYTHON } from '../pytorch/python.ts';
import { MockHub } from '../shared/mock-hub.ts';
import { PythonSide } from './python-side.ts';

interface Held {
  readonly differing: readonly string[];
  readonly gradientError: number;
  readonly quantizes: boolean;
  readonly bytesPerWeight: number;
}

describe.skipIf(PYTHON === undefined)('a stored base', { timeout: 180_000 }, () => {
  let python: PythonSide;
  beforeAll(() => {
    python = new PythonSide('stored_bases.py');
  });
  afterAll(() => python.close());

  /** Publishes a tiny checkpoint on a mock Hub, and prepares a LoRA run on it. */
  async function hostRun(settings: object) {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-stored-'));
    const at = (name: string): string => path.join(folder, name);
    await python.ask('make', { ...settings }, folder);
    writeFileSync(at('base/tokenizer.json'), JSON.stringify(trainBpe(['to be'], 257)));
    const files = new Map(readdirSync(at('base')).map((name) => [name, readFileSync(at(`base/${name}`))]));
    const hub = await MockHub.start('sun/base', files);
    vi.stubEnv('HELIOTROPE_HOME', at('host'));
    onTestFinished(() => {
      hub.close();
      vi.unstubAllEnvs();
      rmSync(folder, { recursive: true });
    });
    const access = { environment: { HF_ENDPOINT: hub.endpoint, HF_HOME: folder }, ca: hub.certificate, say() {} };
    await fetchHubModel('hf://sun/base', access);
    writeFileSync(at('a.txt'), 'The sun rose over the roof.\n\n'.repeat(400));
    const source = '{ model: { base: sun/base, lora: { rank: 2 } }, data: a.txt, context: 16, stop: { steps: 2 } }';
    const prepared = await prepareRun(resolveRunFile(source, 'run.yaml', folder), folder);
    writeFileSync(at('model.json'), JSON.stringify(prepared.job.model));
    const { offered, expandedBase } = offerBases(prepared, new AbortController().signal);
    const offer = baseOfferSchema.parse(JSON.parse(JSON.stringify(await offered!.offer)));
    const bytes = Buffer.from(offered!.payload.subarray(0, offer.bytes));
    return { folder, at, access, prepared, offer, bytes, expandedBase };
  }

  /** Resident, streamed by layers, and streamed by rows as on a verifier. @returns the resident base */
  async function expectSameTraining(folder: string, settings: object, quantizes = false): Promise<Held> {
    const results = await python.ask<Record<string, Held>>('compare', settings, folder);
    expect(Object.keys(results)).toHaveLength(3);
    for (const [holding, result] of Object.entries(results)) {
      expect(result, holding).toMatchObject({ differing: [], quantizes });
      expect(result.gradientError, holding).toBeLessThan(1e-4);
    }
    return results.resident!;
  }

  it.each([
    { format: 'mxfp4', type: 'gpt_oss', isFromHub: true },
    { format: 'fp8', type: 'qwen3', block: [16, 8], isFromHub: true },
    { format: 'fp8', type: 'llama', isFromHub: true },
    // The checkpoint has a tensor for each expert, and the model stacks them.
    { format: 'fp8', type: 'qwen3_moe', block: [8, 8], isFromHub: false },
    { format: 'nf4', type: 'llama', double: true, storage: 'uint8', isFromHub: true },
    { format: 'fp4', type: 'qwen3', double: false, storage: 'bfloat16', isFromHub: true },
  ])('is downloaded and held as published: $type in $format', async ({ isFromHub, ...settings }) => {
    const { folder, at, access, prepared, offer, bytes, expandedBase } = await hostRun(settings);
    expect(offer.bytes).toBeLessThan(statSync(at('base/model.safetensors')).size + 200);
    expect(offer.hub !== undefined).toBe(isFromHub);
    if (isFromHub)
      expect(Buffer.concat(await Array.fromAsync(readHubBase(offer.hub!, 0, access))).equals(bytes)).toBe(true);
    writeFileSync(at('stored.safetensors'), bytes);
    // An island without memory would quantize FP8 further.
    const named = settings.format === 'fp8' ? 'none' : undefined;
    const { bytesPerWeight } = await expectSameTraining(folder, { expected: 'none', named });
    const { published } = prepared.job.model;
    expect(published).toEqual({ format: settings.format, bytesPerWeight: expect.closeTo(bytesPerWeight, 1) });

    // The embedded engine reads the values that an older island is sent.
    const platform = new NodeTrainerPlatform();
    const expanded = expandedBase!.payload.subarray(0, expandedBase!.payload.length);
    const [own, older] = [platform.openBase({ file: at('stored.safetensors') }), platform.openBase(expanded as never)];
    expect([...own.tensors.keys()].toSorted()).toEqual([...older.tensors.keys()].toSorted());
    expect([...own.tensors].filter(([name, each]) => !haveEqualValues(each, older.tensors.get(name)!))).toEqual([]);
    own.close();
  });

  it.each([
    { format: 'mxfp4', type: 'gpt_oss' },
    { format: 'fp8', type: 'qwen3', block: [16, 8] },
    { format: 'nf4', type: 'llama', double: true, storage: 'uint8' },
  ])('in $format follows a run file that names nf4, as an older island does', async (settings) => {
    const { folder, at, prepared, bytes } = await hostRun(settings);
    writeFileSync(at('stored.safetensors'), bytes);
    await expectSameTraining(folder, { expected: 'nf4', named: 'nf4' }, true);
    const { published: _, ...model } = prepared.job.model;
    const resumed = await prepareBase({ ...prepared.job, model }, folder, false);
    expect(resumed!.job.model.published).toBeUndefined();
  });

  it.each([
    { type: 'qwen3_moe', quantization: 'nf4' },
    { type: 'llama', quantization: 'int8' },
  ])('that is quantized on arrival has the bits of PyTorch: $type in $quantization', async ({ type, quantization }) => {
    const { folder, at, offer, bytes } = await hostRun({ type });
    const chosen = await python.ask<BaseQuantization>('choose_format', quantization, folder);
    const options = { quantization: chosen, requireRoom() {}, keep: () => at('stored.safetensors') };
    const file = new QuantizingFile(at('stored.safetensors'), bytes.length, options);
    file.set(bytes, 0);
    file.checked(offer.hash);
    file.close();
    // The run names no format, so the file decides.
    await expectSameTraining(folder, { expected: quantization });
  });
});
