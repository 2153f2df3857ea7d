import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { batchesOf, evaluationBatches } from '../../src/data/batches.ts';
import { exampleBatchesOf, exampleEvaluationBatches, rowsOfSet } from '../../src/data/examples.ts';
import { streamOf } from '../../src/data/token-stream.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { seedOf } from '../../src/island/trainer/local-trainer.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { type DataSizes, modelOf, trainingOf } from '../../src/ml/layout/layout.ts';
import { type ModelConfig, parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters, type ParameterSpec } from '../../src/ml/tensor/parameters.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';
import { seededRandom } from '../../src/util/random.ts';

/** Reference losses for other engines: small runs whose data and initial parameters follow from a formula. */

const VOCABULARY = 64;
export const ISLAND = 'attic';

/** Synthetic text in which each token mostly follows from the previous one. @param seed the seed of the data split */
function tokens(length: number, seed: number): Uint32Array {
  const random = seededRandom(seed);
  let token = 0;
  return Uint32Array.from({ length }, () => {
    token = random.uniform() < 0.8 ? (5 * token + 3) % VOCABULARY : random.integer(VOCABULARY);
    return token;
  });
}

/**
 * Random rows. The class is the argmax of the first three features; the regression targets are a sum and a difference.
 */
function examples(count: number, shape: readonly number[], numeric: boolean, seed: number) {
  const random = seededRandom(seed);
  const size = shape.reduce((product, d) => product * d, 1);
  const features = Float32Array.from({ length: count * size }, () => 2 * random.uniform() - 1);
  const first = (row: number): readonly number[] => [...features.subarray(row * size, row * size + 3)];
  const rows = Array.from({ length: count }, (_, row) => first(row));
  const targets = numeric
    ? Float64Array.from(rows.flatMap(([a, b]) => [a! + b!, a! - b!]))
    : BigInt64Array.from(rows, (row) => BigInt(row.indexOf(Math.max(...row))));
  return rowsOfSet({ count, shape, features, targets, outputs: numeric ? 2 : 3 });
}

const BASE = {
  vocab_size: VOCABULARY,
  hidden_size: 16,
  intermediate_size: 24,
  num_hidden_layers: 2,
  num_attention_heads: 4,
  num_key_value_heads: 2,
  head_dim: 4,
  max_position_embeddings: 32,
};
const TINY = { layers: 2, width: 32, heads: 4 } as const;
/** The settings of each run, and the number of steps recorded. */
export const RUNS: readonly { readonly name: string; readonly steps: number; readonly run: object }[] = [
  { name: 'llama, 200 steps', steps: 200, run: { model: { ...TINY, keyValueHeads: 2 }, stop: { steps: 200 } } },
  { name: 'llama, adamw, wsd', steps: 6, run: { model: TINY, inner: { optimizer: 'adamw', schedule: 'wsd' } } },
  {
    name: 'llama, without an end',
    steps: 6,
    run: { model: TINY, inner: { holdSteps: 3, warmUpSteps: 2 }, stop: { steps: 'endless' } },
  },
  {
    name: 'llama, sgd, untied, by group of parameters',
    steps: 6,
    run: {
      model: { ...TINY, tied: false },
      inner: { optimizer: 'sgd', weightDecay: { matrix: 0.1, embedding: 0.2, vector: 0.3 }, schedule: 'constant' },
    },
  },
  {
    name: 'gpt2, muon, dropout, micro-batches, smoothed labels, pulled',
    steps: 6,
    run: {
      model: { architecture: 'gpt2', ...TINY },
      inner: { dropout: 0.2, microBatches: 2, labelSmoothing: 0.1, clipNorm: 0.5, newtonSchulzSteps: 2 },
      outer: { strategy: 'diloco', proximal: 0.1 },
    },
  },
  {
    name: 'qwen3 with adapters',
    steps: 6,
    run: {
      model: { architecture: 'base', base: './base', config: { model_type: 'qwen3', ...BASE }, lora: { rank: 2 } },
    },
  },
  {
    name: 'mlp',
    steps: 6,
    run: { data: 'table', model: { architecture: 'mlp', hidden: [8, 6] }, inner: { optimizer: 'muon', dropout: 0.2 } },
  },
  {
    name: 'mlp, regression',
    steps: 6,
    run: { data: 'table', model: { architecture: 'mlp', task: 'regression' }, inner: { optimizer: 'muon' } },
  },
  { name: 'cnn', steps: 6, run: { data: 'images', model: { architecture: 'cnn', stages: [8, 16] } } },
  {
    name: 'llama, slow momentum',
    steps: 6,
    run: { model: TINY, inner: { slowMomentum: { halfLifeSteps: 4, share: 0.8 } } },
  },
];

