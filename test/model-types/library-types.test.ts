/**
 * Takes tiny random checkpoints of the library's own causal types along the whole path: `save_pretrained`, the host's
 * reader, LoRA steps and decoding on an island, and both exports. `MODEL_TYPES=a,b` selects types for the soak.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { openModel } from '../../src/coordinator/config/model-chain.ts';
import { resolveLora } from '../../src/coordinator/run/prepare/lora-settings.ts';
import { modelSchema } from '../../src/exchange/protocol/run-file/model.ts';
import { baseModelOf, jobModelOf } from '../../src/ml/layout/layout.ts';
import { mergeAdapters, saveAdapter } from '../../src/ml/models/adapter.ts';
import { saveWeights, withoutLora } from '../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, loraTargetsOf, modelForContext, parametersOf } from '../../src/ml/models/model.ts';
import { originOf } from '../../src/ml/models/origin.ts';
import library from '../../src/ml/models/transformers-types.json' with { type: 'json' };
import { initializeParameters, type ParameterArrays, trainable } from '../../src/ml/tensor/parameters.ts';
import { openSafetensors, writeSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { joinArrays, LazyArrays, sourceOf } from '../../src/ml/tensor/tensor-source.ts';
import { HelioError } from '../../src/util/errors.ts';
import { PYTHON } from '../pytorch/python.ts';
import { IS_SOAK } from '../soak.ts';
import { PythonSide, StepError } from './python-side.ts';

const TARGET_SHARE = 0.8;
/** As in python/tests/builtin/tiny_bases.py. */
const CONTEXT = 100;

/** The host reads both exports again, as `eval` does. */
function expectSameWeights(merged: string, adapter: string): void {
  const [ofMerged, ofAdapter] = [openModel(merged), openModel(adapter)];
  for (const [name, values] of ofMerged.parameters) {
    const others = ofAdapter.parameters.get(name)!;
    expect(
      values.every((value, i) => Math.abs(value - others[i]!) < 1e-4 || value === others[i]),
      name,
    ).toBe(true);
  }
  for (const each of [ofMerged, ofAdapter]) each.close();
}

describe.skipIf(PYTHON === undefined)('the causal model types of transformers', () => {
  let python: PythonSide;
  beforeAll(() => {
    python = new PythonSide();
  });
  afterAll(() => python.close());

  /** @returns a remark on a type that trains */
  async function trainAndExport(type: string, folder: string): Promise<string> {
    const at = (name: string): string => path.join(folder, name);
    await python.ask('make', type, folder);
    const opened = openModel(at('base'));
    try {
      const job = jobModelOf(modelForContext(opened.model as LanguageConfig, CONTEXT));
      const base = baseModelOf(modelSchema.parse({ architecture: 'base', base: 'base', ...job }));
      const { lora } = resolveLora({ rank: 2, alpha: 64, targets: 'all-linear' }, base);
      const sent = modelSchema.parse({ architecture: 'base', base: 'base', ...job, lora });
      const model = { ...base, lora: { ...lora, targets: (lora.targets as string[]) ?? loraTargetsOf(base) } };
      const adapters = trainable(parametersOf(model));
      const write = (file: string, specs: typeof adapters, arrays: ParameterArrays): void =>
        writeSafetensors(at(file), new Map(specs.map(({ name, shape }) => [name, sourceOf(arrays, name, shape)])));
      writeFileSync(at('model.json'), JSON.stringify(sent));
      write('wire.safetensors', parametersOf(base), opened.parameters);
      write('initial.safetensors', adapters, initializeParameters(adapters, 1));
      const remark = await python.ask<string>('train', type, folder);

      const file = openSafetensors(at('trained.safetensors'));
      const parameters = joinArrays(opened.parameters, new Map(new LazyArrays(file.tensors)));
      file.close();
      const origin = originOf(opened.parameters);
      saveWeights(at('merged'), { model: withoutLora(model), parameters: mergeAdapters(model, parameters), origin });
      saveAdapter(at('adapter'), model, parameters, at('base'), origin);
      await python.ask('check_merged', type, folder);
      expectSameWeights(at('merged'), at('adapter'));
      await python.ask('check_adapter', type, folder);
      return remark;
    } finally {
      opened.close();
    }
  }

  async function outcomeOf(type: string): Promise<readonly [outcome: string, detail: string]> {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-type-'));
    try {
      return ['trains', await trainAndExport(type, folder)];
    } catch (error) {
      if (error instanceof HelioError) return ['refused', error.what.replaceAll(folder, '')];
      if (!(error instanceof StepError)) return ['WRONG', String(error)];
      // Without a checkpoint from the library, a type counts as one that does not train.
      return [error.isRefusal ? 'refused' : error.step === 'make' ? 'untested' : 'WRONG', error.message];
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  }

  const typesOfLibrary = () => python.ask<{ version: string; types: Record<string, string | null> }>('types');

  it('are described to the host by the installed version', async () => {
    const { version, types } = await typesOfLibrary();
    const described = [...library.encoders, ...Object.keys({ ...library.types, ...library.wrappers })];
    expect(library.version).toBe(version);
    expect(described).toEqual(expect.arrayContaining(Object.keys(types)));
  }, 120_000);

  // Fused experts with a router loss, Mamba-2 with renamed tensors, a head with a bias, and other module names.
  it.each(['mixtral', 'granitemoehybrid', 'phi', 'bloom'])(
    'include %s',
    async (type) => {
      expect(await python.ask('describe', type)).toEqual(Reflect.get(library.types, type));
      expect(await outcomeOf(type)).toEqual(['trains', '']);
    },
    120_000,
  );

  it.runIf(IS_SOAK)(
    '[soak] train, for at least 80 % of the decoder-only types, and are otherwise refused',
    async () => {
      const print = (line: string) => process.stdout.write(`${line}\n`);
      const all = Object.entries((await typesOfLibrary()).types);
      for (const [reason, group] of Map.groupBy(all, ([, each]) => each))
        if (reason !== null) print(`excluded as ${reason} (${group.length}): ${group.map(([type]) => type).join(' ')}`);
      const types = process.env.MODEL_TYPES?.split(',') ?? all.filter(([, each]) => !each).map(([type]) => type);
      const outcomes = new Map<string, string>();
      for (const type of types) {
        const [outcome, detail] = await outcomeOf(type);
        outcomes.set(type, outcome);
        print(`${type.padEnd(26)} ${outcome.padEnd(8)} ${detail}`);
      }
      const having = (outcome: string) => types.filter((type) => outcomes.get(type) === outcome);
      const share = having('trains').length / types.length;
      const rest = `${having('refused').length} refused, ${having('untested').length} untested`;
      print(`${having('trains').length} of ${types.length} types train (${(100 * share).toFixed(1)} %); ${rest}`);
      expect(having('WRONG')).toEqual([]);
      expect(share).toBeGreaterThanOrEqual(TARGET_SHARE);
    },
    3_600_000,
  );
});
