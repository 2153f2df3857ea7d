/** What the host does with a base without Python. test/real/model-types.test.ts compares the numbers with transformers. */
import { cpSync, mkdtempSync, readFileSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it, vi } from 'vitest';
import { modelChain, openModel } from '../../../../src/coordinator/config/model-chain.ts';
import { resolveRunFile, writeRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../../../src/coordinator/config/submitted-run.ts';
import { savePreparation, saveTrained } from '../../../../src/coordinator/run/checkpoints/save-model.ts';
import { prepareBase } from '../../../../src/coordinator/run/prepare/base-model.ts';
import { initialParameters } from '../../../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { placeOfModel } from '../../../../src/data/hub/model.ts';
import { type ExportFormat, writeModel } from '../../../../src/ml/artifacts/model/export-model.ts';
import { modelOf } from '../../../../src/ml/layout/layout.ts';
import { compactShapes, expandShapes } from '../../../../src/ml/models/tensor-shapes.ts';
import { readSafetensors } from '../../../../src/ml/tensor/safetensors.ts';
import { writeSafetensors } from '../../../../src/ml/tensor/safetensors-file.ts';
import { inMemory } from '../../../../src/ml/tensor/tensor-source.ts';
import { concatenated, partOf } from '../../../../src/ml/tensor/tensor-views.ts';
import { truncateToBfloat16, writeTinyBase } from '../../../ml/models/tiny-base.ts';

const root = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-base-')));
vi.stubEnv('HELIOTROPE_HOME', path.join(root, 'home'));
afterAll(() => rmSync(root, { recursive: true, force: true }));
const data = path.join(root, 'text.txt');
writeFileSync(data, 'Clouds passed over the roof all day.\n\n'.repeat(200));

const newFolder = (parent = root): string => mkdtempSync(path.join(parent, 'm-'));
const jsonIn = (folder: string, name = 'config.json') => JSON.parse(readFileSync(path.join(folder, name), 'utf8'));
const weightsIn = (folder: string) => readSafetensors(readFileSync(path.join(folder, 'model.safetensors')), folder);
const jobOf = (model: object, context = 4) =>
  resolveRunFile(JSON.stringify({ model, data, context, stop: { steps: 2 } }), 'run.yaml', root);
const prepared = async (model: object, isNew = true) => (await prepareBase(jobOf(model), root, isNew))!;
const exported = (run: string, format: ExportFormat): string =>
  writeModel(run, { format, type: 'q8_0', out: path.join(newFolder(), 'out') }, root, () => {});

function baseWith(settings: object = {}, fixture = 'llama-tied-mqa'): string {
  const folder = newFolder();
  writeTinyBase(fixture, folder);
  writeFileSync(path.join(folder, 'config.json'), JSON.stringify({ ...jsonIn(folder), ...settings }));
  return folder;
}

async function savedRun(model: object): Promise<string> {
  const [run, folder] = [await prepareRun(jobOf(model), root), newFolder()];
  writeFileSync(path.join(folder, 'run.yaml'), writeRunFile(run.job));
  savePreparation(folder, run);
  saveTrained(folder, run, initialParameters(run));
  return folder;
}

describe('the config of a base', () => {
  it.each(['llama', 'granite'])('reaches islands without keys that load code: %s', async (type) => {
    const keys = {
      auto_map: { AutoConfig: 'remote.Config' },
      attn_implementation: 'remote/kernel',
      _experts_implementation: 'remote/kernel',
    };
    const nested = type === 'granite' && { per_layer_config: { 0: keys } };
    const { job, notices } = await prepared({ base: baseWith({ model_type: type, ...keys, ...nested }) });
    expect(JSON.stringify(job.model)).not.toContain('remote');
    expect(notices.join()).toContain('auto_map');
  });

  it('stays on the embedded engine with keys that transformers ignores', async () => {
    const rope_scaling = { rope_type: 'yarn', factor: 2, attn_factor: 0.9 };
    const { model, notices } = await prepared({ base: baseWith({ use_mrope: false, rope_scaling }, 'qwen2') });
    // YaRN's own factor: 0.1 · ln(2) + 1.
    expect(model).toMatchObject({ architecture: 'qwen2', ropeScaling: { attentionFactor: expect.closeTo(1.0693, 4) } });
    expect(notices.join()).toContain('attn_factor');
  });

  it('needs PyTorch only for a context above the sliding window', async () => {
    const base = baseWith({}, 'mistral-window');
    expect((await prepareRun(jobOf({ base }, 5), root)).model.architecture).toBe('mistral');
    const { model } = await prepareRun(jobOf({ base }, 6), root);
    expect(model).toMatchObject({ architecture: 'transformers', contextLength: 6, textConfig: { sliding_window: 5 } });
  });

  it.each([
    [{ model_type: 'modernbert' }, /encoder.*pytorch\.md/s],
    [{ architectures: ['LlamaForSequenceClassification'] }, /classifier.*pytorch\.md/s],
    [{ model_type: 'pegasus' }, /"pegasus".*encoder-decoder/],
    [{ model_type: 'constructor' }, /"constructor", which is not a causal language model of transformers 5/],
    [{ model_type: undefined }, /model_type is missing.*Restore the file/s],
    [{ model_type: 'chatglm', auto_map: {} }, /"chatglm", which needs the custom code/],
    [{ model_type: 'sarvam_moe' }, /"sarvam_moe".*conversion/],
    [{ quantization_config: { quant_method: 'bitsandbytes', load_in_8bit: true } }, /8-bit bitsandbytes/],
    [{ quantization_config: { quant_method: 'awq' } }, /awq.*unquantized/s],
    [{ model_type: 'granite', tie_word_embeddings: false }, /lm_head.weight is missing/],
    [{ model_type: 'granite', num_hidden_layers: 9 }, /num_hidden_layers is 9.*as in the weights/],
  ])('is refused with %j', async (settings, message) => {
    await expect(prepared({ base: baseWith(settings) })).rejects.toThrow(message);
  });

  it("allows for the image token that Gemma 3's text-only models cannot embed", async () => {
    const { job, model } = await prepared({ base: baseWith({ model_type: 'gemma3_text' }) });
    const withTokens = (extra: number) => modelOf(job, { kind: 'text', vocabularySize: model.vocabularySize + extra });
    expect(withTokens(1)).toMatchObject({ vocabularySize: model.vocabularySize });
    expect(() => withTokens(2)).toThrow(/The tokenizer has/);
  });

  it('does not hide a stored head by tying it', async () => {
    const tied = (type: string) =>
      prepared({ base: baseWith({ model_type: type, tie_word_embeddings: true }, 'llama-untied-mha') });
    expect((await tied('granite')).job.model.config!.tie_word_embeddings).toBe(false);
    const { job, parameters, notices } = await tied('llama');
    expect([job.model.config!.tie_word_embeddings, parameters.has('lm_head.weight')]).toEqual([false, true]);
    expect(notices.join()).toContain('stored values differ');
  });

  it('keeps the head tied in a run that began so', async () => {
    const job = jobOf({ base: baseWith({ tie_word_embeddings: true }, 'llama-untied-mha') });
    const started = { ...job, model: { ...job.model, config: { tie_word_embeddings: true } } };
    expect((await prepareBase(started, root, false))!.model).toMatchObject({ tied: true });
  });
});

it('saves a multimodal checkpoint whole, and explains the formats that it cannot write', async () => {
  const base = baseWith({ model_type: 'ministral3' });
  const text = [...weightsIn(base).tensors].map(([name, tensor]) => [`language_model.${name}`, tensor] as const);
  const vision = ['vision_tower.ln_pre.weight', inMemory([2], Float32Array.of(3, 4))] as const;
  writeSafetensors(path.join(base, 'model.safetensors'), new Map([...text, vision]));
  const config = `{"model_type": "mistral3", "vision_config": {"rope_theta": 100.0}, "text_config": ${JSON.stringify(jsonIn(base))}}`;
  writeFileSync(path.join(base, 'config.json'), config);
  writeFileSync(path.join(base, 'processor_config.json'), '{"patch_size": 14}');
  writeFileSync(path.join(base, 'chat_template.json'), '{"chat_template": "{{ messages[0].content }}"}');
  const run = await savedRun({ base, lora: {} });
  const out = exported(run, 'transformers');
  expect(weightsIn(out).shapes).toEqual(weightsIn(base).shapes);
  expect(readFileSync(path.join(out, 'config.json'), 'utf8')).toContain('"rope_theta": 100.0');
  expect(readFileSync(path.join(out, 'chat_template.jinja'), 'utf8')).toBe('{{ messages[0].content }}');
  expect(jsonIn(out, 'processor_config.json')).toEqual({ patch_size: 14 });
  expect(jsonIn(exported(run, 'peft'), 'adapter_config.json').target_modules).toContain(
    'model.language_model.layers.0.mlp.up_proj',
  );
  expect(() => exported(run, 'gguf')).toThrow(/convert_hf_to_gguf\.py ".*transformers" --outtype q8_0/);
  expect(() => exported(run, 'onnx')).toThrow(/ministral3 model needs PyTorch/);
});

it('orders tensors alike whatever the order of the stored keys', () => {
  const tensors = Array.from({ length: 12 }, (_, i) => [`model.layers.${i}.w1.weight`, [2, 1 + (i % 2)]] as const);
  const entries = Object.entries(compactShapes(tensors));
  expect(entries).toHaveLength(2);
  expect(expandShapes(Object.fromEntries(entries.toReversed()))).toEqual(tensors);
});

it('splits and fuses 16-bit experts without changing a byte', () => {
  const base = baseWith();
  truncateToBfloat16(path.join(base, 'model.safetensors'), 'BF16');
  const whole = weightsIn(base).tensors.get('model.embed_tokens.weight')!;
  const fused = concatenated(
    [0, 1, 2].map((i) => partOf(whole, i, [2, 5])),
    [3, 2, 5],
  );
  expect([fused.half!.read(3, 57), fused.read(7, 29)]).toEqual([whole.half!.read(3, 57), whole.read(7, 29)]);
});

describe('LoRA module names', () => {
  const base = baseWith();

  it.each([
    [{ targets: ['q_proj', 'v_prj', 'norm'] }, /targets v_prj, norm matches no layer/],
    [{ modulesToSave: ['mlp'] }, /modulesToSave mlp matches no layer/],
    [{ targets: ['lm_head'] }, /no linear layer/],
    [{ targets: ['q_proj'], modulesToSave: ['q_proj'] }, /q_proj in both/],
  ])('are refused in %j', async (lora, message) => {
    await expect(prepared({ base, lora })).rejects.toThrow(message);
  });

  it('move the head to modulesToSave in a new run only', async () => {
    const model = { base, lora: { rank: 2, alpha: 4, targets: ['q_proj', 'lm_head'] } };
    const { job, notices } = await prepared(model);
    expect(job.model.lora).toMatchObject({ targets: ['q_proj'], modulesToSave: ['embed_tokens'] });
    expect(notices.join()).toMatch(/names lm_head.*ties lm_head/);
    expect((await prepared(model, false)).job.model.lora).toEqual(model.lora);
  });

  it('expand all-linear, which released islands do not know', async () => {
    expect((await prepared({ base, lora: { targets: 'all-linear' } })).job.model.lora!.targets).toHaveLength(7);
  });
});

describe('an adapter as the base', async () => {
  const base = baseWith();
  const first = path.join(await savedRun({ base, lora: { rank: 2 } }), 'adapter');
  const adapterWith = (settings: object, folder = newFolder()): string => {
    cpSync(first, folder, { recursive: true });
    writeFileSync(
      path.join(folder, 'adapter_config.json'),
      JSON.stringify({ ...jsonIn(first, 'adapter_config.json'), ...settings }),
    );
    return folder;
  };

  it("uses its base's tokenizer, and is part of the next adapter even after it is deleted", async () => {
    const adapter = adapterWith({ base_model_name_or_path: path.basename(base) });
    const run = await savedRun({ base: adapter, lora: { rank: 3 } });
    rmSync(adapter, { recursive: true });
    expect(jsonIn(exported(run, 'peft'), 'adapter_config.json')).toMatchObject({ r: 5, base_model_name_or_path: base });
  });

  it.each([
    { peft_type: 'IA3' },
    { init_lora_weights: 'pissa' },
    { task_type: 'SEQ_CLS' },
    { layer_replication: [[0, 1]] },
    { alpha_pattern: { '(': 1 } },
  ])('is refused with %j', (settings) => {
    expect(() => openModel(adapterWith(settings))).toThrow(Object.keys(settings)[0]);
  });

  it('does not mistake an output folder for the base that it is named after', () => {
    const settings = { base_model_name_or_path: path.basename(base) };
    const output = adapterWith(settings, path.join(newFolder(), path.basename(base)));
    const checkpoint = adapterWith(settings, path.join(output, 'checkpoint-5'));
    expect(modelChain(checkpoint)).toEqual([checkpoint, base]);
  });

  it('is refused in a cycle', () => {
    const folder = newFolder();
    adapterWith({ base_model_name_or_path: adapterWith({ base_model_name_or_path: folder }) }, folder);
    expect(() => openModel(folder)).toThrow(/cycle/);
  });

  it('cannot name a local folder if it comes from the Hub', () => {
    expect(() => openModel(adapterWith({}, placeOfModel('hf://ada/adapter', '')))).toThrow(/from the Hub/);
  });

  it('cannot lead a submitted run out of the data roots', async () => {
    const allowed = newFolder();
    cpSync(data, path.join(allowed, 'text.txt'));
    cpSync(base, path.join(allowed, 'inside'), { recursive: true });
    symlinkSync(base, path.join(allowed, 'link'));
    const submit = (named: string) => {
      const model = { base: adapterWith({ base_model_name_or_path: named }, newFolder(allowed)) };
      return submittedJob({ file: JSON.stringify({ model, data: 'text.txt' }), name: 'run' }, [allowed]);
    };
    await submit('inside');
    for (const named of [
      base,
      path.basename(base),
      `../../${path.basename(base)}`,
      'link',
      'absent',
      adapterWith({}, newFolder(allowed)),
    ])
      await expect(submit(named), named).rejects.toMatchObject({
        code: 'HELIO-1007',
        what: expect.stringContaining(JSON.stringify(named.startsWith(allowed) ? base : named)),
      });
  });
});
