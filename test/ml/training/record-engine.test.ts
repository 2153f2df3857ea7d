import { describe, expect, it } from 'vitest';
import { type Batch, tokenBatch } from '../../../src/data/batches.ts';
import { MASKED } from '../../../src/data/token-stream.ts';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { BENCHMARK_TRAINING } from '../../../src/ml/engine-choice/benchmark.ts';
import { type LanguageConfig, parametersOf } from '../../../src/ml/models/model.ts';
import { initializeParameters } from '../../../src/ml/tensor/parameters.ts';
import { lengthClasses, skipsPadding } from '../../../src/ml/training/fit-step.ts';
import { RecordEngine, type RecordEngineOptions } from '../../../src/ml/training/record-engine.ts';
import { Trainer, type TrainerOptions } from '../../../src/ml/training/trainer.ts';
import { seededRandom } from '../../../src/util/random.ts';

/**
 * The reference is the graph of fixed shape, with one record per row, which test/ml/pytorch.test.ts compares with
 * PyTorch. test/real/whole-records.test.ts compares packed records with `transformers` directly.
 */

const sizes = { vocabularySize: 50, contextLength: 72, width: 32, layers: 2, heads: 4 };
const gpt2: LanguageConfig = { architecture: 'gpt2', ...sizes };
const llama: LanguageConfig = {
  ...{ architecture: 'llama', ...sizes, keyValueHeads: 2, hiddenWidth: 48 },
  ...{ tied: true, ropeTheta: 100, normEpsilon: 1e-5 },
};
const adapted = { ...llama, lora: { rank: 2, alpha: 4, targets: ['q_proj', 'k_proj', 'v_proj', 'down_proj'] } };
const tokenRows = { modules: ['model.embed_tokens'], ids: [0, 3, 4, 9], scale: 2.5 };
const withRows = { ...adapted, lora: { ...adapted.lora, tokenRows } };

/** Records in which every third run of five tokens is a prompt, so that one of five tokens has no target. */
function rowsOf({ vocabularySize }: LanguageConfig, lengths: readonly number[]) {
  const random = seededRandom(...(lengths.slice(0, 1) as [number]));
  return lengths.map((length) =>
    Uint32Array.from({ length }, (_, i) => random.integer(vocabularySize) + (i % 15 < 5 ? MASKED : 0)),
  );
}

const batchOf = ({ contextLength }: LanguageConfig, rows: readonly Uint32Array[]) =>
  tokenBatch(rows, rows.length, contextLength);

/** A copy of `row` with another token at `position`. */
const branch = (row: Uint32Array, position: number): Uint32Array => row.with(position, row[position]! ^ 1);

/** Unrelated records, a duplicate, and records that branch at a target, in a prompt, and near the end of the context. */
function mixedBatches(model: LanguageConfig): readonly Batch[] {
  const [first, second] = [rowsOf(model, [23, 5, model.contextLength + 1]), rowsOf(model, [6, 48, 11])];
  // Like a later turn of a conversation, this record has an earlier answer in its prompt.
  const later = branch(second[1]!, 32).map((token, i) => (i < 30 ? token | MASKED : token));
  const related = [first[0]!, branch(first[0]!, 8), branch(first[0]!, 22), later, second[1]!.slice(0, 10)];
  const rows = [...first, ...second, ...related, branch(first[2]!, model.contextLength - 20)];
  return [0, 3, 6, 9].map((from) => batchOf(model, rows.slice(from, from + 3)));
}

async function train(model: LanguageConfig, options: Partial<TrainerOptions>) {
  // Large weights make attention and positions matter.
  const specs = parametersOf(model).map((spec) =>
    spec.role === 'vector' ? spec : { ...spec, initial: { normal: 0.2 } },
  );
  const trainer = await Trainer.create(
    { ...BENCHMARK_TRAINING, model, batchSize: 3, microBatches: 4, runtime: nodeRuntime(), threads: 1, ...options },
    initializeParameters(specs, 1),
  );
  const batches = mixedBatches(model);
  const { lossSum, tokens } = await trainer.evaluate(batches);
  const { loss, gradNorm, tokens: trained } = await trainer.step(...batches);
  // After one step, the optimizer state is a function of each gradient.
  const moments = [...(await trainer.save()).moments].map(([name, data]) => [name, data.slice()] as const);
  await trainer.release();
  return new Map([
    ['figures', Float32Array.of(lossSum / tokens, loss, gradNorm)],
    ['tokens', Float32Array.of(tokens, trained)],
    ...moments,
  ]);
}

const norm = (x: Float32Array): number => Math.sqrt(x.reduce((sum, each) => sum + each * each, 0));
const privacy = { clip: 0.5, rows: 3, expected: 12, addNoise: () => {} };

