/** Turns batches into runs of compiled graphs. This file has the fixed shapes; `record-engine.ts` has the dynamic ones. */
import { type Batch, splitBatch } from '../../data/batches.ts';
import { seededRandom } from '../../util/random.ts';
import type { Graph } from '../engine/graph.ts';
import {
  type CompileOptions,
  type Feeds,
  floatTensor,
  intTensor,
  type Runtime,
  type Session,
  type Tensor,
} from '../engine/session.ts';
import { type ModelConfig, parametersOf } from '../models/model.ts';
import { trainable } from '../tensor/parameters.ts';
import {
  DROPOUT_PRIME,
  type DropoutSite,
  dropoutNames,
  evaluationGraph,
  type GradientGraphOptions,
  gradientGraph,
  gradientName,
} from './training-graph.ts';

/** One run of a graph. The caller adds the parameters to `feeds`. */
export interface Pass {
  readonly session: Session;
  readonly feeds: Feeds;
}

export interface Passes {
  /** Whether a gradient pass adds to the gradients of earlier ones. */
  readonly accumulates: boolean;
  /** The runs of a `gradientGraph` that make up one step. `seed` and `step` determine the dropout masks. */
  training(batches: readonly Batch[], seed: number, step: number): Iterable<Pass> | AsyncIterable<Pass>;
  /** The runs of an `evaluationGraph`. */
  validation(batch: Batch): Iterable<Pass> | AsyncIterable<Pass>;
  release(): Promise<void>;
}

export interface PassOptions extends Partial<GradientGraphOptions> {
  readonly runtime: Runtime;
  readonly model: ModelConfig;
  readonly threads: number;
  readonly profile?: string;
}

export function graphOptionsOf(options: PassOptions): GradientGraphOptions {
  const {
    batchSize = 1,
    precision = 'float32',
    recompute = false,
    dropout = 0,
    labelSmoothing = 0,
    accumulate = false,
  } = options;
  return { ...options, batchSize, precision, recompute, dropout, labelSmoothing, accumulate };
}

export function compileOptionsOf(options: PassOptions, use: 'gradients' | 'evaluation'): CompileOptions {
  const { model, threads, recompute = false, quantization, profile } = options;
  // Beside an int8 base and recomputed activations, the sessions' pooled buffers would be a fifth of the peak.
  const common = { threads, savesMemory: recompute && quantization === 'int8', asBuilt: quantization === 'int8' };
  if (use === 'evaluation') return common;
  const resident = trainable(parametersOf(model)).map((spec) => gradientName(spec.name));
  return { ...common, resident, ...(profile === undefined ? {} : { profile }) };
}

/** The graphs of a custom loss. `gradients` has the outputs of `outputGradients`, and accumulates. */
export interface Objective {
  readonly forward: Graph;
  readonly gradients: Graph;
}

export interface FixedPasses extends Passes {
  readonly gradients: Session;
  readonly evaluation: Session;
}

/** Graphs for training batches of exactly `options.batchSize` rows, and validation batches of `validationRows`. */
export async function fixedPasses(
  options: PassOptions,
  validationRows: number,
  objective?: Objective,
): Promise<FixedPasses> {
  const { runtime, model, quantization } = options;
  const built = graphOptionsOf(options);
  const { graph, sites } =
    objective === undefined ? gradientGraph(model, built) : { graph: objective.gradients, sites: [] };
  const gradients = await runtime.compile(graph, 'loss and gradients', compileOptionsOf(options, 'gradients'));
  const forward = objective?.forward ?? evaluationGraph(model, validationRows, quantization);
  const evaluation = await runtime.compile(forward, 'evaluation', compileOptionsOf(options, 'evaluation'));
  return {
    gradients,
    evaluation,
    accumulates: built.accumulate,
    *training(batches, seed, step) {
      for (const [part, batch] of batches.flatMap((whole) => splitBatch(whole, built.batchSize)).entries())
        yield { session: gradients, feeds: { ...batchFeeds(batch), ...dropoutFeeds(sites, seed, step, part) } };
    },
    validation: (batch) =>
      splitBatch(batch, validationRows).map((part) => ({ session: evaluation, feeds: batchFeeds(part) })),
    async release() {
      await gradients.release();
      await evaluation.release();
    },
  };
}

/** Random inputs of every dropout call, determined by seed, step and micro-batch. */
export function dropoutFeeds(sites: readonly DropoutSite[], seed: number, step: number, part: number): Feeds {
  const feeds: Record<string, Tensor> = {};
  sites.forEach(({ rows, columns }, site) => {
    const random = seededRandom(seed, step, part, site);
    const residues = (length: number): Float32Array =>
      Float32Array.from({ length }, () => 1 + random.integer(DROPOUT_PRIME - 1));
    const names = dropoutNames(site);
    feeds[names.rows] = floatTensor(residues(rows), [rows, 1]);
    feeds[names.columns] = floatTensor(residues(columns), [1, columns]);
  });
  return feeds;
}

export function batchFeeds({ input, shape, targets, targetShape, weights }: Batch): Feeds {
  const tensor = (data: Float32Array | BigInt64Array, dims: readonly number[]): Tensor =>
    data instanceof Float32Array ? floatTensor(data, dims) : intTensor(data, dims);
  return {
    input: tensor(input, shape),
    targets: tensor(targets, targetShape),
    weights: floatTensor(weights, [weights.length, 1]),
  };
}
