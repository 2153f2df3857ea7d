import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { baseStorageSchema } from '../../src/exchange/protocol/base-storage.ts';
import { withDequantizedBase } from '../../src/ml/models/dequantized-base.ts';
import { loadWeights } from '../../src/ml/models/hugging-face.ts';
import type { LanguageConfig } from '../../src/ml/models/model.ts';
import type { BaseStorage } from '../../src/ml/models/quantization.ts';
import { readSafetensors } from '../../src/ml/tensor/safetensors.ts';
import { scratch } from '../e2e/command.ts';
import { forkedPython, PYTHON } from './python.ts';

describe.skipIf(PYTHON === undefined)("the host's dequantized base", () => {
  const folder = scratch();
  beforeAll(() => {
    execFileSync(forkedPython(), [path.join(import.meta.dirname, 'dequantized_base.py'), folder], { stdio: 'pipe' });
  }, 300_000);

  /** The number of the host's weights that differ from those in a file, by tensor. Others must be left as stored. */
  function differences(
    storage: BaseStorage,
    file: string,
    isComplete: boolean,
  ): readonly (readonly [string, number])[] {
    const { model, parameters } = loadWeights(path.join(folder, 'base'));
    const adapted = { ...(model as LanguageConfig), lora: { rank: 2, alpha: 2, targets: ['q_proj'] } };
    const ours = withDequantizedBase(adapted, parameters, storage);
    const theirs = readSafetensors(readFileSync(path.join(folder, file)), file);
    expect([...theirs.shapes.keys()].filter((name) => !parameters.has(name))).toEqual([]);
    expect(theirs.shapes.size).toBeGreaterThanOrEqual(16);
    return [...(isComplete ? parameters : theirs.shapes).keys()]
      .map((name) => {
        const expected = theirs.shapes.has(name) ? theirs.read(name) : parameters.get(name)!;
        return [name, ours.get(name)!.filter((value, i) => value !== expected[i]).length] as const;
      })
      .filter(([, count]) => count > 0);
  }

  it.each(['int8', 'nf4'] as const)('has the bits of a PyTorch island in %s, with experts and routers', (format) => {
    const reported = baseStorageSchema.parse(JSON.parse(readFileSync(path.join(folder, `${format}.json`), 'utf8')));
    expect(reported).toEqual({ format, unquantized: ['model.layers.*.mlp.gate.weight'] });
    expect(differences(reported, `${format}.safetensors`, true)).toEqual([]);
    // As for an island that reports nothing.
    expect(differences({ format }, `${format}.safetensors`, true)).toEqual([]);
  });

  it('has the bits of bitsandbytes in NF4', () => {
    expect(differences({ format: 'nf4' }, 'bitsandbytes.safetensors', false)).toEqual([]);
  });
});