it.each<[string, LanguageConfig, Partial<TrainerOptions>, number]>([
  ['grouped queries', llama, {}, 1e-4],
  ['learned positions, dropout and label smoothing', gpt2, { dropout: 0.2, labelSmoothing: 0.1 }, 1e-4],
  ['recomputed dropout', adapted, { dropout: 0.2, recompute: true }, 1e-4],
  ['a large vocabulary', { ...llama, layers: 1, vocabularySize: 2 ** 15 }, {}, 1e-4],
  ['a long record', { ...llama, heads: 2, keyValueHeads: 1, contextLength: 1300 }, {}, 1e-4],
  ['a long record in little memory', { ...llama, contextLength: 400 }, { freeBytes: 0 }, 1e-4],
  ['short rows of a wide model', { ...adapted, layers: 1, width: 512, contextLength: 48 }, {}, 1e-4],
  ['learned positions and label smoothing', gpt2, { labelSmoothing: 0.1 }, 1e-4],
  ['DP-SGD', llama, { privacy }, 1e-4],
  ['token rows', withRows, { labelSmoothing: 0.1 }, 1e-4],
  ['token rows of a large vocabulary', { ...withRows, layers: 1, vocabularySize: 2 ** 15 }, {}, 1e-4],
  ['token rows and DP-SGD', withRows, { privacy }, 1e-4],
  // Both sides round their gradients, to 7 and 11 bits.
  ['token rows of an int8 base', withRows, { quantization: 'int8' }, 0.1],
  ['an int8 base', adapted, { quantization: 'int8' }, 0.1],
  ['a recomputed int8 base', adapted, { quantization: 'int8', recompute: true }, 0.1],
  ['float16', llama, { precision: 'float16' }, 0.02],
])('packed records have the losses and gradients of one record per row, with %s', async (_, model, options, bound) => {
  const packed = await train(model, { ...options, records: true });
  for (const [name, expected] of await train(model, options))
    expect(norm(packed.get(name)!.map((x, i) => x - expected[i]!)) / norm(expected), name).toBeLessThan(bound);
});

it('computes neither padding nor the head for prompts, and compiles one graph for all short records', async () => {
  const model = { ...llama, contextLength: 8000 };
  const engine = new RecordEngine({ runtime: nodeRuntime(), model, threads: 1 });
  const passes = await Array.fromAsync(engine.training([batchOf(model, rowsOf(model, [101, 5, 901, 101]))], 0, 0));
  await engine.release();
  // 600 and 132 targets, in multiples of 32.
  expect(passes.map(({ feeds }) => [feeds.input!.size, feeds.targets!.size])).toEqual([
    [900, 608],
    [200, 160],
  ]);
  expect(passes[0]!.session).toBe(passes[1]!.session);
});

/** The tokens of each pass. The graphs are not compiled. */
async function passSizes(model: LanguageConfig, rows: readonly Uint32Array[], more: Partial<RecordEngineOptions> = {}) {
  const runtime = { ...nodeRuntime(), compile: async () => ({ run: async () => ({}), release: async () => {} }) };
  const engine = new RecordEngine({ runtime, model, threads: 1, batchSize: rows.length, ...more });
  const sizes = async (passes: ReturnType<typeof engine.validation>) =>
    (await Array.fromAsync(passes)).map(({ feeds }) => feeds.input!.size);
  const batch = batchOf(model, rows);
  return { training: await sizes(engine.training([batch], 0, 0)), validation: await sizes(engine.validation(batch)) };
}

/** A record of `prompt` masked tokens with the id `system`, and 21 more with the id `own`, of which 20 are inputs. */
const chat = (system: number, prompt: number, own: number): Uint32Array =>
  Uint32Array.from({ length: prompt + 21 }, (_, i) => (i < prompt ? system + MASKED : own + (i > prompt ? 0 : MASKED)));

describe('a common prefix', () => {
  const model = { ...llama, layers: 1, width: 512, contextLength: 304 };
  const chats = [1, 2, 3, 4, 5, 6].map((own) => chat(10, 200, own));

  it('counts once towards the size of a pack, in training and in validation', async () => {
    expect(await passSizes(model, chats)).toEqual({ training: [200 + 6 * 20], validation: [200 + 6 * 20] });
  });

  it('brings its records together from anywhere in the batch', async () => {
    const rows = [1, 2, 3, 4, 5, 6].map((own) => chat(10 + (own % 2), 280, own));
    expect((await passSizes(model, rows)).training).toEqual([280 + 3 * 20, 280 + 3 * 20]);
  });

  it('makes a pack longer than the context, if the memory allows it', async () => {
    const long = { ...model, contextLength: 1020 };
    const rows = [1, 2, 3, 4].map((own) => chat(10, 1000, own));
    expect((await passSizes(long, rows)).training).toEqual([1000 + 4 * 20]);
    expect((await passSizes(long, rows, { freeBytes: 0 })).training).toEqual(Array(4).fill(1020));
  });

  it('is not shared if it saves less than the longer attention costs', async () => {
    const rows = [1, 2].map((own) => chat(own, 280, own).fill(10 + MASKED, 0, 4));
    expect((await passSizes(model, rows)).training).toEqual([300, 300]);
  });

  it('is shared only in validation with dropout or DP-SGD', async () => {
    expect(await passSizes(model, chats, { dropout: 0.1 })).toEqual({ training: [440, 440, 440], validation: [320] });
    expect(await passSizes(model, chats, { clipExamples: 1 })).toEqual({
      training: Array(6).fill(220),
      validation: [320],
    });
  });

  it('is shared in short rows only for a wide model', () => {
    const step = { model: { ...model, contextLength: 48 }, batchSize: 8, records: true };
    const others = [
      { ...step, model: { ...step.model, width: 128 } },
      { ...step, dropout: 0.1 },
      { ...step, privacy },
    ];
    expect([step, ...others].map(skipsPadding)).toEqual([true, false, false, false]);
  });
});

it('recomputes only for the records that do not fit otherwise', () => {
  const smolLm2 = { width: 576, layers: 30, heads: 9, hiddenWidth: 1536, vocabularySize: 49_152, contextLength: 8192 };
  const classes = lengthClasses({ ...llama, ...smolLm2 }, { freeBytes: 8e9 });
  expect(classes.map(({ maxTokens, recompute }) => [maxTokens, recompute])).toEqual([
    [1280, false],
    [2560, false],
    [5120, true],
    [8192, true],
  ]);
});
