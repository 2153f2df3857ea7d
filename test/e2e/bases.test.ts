import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { loadWeights } from '../../src/ml/models/hugging-face.ts';
import { bytesOf } from '../../src/util/files.ts';
import { folderOf } from '../ml/models/bases.ts';
import { truncateToBfloat16, VOCABULARY, writeTinyBase } from '../ml/models/tiny-base.ts';
import { firstVariants } from '../soak.ts';
import { ROOT, runWarm, scratch, trainInOneProcess } from './command.ts';

const folder = scratch();
const novel = path.join(folder, 'emma.txt');
writeFileSync(novel, readFileSync(path.join(ROOT, 'data/austen/emma.txt'), 'utf8').slice(0, 30_000));

const train = async (name: string, content: object): Promise<Summary> => {
  const file = path.join(folder, `${name}.yaml`);
  const common = { data: novel, islands: 2, batch: 4, stop: { steps: 20 }, outer: { innerSteps: 10 } };
  const brief = { evaluation: { tokens: 512 }, sample: { tokens: 1 } };
  writeFileSync(file, JSON.stringify({ name, ...common, ...brief, ...content }));
  const { status, stdout, stderr } = await trainInOneProcess(file, folder);
  expect(status, stderr).toBe(0);
  return JSON.parse(stdout) as Summary;
};
const config = (run: string) =>
  JSON.parse(readFileSync(path.join(folder, 'runs', run, 'config.json'), 'utf8')) as Record<string, unknown>;

const makeBase = (name: string): void => writeTinyBase(name, path.join(folder, name));

describe.each(
  firstVariants<[string, object]>(1, [
    ['qwen3-biases', { num_hidden_layers: 2, head_dim: 8, attention_bias: true, num_key_value_heads: 1 }],
    ['gpt2-unscaled', { scale_attn_weights: false }],
    ['mistral-window', { sliding_window: 5, tie_word_embeddings: true }],
  ]),
)('two islands fine-tune the base model %s', (name, kept) => {
  beforeAll(() => makeBase(name));

  it("full fine-tuning uses the run's context length and a padded vocabulary, and preserves the architecture", async () => {
    const inner = { optimizer: 'adamw', rate: 0.01, warmUpSteps: 2 };
    const summary = await train(`${name}-whole`, { model: { base: name }, context: 4, inner });
    expect(summary.validationLoss.after!).toBeLessThan(summary.validationLoss.before! - 0.2);
    const { model_type, bos_token_id } = JSON.parse(readFileSync(path.join(folderOf(name), 'config.json'), 'utf8'));
    const positions = name.startsWith('gpt2') ? { n_positions: 16 } : { max_position_embeddings: 16 };
    const saved = { ...kept, ...positions, model_type, vocab_size: VOCABULARY, bos_token_id };
    expect(config(`${name}-whole`)).toMatchObject(saved);
    const measured = JSON.parse((await runWarm(['eval', `${name}-whole`, '--json'], folder)).stdout) as {
      loss: number;
    };
    expect(measured.loss).toBeCloseTo(summary.validationLoss.after!, 4);
  });

  it('LoRA sends the base model to the islands and merges the adapters into the saved model', async () => {
    const inner = { optimizer: 'adamw', rate: 0.02, warmUpSteps: 2 };
    const summary = await train(`${name}-lora`, { model: { base: name, lora: { rank: 2 } }, context: 4, inner });
    expect(summary.trainedParameters).toBeLessThan(summary.parameters / 2);
    expect(summary.validationLoss.after!).toBeLessThan(summary.validationLoss.before!);
    expect(config(`${name}-lora`)).toMatchObject(kept);
  });
});

it.each([
  ['llama-tied-mqa', 'int8'],
  ['llama-untied-mha', 'none'],
])('trains the embedding and head of %s beside LoRA, with quantization %s', async (name, quantization) => {
  makeBase(name);
  const model = { base: name, lora: { rank: 2, targets: ['q_proj', 'embed_tokens', 'lm_head'] }, quantization };
  const inner = { optimizer: 'adamw', rate: 0.02, warmUpSteps: 2 };
  const { validationLoss } = await train(name, { model, context: 4, inner });
  expect(validationLoss.after!).toBeLessThan(validationLoss.before! - 0.2);
  const [before, after] = [name, `runs/${name}`].map((each) => loadWeights(path.join(folder, each)).parameters);
  for (const [tensor, values] of before!)
    expect(values.join() !== after!.get(tensor)!.join(), tensor).toBe(/q_proj|embed_tokens|lm_head/.test(tensor));
});

