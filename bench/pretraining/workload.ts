import type { Link } from '../common/throttle.ts';
import { fileOf, SOURCES } from './corpus.ts';

interface Model {
  readonly layers: number;
  readonly hiddenSize: number;
  readonly heads: number;
  readonly vocabularySize: number;
}

export interface Workload {
  readonly model: Model;
  readonly sequenceLength: number;
  /** Sequences of all islands together. */
  readonly rows: number;
  /** Keeps the short form from ending before its later islands have started. */
  readonly minStepMs: number;
}

/** The product's default. */
export const BATCH_SIZE = 8;

export const FULL: Workload = {
  model: { layers: 4, hiddenSize: 320, heads: 5, vocabularySize: 8_192 },
  ...{ sequenceLength: 256, rows: 19_584, minStepMs: 0 },
};
export const SHORT: Workload = {
  model: { layers: 1, hiddenSize: 64, heads: 2, vocabularySize: 512 },
  ...{ sequenceLength: 32, rows: 12_800, minStepMs: 150 },
};

export interface Island {
  /** A step takes this many times as long as on the fastest island. */
  readonly slowdown: number;
  readonly link?: Link;
}

const home = (slowdown: number, upMbitsPerS: number, roundTripMs: number): Island => ({
  slowdown,
  link: { bitsPerS: 1e6 * upMbitsPerS, downBitsPerS: 5e6 * upMbitsPerS, roundTripMs, loss: 0.001 },
});

export interface Stage {
  /** The share of the run's tokens after which the stage begins. */
  readonly from: number;
  /** Indices of the islands that run. */
  readonly present: readonly number[];
  /** Whether the islands that go are killed. Otherwise they are interrupted, as with Ctrl+C. */
  readonly kills?: boolean;
  readonly killsHost?: boolean;
}

export interface Fleet {
  readonly islands: readonly Island[];
  readonly stages: readonly Stage[];
  readonly threads?: number;
}

export const VOLUNTEERS: Fleet = {
  islands: [
    ...[home(1, 40, 30), home(2, 20, 80), home(1.5, 20, 120), home(3, 10, 60)],
    ...[home(1, 20, 150), home(4, 10, 80), home(2, 40, 40), home(1.5, 10, 200)],
  ],
  stages: [
    { from: 0, present: [0, 1, 2, 3] },
    { from: 0.1, present: [0, 1, 2, 3, 4, 5] },
    { from: 0.28, present: [0, 2, 3, 4, 5], kills: true },
    { from: 0.38, present: [2, 3, 4, 5] },
    { from: 0.42, present: [2, 3, 4, 5, 6] },
    { from: 0.52, present: [2, 3, 4, 5, 6], killsHost: true },
    { from: 0.6, present: [2, 4, 6], kills: true },
    { from: 0.66, present: [4, 6] },
    { from: 0.74, present: [1, 4, 6, 7] },
    { from: 0.9, present: [1, 6, 7], kills: true },
  ],
  threads: 1,
};

/** The islands' global batch, as a mean over the run's tokens. */
export const BASELINE_BATCH_SIZE = Math.floor(
  BATCH_SIZE *
    VOLUNTEERS.stages.reduce(
      (sum, { from, present }, i, all) => sum + present.length * ((all[i + 1]?.from ?? 1) - from),
      0,
    ),
);

export const ONE_MACHINE: Fleet = { islands: [{ slowdown: 1 }], stages: [{ from: 0, present: [0] }] };

interface Training {
  readonly islands: number;
  readonly batchSize: number;
  /** Default: the product's. */
  readonly inner?: object;
}

/** The run anneals on more speeches in its last fifth, as the learning rate decays. It sets no `outer` key. */
export function runFileOf(workload: Workload, corpus: string, { islands, batchSize, inner }: Training) {
  const { rows, sequenceLength } = workload;
  const { vocabularySize, ...size } = workload.model;
  const model = { ...size, tieEmbeddings: false };
  const weights = { speeches: 0.39, dictionary: 0.61 };
  return {
    ...{ model, tokenizer: { vocabularySize }, sequenceLength, batchSize, islands },
    data: {
      sources: SOURCES.map((name) => ({
        ...{ name, weight: weights[name] },
        ...{ paths: fileOf(corpus, name, 'train'), validation: fileOf(corpus, name, 'validation') },
      })),
      phases: [{ startTokens: Math.round(0.8 * rows) * sequenceLength, weights: { speeches: 0.5, dictionary: 0.5 } }],
    },
    inner: { schedule: 'wsd', ...inner },
    stop: { totalSteps: Math.ceil(rows / batchSize) },
  };
}

/** One machine. A trial whose learning rate is too high trains to its end, and is ranked by its loss. */
export function baselineRunFileOf(
  workload: Workload,
  corpus: string,
  rates: { readonly learningRate: number; readonly adamLearningRate: number },
): object {
  // Micro-batches of two sequences fit the CPU's cache, and give the same gradient.
  const inner = { ...rates, microBatches: BASELINE_BATCH_SIZE / 2 };
  const runFile = runFileOf(workload, corpus, { islands: 1, batchSize: BASELINE_BATCH_SIZE, inner });
  return { ...runFile, stop: { ...runFile.stop, divergence: false } };
}