const DATA = {
  table: { table: 'rows.csv', target: 'y' },
  images: { images: 'images', labels: 'labels' },
} as const;

export function jobOf(run: object): Job {
  const { data } = run as { readonly data?: keyof typeof DATA };
  const shared = {
    name: 'reference',
    batch: 4,
    context: 16,
    islands: 1,
    evaluation: { tokens: 256 },
    stop: { steps: 10 },
  };
  const warmUp = { inner: { warmUpSteps: 2, ...(run as { readonly inner?: object }).inner } };
  const file = { ...shared, ...run, ...warmUp, data: data === undefined ? 'text.txt' : DATA[data] };
  const job = resolveJob(parseRunFile(JSON.stringify(file), 'reference.yaml'), 'reference');
  // Without hand-over, the seed depends on the island's name, which the reference also checks.
  const { handOver: _, ...outer } = job.outer;
  return { ...job, outer };
}

export function dataOf(job: Job, seed: number) {
  const rows = job.batch / job.inner.microBatches;
  if ('paths' in job.data) {
    const [training, heldOut] = [streamOf(tokens(6_000, 1)), streamOf(tokens(600, 2))];
    return {
      sizes: { kind: 'text', vocabularySize: VOCABULARY } as DataSizes,
      batches: batchesOf(training, rows, job.context, seed),
      heldOut: evaluationBatches(heldOut, rows, job.context, job.evaluation.tokens),
    };
  }
  const shape = job.model.architecture === 'cnn' ? [2, 8, 4] : [5];
  const [training, heldOut] = [50, 10].map((count, i) =>
    examples(count, shape, job.model.task === 'regression', i + 1),
  );
  const all = (count: number): Uint32Array => Uint32Array.from({ length: count }, (_, i) => i);
  return {
    sizes: { kind: 'examples', shape, outputs: training!.outputs } as DataSizes,
    batches: exampleBatchesOf(training!, all(50), rows, seed),
    heldOut: exampleEvaluationBatches(heldOut!, all(10), rows, job.evaluation.tokens),
  };
}

/** Adapters start with B = 0, which gives A no gradient, so zero initializers are replaced with random ones. */
export const specsOf = (model: ModelConfig): readonly ParameterSpec[] =>
  parametersOf(model).map((spec) => (spec.initial === 'zeros' ? { ...spec, initial: { normal: 0.1 } } : spec));

async function losses(job: Job, steps: number) {
  const seed = await seedOf(job, ISLAND);
  const { sizes, batches, heldOut } = dataOf(job, seed);
  const model = modelOf(job, sizes);
  const options = { ...trainingOf(job, model), seed, runtime: nodeRuntime(), threads: 1 };
  const trainer = await Trainer.create(options, initializeParameters(specsOf(model), 1));
  const { microBatches } = job.inner;
  const results = [];
  for (let step = 0; step < steps; step++)
    results.push(
      await trainer.step(...Array.from({ length: microBatches }, (_, i) => batches(step * microBatches + i))),
    );
  const { lossSum, tokens: count, correct } = await trainer.evaluate(heldOut);
  await trainer.release();
  const rounded = (x: number): number => Number(x.toPrecision(7));
  return {
    parameters: specsOf(model).map(({ name, shape, initial, frozen = false }) => ({
      name,
      shape,
      initial,
      frozen,
    })),
    losses: results.map(({ loss }) => rounded(loss)),
    gradNorms: results.map(({ gradNorm }) => rounded(gradNorm)),
    heldOut: { loss: rounded(lossSum / count), tokens: count, ...(correct === undefined ? {} : { correct }) },
  };
}

export async function trainingReference() {
  const runs = [];
  for (const { name, steps, run } of RUNS) {
    const job = jobOf(run);
    runs.push({ name, job, ...(await losses(job, steps)) });
  }
  return { island: ISLAND, vocabulary: VOCABULARY, runs };
}
