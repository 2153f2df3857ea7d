import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { validationLines } from '../../bench/common/record-split.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { saveWeights } from '../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf } from '../../src/ml/models/model.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';
import { ROOT, run, scratch } from '../e2e/command.ts';
import { PYTHON } from '../pytorch/python.ts';

/** Runs train from files with the default packing and context. `transformers` and TRL then score their exports. */

const TEMPLATE = `{% for m in messages %}<|im_start|>{{ m.role + '\\n' }}{% if m.role == 'assistant' %}\
{% generation %}{{ m.content }}<|im_end|>{% endgeneration %}{% else %}{{ m.content }}<|im_end|>{% endif %}{{ '\\n' }}\
{% endfor %}{% if add_generation_prompt %}<|im_start|>{{ 'assistant\\n' }}{% endif %}`;

const answer = (content: string) => ({ role: 'assistant', content });
const question = (i: number) => ({ role: 'user', content: `Is pump ${i} on? `.repeat(1 + (i % 7)) });
const history = (i: number) => [...(i % 3 === 0 ? [question(i + 1), answer('Which?')] : []), question(i)];
const recordsOf = (make: (i: number) => object) => Array.from({ length: 50 }, (_, i) => make(i));
const RECORDS = {
  chats: recordsOf((i) => ({ messages: [...history(i), answer('It is on. '.repeat(1 + (i % 4)))] })),
  'chat-pairs': recordsOf((i) => ({ prompt: history(i), chosen: [answer(`Yes, ${i}.`)], rejected: [answer('No.')] })),
  // The prompt's final space merges with the first word of an answer.
  'text-pairs': recordsOf((i) => ({ prompt: question(i).content, chosen: 'the pump is on', rejected: `${i} is off` })),
};

describe.runIf(PYTHON !== undefined)('the validation of a fine-tune', () => {
  const folder = scratch();
  const write = (name: string, text: string): void => writeFileSync(path.join(folder, name), text);
  const summaryOf = (name: string): Summary =>
    JSON.parse(readFileSync(path.join(folder, 'runs', name, 'summary.json'), 'utf8'));
  let reference: Record<string, { readonly loss: number; readonly accuracy?: number }>;
  afterAll(() => rmSync(folder, { recursive: true }));

  function writeBase(): void {
    const fixture = path.join(ROOT, 'test/fixtures/tokenizers/qwen');
    const { vocabularySize } = loadFolderTokenizer(fixture).tokenizer;
    const model: LanguageConfig = {
      ...{ architecture: 'llama', vocabularySize, contextLength: 512, width: 32, layers: 2, heads: 4 },
      ...{ keyValueHeads: 2, hiddenWidth: 64, tied: true, ropeTheta: 10_000, normEpsilon: 1e-5 },
    };
    const specs = parametersOf(model).map((spec) =>
      spec.role === 'vector' ? spec : { ...spec, initial: { normal: 0.2 } },
    );
    saveWeights(path.join(folder, 'base'), { model, parameters: initializeParameters(specs, 1) });
    copyFileSync(path.join(fixture, 'tokenizer.json'), path.join(folder, 'base/tokenizer.json'));
    write('base/tokenizer_config.json', '{"tokenizer_class": "PreTrainedTokenizerFast", "eos_token": "<|endoftext|>"}');
    write('base/chat_template.jinja', TEMPLATE);
  }

  beforeAll(async () => {
    writeBase();
    for (const [name, records] of Object.entries(RECORDS)) {
      write(`${name}.jsonl`, records.map((record) => JSON.stringify(record)).join('\n'));
      const model = { base: './base', ...(name === 'text-pairs' ? {} : { lora: {} }) };
      const inner = { optimizer: 'adamw', rate: 0.002, precision: 'float32' };
      write(`${name}.yaml`, JSON.stringify({ model, data: `${name}.jsonl`, inner, batch: 4, stop: { steps: 6 } }));
      for (const args of [
        ['train', `${name}.yaml`],
        ['export', name, '--out', `${name}-export`],
      ]) {
        const { status, stderr } = await run(args, folder, { HELIOTROPE_PYTHON: PYTHON! });
        expect(status, stderr).toBe(0);
      }
    }
    const heldOut: [string, readonly object[]][] = [];
    for (const [name, all] of Object.entries(RECORDS)) {
      const lines = await validationLines(path.join(folder, 'base'), path.join(folder, `${name}.jsonl`), 0.1);
      heldOut.push([name, lines.map((line) => all[line]!)]);
    }
    const printed = execFileSync(PYTHON!, [path.join(import.meta.dirname, 'whole_records_reference.py')], {
      input: JSON.stringify(Object.fromEntries(heldOut)),
      cwd: folder,
      encoding: 'utf8',
    });
    reference = JSON.parse(printed.trim().split('\n').at(-1)!);
  }, 1_800_000);

  it('has the loss of transformers, one conversation at a time', () => {
    expect(summaryOf('chats').validationLoss.after).toBeCloseTo(reference.chats!.loss, 4);
  });

  it.each(['chat-pairs', 'text-pairs'])("has the loss and reward accuracy of TRL's DPOTrainer: %s", (name) => {
    const { validationLoss, accuracy, perplexity } = summaryOf(name);
    expect(validationLoss.before).toBeCloseTo(Math.LN2, 4);
    expect(validationLoss.after).toBeLessThan(0.68);
    expect(validationLoss.after).toBeCloseTo(reference[name]!.loss, 4);
    expect(accuracy!.after).toBeCloseTo(reference[name]!.accuracy!, 4);
    expect(perplexity).toBeNull();
  });
});