describe('a base model in bfloat16', () => {
  it('is sent as stored and only once, and trains exactly like its float32 copy', async () => {
    makeBase('llama');
    const home = path.join(folder, 'halves');
    for (const type of ['BF16', 'F32']) {
      cpSync(path.join(folder, 'llama'), path.join(home, type), { recursive: true });
      truncateToBfloat16(path.join(home, type, 'model.safetensors'), type);
    }
    const runs = [];
    for (const [name, base] of Object.entries({ first: 'BF16', again: 'BF16', wide: 'F32' })) {
      const job = { name, data: novel, islands: 1, batch: 2, context: 4, stop: { steps: 2 }, sample: { tokens: 1 } };
      const file = path.join(home, `${name}.yaml`);
      writeFileSync(file, JSON.stringify({ ...job, model: { base, lora: { rank: 2 } }, evaluation: { tokens: 64 } }));
      const { status, stdout, stderr } = await trainInOneProcess(file, home);
      expect(status, stderr).toBe(0);
      const { receivedBytes } = (JSON.parse(stdout) as Summary).islandDetails[0]!;
      runs.push({ receivedBytes, model: readFileSync(path.join(home, 'runs', name, 'model.safetensors')) });
    }
    const [first, again, wide] = runs;
    const [halfBytes, wideBytes] = ['BF16', 'F32'].map((type) => bytesOf(path.join(home, type, 'model.safetensors')));
    expect(first!.receivedBytes - again!.receivedBytes).toBeGreaterThan(0.8 * halfBytes!);
    expect(first!.receivedBytes - again!.receivedBytes).toBeLessThan(1.2 * halfBytes!);
    expect([again!.model.equals(first!.model), wide!.model.equals(first!.model)]).toEqual([true, true]);
    const json = async (...args: string[]) => JSON.parse((await runWarm(['cache', ...args, '--json'], home)).stdout);
    expect((await json()).bases.map(({ bytes }: { bytes: number }) => bytes)).toEqual([wideBytes, halfBytes]);
    expect((await json('limit', '2.5')).maxBytes).toBe(2.5e9);
    expect((await json('clear')).freedBytes).toBe(halfBytes! + wideBytes!);
  });
});

describe('evaluating an external base model', () => {
  it('requires --data and evaluates on that text', async () => {
    makeBase('llama');
    const { stdout } = await runWarm(['eval', './llama', '--data', novel, '--tokens', '512', '--json'], folder);
    // Random weights give about the loss of a uniform distribution.
    expect(Math.abs((JSON.parse(stdout) as { loss: number }).loss - Math.log(VOCABULARY))).toBeLessThan(0.5);
    const { status, stderr } = await runWarm(['eval', './llama'], folder);
    expect([status, stderr]).toEqual([2, expect.stringMatching(/is not the folder of a run.*--data other\.txt/s)]);
  });

  it('computes bits per character over completions only, excluding prompts', async () => {
    makeBase('llama');
    const asked = path.join(folder, 'asked.jsonl');
    writeFileSync(asked, `${JSON.stringify({ prompt: 'abcdefgh', completion: 'xyz' })}\n`.repeat(50));
    const { stdout } = await runWarm(['eval', './llama', '--data', asked, '--json'], folder);
    const { loss, bitsPerCharacter } = JSON.parse(stdout) as Record<'loss' | 'bitsPerCharacter', number>;
    // One token per letter, plus the end-of-text token.
    expect(bitsPerCharacter).toBeCloseTo((loss / Math.LN2) * (4 / 3), 6);
  });
});

describe('rejects a context length that the base model does not support', () => {
  it.each([
    ['gpt2-unscaled', 17, /sequenceLength is 17, but the base model supports only 16 positions.*16 or less/s],
    ['mistral-window', 17, /sequenceLength is 17, but the base model supports only 16 positions/],
  ])('%s: %i', async (name, context, message) => {
    makeBase(name);
    const file = path.join(folder, 'long.yaml');
    writeFileSync(
      file,
      JSON.stringify({ data: novel, model: { base: name }, context, islands: 1, stop: { steps: 1 } }),
    );
    const { status, stderr } = await runWarm(['serve', file, '--port', '0'], folder);
    expect([status, stderr]).toEqual([2, expect.stringMatching(message)]);
  });
});
