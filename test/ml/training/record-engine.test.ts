import { expect, it } from 'vitest';
import { tokenBatch } from '../../../src/data/batches.ts';
import { MASKED } from '../../../src/data/token-stream.ts';
import { BENCHMARK_TRAINING } from '../../../src/engine-choice/benchmark.ts';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { type LanguageConfig, parametersOf } from '../../../src/ml/models/model.ts';
import { initializeParameters } from '../../../src/ml/tensor/parameters.ts';
import { lengthClasses } from '../../../src/ml/training/fit-step.ts';
import { RecordEngine } from '../../../src/ml/training/record-engine.ts';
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

/** Records in which every third run of five tokens is a prompt, so that one of five tokens has no target. */
function batchOf({ vocabularySize, contextLength }: LanguageConfig, lengths: readonly number[]) {
  const random = seededRandom(...(lengths.slice(0, 1) as [number]));
  const rows = lengths.map((length) =>
    Uint32Array.from({ length }, (_, i) => random.integer(vocabularySize) + (i % 15 < 5 ? MASKED : 0)),
  );
  return tokenBatch(rows, lengths.length, contextLength);
}

async function train(model: LanguageConfig, options: Partial<TrainerOptions>) {
  // Large weights make attention and positions matter.
  const specs = parametersOf(model).map((spec) =>
    spec.role === 'vector' ? spec : { ...spec, initial: { normal: 0.2 } },
  );
  const trainer = await Trainer.create(
    { ...BENCHMARK_TRAINING, model, batchSize: 3, microBatches: 2, runtime: nodeRuntime(), threads: 1, ...options },
    initializeParameters(specs, 1),
  );
  const batches = [batchOf(model, [23, 5, model.contextLength + 1]), batchOf(model, [6, 48, 11])];
  const { lossSum, tokens } = await trainer.evaluate(batches);
  const { loss, gradNorm } = await trainer.step(...batches);
  // After one step, the optimizer state is a function of each gradient.
  const moments = [...(await trainer.save()).moments].map(([name, data]) => [name, data.slice()] as const);
  await trainer.release();
  return new Map([['figures', Float32Array.of(lossSum / tokens, loss, gradNorm)], ...moments]);
}

const norm = (x: Float32Array): number => Math.sqrt(x.reduce((sum, each) => sum + each * each, 0));
const privacy = { clip: 0.5, rows: 3, expected: 6, addNoise: () => {} };

it.each<[string, LanguageConfig, Partial<TrainerOptions>, number]>([
  ['grouped queries', llama, {}, 1e-4],
  ['learned positions, dropout and label smoothing', gpt2, { dropout: 0.2, labelSmoothing: 0.1 }, 1e-4],
  ['recomputed dropout', adapted, { dropout: 0.2, recompute: true }, 1e-4],
  ['a large vocabulary', { ...llama, layers: 1, vocabularySize: 2 ** 15 }, {}, 1e-4],
  ['a long record', { ...llama, heads: 2, keyValueHeads: 1, contextLength: 1300 }, {}, 1e-4],
  ['a long record in little memory', { ...llama, contextLength: 400 }, { freeBytes: 0 }, 1e-4],
  ['DP-SGD', llama, { privacy }, 1e-4],
  // Both sides round their gradients, to 7 and 11 bits.
  ['an int8 base', adapted, { quantization: 'int8' }, 0.1],
  ['float16', llama, { precision: 'float16' }, 0.02],
])('packed records have the losses and gradients of one record per row, with %s', async (_, model, options, bound) => {
  const packed = await train(model, { ...options, records: true });
  for (const [name, expected] of await train(model, options))
    expect(norm(packed.get(name)!.map((x, i) => x - expected[i]!)) / norm(expected), name).toBeLessThan(bound);
});

it('computes neither padding nor the head for prompts, and compiles one graph for all short records', async () => {
  const model = { ...llama, contextLength: 8000 };
  const engine = new RecordEngine({ runtime: nodeRuntime(), model, threads: 1 });
  const passes = await Array.fromAsync(engine.training([batchOf(model, [101, 5, 901, 101])], 0, 0));
  await engine.release();
  // 600 and 132 targets, in multiples of 32.
  expect(passes.map(({ feeds }) => [feeds.input!.size, feeds.targets!.size])).toEqual([
    [900, 608],
    [200, 160],
  ]);
  expect(passes[0]!.session).toBe(passes[1]!.session);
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
