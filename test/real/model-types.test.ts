import { execFile } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { openModel } from '../../src/coordinator/config/model-chain.ts';
import { resolveLora } from '../../src/coordinator/run/prepare/lora-settings.ts';
import { modelSchema } from '../../src/exchange/protocol/run-file/model.ts';
import { baseModelOf, jobModelOf } from '../../src/ml/layout/layout.ts';
import { mergeAdapters, saveAdapter } from '../../src/ml/models/adapter.ts';
import { saveWeights, withoutLora } from '../../src/ml/models/hugging-face.ts';
import { KNOWN_MODEL_TYPES } from '../../src/ml/models/known-model-types.ts';
import { type LanguageConfig, parametersOf } from '../../src/ml/models/model.ts';
import { originOf } from '../../src/ml/models/origin.ts';
import { autoClassOf } from '../../src/ml/models/text-config.ts';
import { initializeParameters, type ParameterSpec, trainable } from '../../src/ml/tensor/parameters.ts';
import { writeSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { inStoredPrecision, joinArrays, type LazyArrays, sourceOf } from '../../src/ml/tensor/tensor-source.ts';
import { PYTHON } from '../pytorch/python.ts';

/** The multimodal model around a text model. test/model-types/ has the library's other types. */
const WRAPPERS: ReadonlyMap<string, string> = new Map([
  ...['gemma3', 'gemma4', 'gemma4_unified', 'qwen3_5', 'qwen3_5_moe'].map((name) => [`${name}_text`, name] as const),
  ['ministral3', 'mistral3'],
  ['mistral', 'mistral3'],
]);
const CASES = [
  ...KNOWN_MODEL_TYPES.keys(),
  ...[...WRAPPERS.keys()].map((name) => `${name}-wrapped`),
  ...['tied', 'gpt2', 'fp8-tensors', 'fp8-blocks', 'mxfp4'],
  ...[
    ...['all-linear', 'patterns', 'regex', 'untying', 'head-only', 'kept-tied', 'embedding-lora', 'resized'],
    ...['dora', 'biases', 'conv1d', 'multimodal'],
  ].map((name) => `adapter-${name}`),
];

/** Writes what islands would receive, then both exports of a run whose trained weights are random. */
function convert(folder: string): readonly string[] {
  const at = (name: string): string => path.join(folder, name);
  const write = (file: string, specs: readonly ParameterSpec[], arrays: LazyArrays): void =>
    writeSafetensors(
      at(file),
      new Map(specs.map(({ name, shape }) => [name, inStoredPrecision(sourceOf(arrays, name, shape))])),
    );
  const opened = openModel(at('base'));
  const origin = originOf(opened.parameters);
  const sent = modelSchema.parse({ architecture: 'base', base: 'base', ...jobModelOf(opened.model as LanguageConfig) });
  const base = baseModelOf(sent);
  write('wire.safetensors', parametersOf(base), opened.parameters);

  // A new head would hide what an earlier adapter did to it.
  const modulesToSave = origin.adapters === undefined ? ['lm_head'] : [];
  const { lora } = resolveLora({ rank: 3, alpha: 5, targets: 'all-linear', modulesToSave }, base);
  const model = { ...base, lora: { ...lora, targets: lora.targets as string[] } };
  const trained = trainable(parametersOf(model)).map((spec) => ({ ...spec, initial: { normal: 0.08 } }));
  const parameters = joinArrays(opened.parameters, initializeParameters(trained, 1));
  write('trained.safetensors', trained, parameters);
  saveWeights(at('merged'), { model: withoutLora(model), parameters: mergeAdapters(model, parameters), origin });
  saveAdapter(at('adapter'), model, parameters, at('base'), origin);
  const buffers = parametersOf(base).flatMap(({ name, frozen }) => (frozen === true ? [name] : []));
  const autoClass = autoClassOf(origin.layout?.config ?? {});
  writeFileSync(at('job.json'), JSON.stringify({ config: sent.config, scale: 5 / 3, buffers, autoClass }));
  opened.close();
  openModel(at('merged')).close();
  openModel(at('adapter')).close();
  return opened.notices ?? [];
}

describe.skipIf(PYTHON === undefined)('bases and exports, against transformers and PEFT', () => {
  let root: string;
  const notices = new Map<string, readonly string[]>();
  const reference = (step: string, ...rest: string[]) =>
    promisify(execFile)(PYTHON!, [path.join(import.meta.dirname, 'model_types_reference.py'), step, root, ...rest], {
      env: { ...process.env, PYTHONPATH: path.resolve(import.meta.dirname, '../../python/src') },
    });

  beforeAll(async () => {
    root = mkdtempSync(path.join(tmpdir(), 'heliotrope-model-types-'));
    await reference('make', JSON.stringify([...KNOWN_MODEL_TYPES.keys()].map((name) => [name, WRAPPERS.get(name)])));
    expect(readdirSync(root).sort()).toEqual(CASES.toSorted());
    for (const name of CASES) notices.set(name, convert(path.join(root, name)));
    await reference('check');
  }, 900_000);
  afterAll(() => rmSync(root, { recursive: true, force: true }));

  it.each(CASES)('%s: the base on an island, the merged export and the adapter give the right logits', (name) => {
    expect(readFileSync(path.join(root, name, 'verdict'), 'utf8')).toBe('equal');
  });

  it.each([
    ['gpt_neox', 'attention.bias'],
    ['qwen3_5_moe_text-wrapped', 'mtp.*'],
    ['gemma4_text-wrapped', 'self_attn.k_proj.weight'],
    ['gemma3_text-wrapped', 'vision_tower.*'],
    ['adapter-multimodal', 'The adapter has'],
    ['fp8-tensors', 'activation scales'],
  ])('%s: reports unused tensors (%s)', (name, text) => {
    expect(notices.get(name)!.join('\n')).toContain(text);
  });
});
