import { clipExample, clipExamples } from '../engine/clip-examples.ts';
import { type ColumnShift, shifted } from '../engine/column-shift.ts';
import {
  crossEntropySum,
  headCrossEntropySum,
  int8CrossEntropySum,
  LARGE_VOCABULARY,
  largeCrossEntropySum,
  rowsAtOnce,
} from '../engine/cross-entropy.ts';
import { backward, differentiate } from '../engine/differentiate.ts';
import { Graph } from '../engine/graph.ts';
import type { Int8Matrix } from '../engine/int8.ts';
import { after, correctSum, DROPOUT_PRIME, squaredErrorSum, sumOfSquares } from '../engine/ir/functions.ts';
import { type Build, type FloatType, TARGET_CHUNK, type Value } from '../engine/ir/ir.ts';
import { forwardPass, fullSequence } from '../models/forward-pass.ts';
import {
  inputShapeOf,
  isLanguage,
  isRegression,
  loraOf,
  type ModelConfig,
  outputsOf,
  parametersOf,
} from '../models/model.ts';
import { declareParameters, type Quantization } from '../models/quantization.ts';
import { type ParameterSpec, trainable } from '../tensor/parameters.ts';
import { declarePack, HEAD_ROW_MULTIPLE, type PackLayout } from './packed-records.ts';

export interface GradientGraphOptions {
  readonly batchSize: number;
  /** Precision of matrix products. Parameters and gradients are always float32. */
  readonly precision: FloatType;
  /** Activation checkpointing of each block. */
  readonly recompute: boolean;
  readonly dropout: number;
  readonly labelSmoothing: number;
  /** Add to the gradients of earlier micro-batches. */
  readonly accumulate: boolean;
  /** Rows per block of a language model's loss. Default: {@link rowsAtOnce}. */
  readonly lossRows?: number;
  /** Per-example clipping norm, for DP-SGD. */
  readonly clipExamples?: number | undefined;
  /** Storage of frozen weights. Default none. */
  readonly quantization?: Quantization;
  /** Takes the inputs of `packFeeds` instead of `batchSize` rows. With `clipExamples`, a pack is one example. */
  readonly pack?: PackLayout;
}

/** One dropout call in a model, with the lengths of its two random input vectors. */
export interface DropoutSite {
  readonly rows: number;
  readonly columns: number;
}

export const gradientName = (parameter: string): string => `gradient:${parameter}`;
/** Input name of a gradient accumulated over earlier micro-batches. */
export const sumName = (parameter: string): string => `sum:${parameter}`;
export const dropoutNames = (site: number) => ({ rows: `dropout:${site}:rows`, columns: `dropout:${site}:columns` });
export { DROPOUT_PRIME };

/**
 * Forward and backward pass of one micro-batch.
 *
 * Inputs: `input`, `targets`, `weights` (one per target; 0 ignores it), the scalar `lossWeight` that scales the
 * gradients, every parameter, and the vectors of each {@link DropoutSite}. With `accumulate`, also `sum:NAME` for each
 * trainable parameter.
 *
 * Outputs: `lossSum` (Σ weight · loss), `squares` (squared global gradient norm), and `gradient:NAME` for each
 * trainable parameter.
 */
export function gradientGraph(
  model: ModelConfig,
  options: GradientGraphOptions,
): { readonly graph: Graph; readonly sites: readonly DropoutSite[] } {
  const sites = new Sites(options.dropout);
  const graph = checkpointedGraph(options, (build) => sites.replayed(build));
  sites.graph = graph;
  const lossWeight = graph.input('lossWeight', 'float32', []);
  const { batchSize, labelSmoothing: smoothing, clipExamples: maxNorm, quantization = 'none' } = options;
  // The blockwise loss sums its gradients before per-example norms are known, so DP-SGD cannot use it.
  const usualRows = quantization === 'int8' && options.recompute ? MIN_INT8_ROWS : undefined;
  const { lossRows = maxNorm === undefined ? usualRows : Number.POSITIVE_INFINITY } = options;
  const { lossSum, parameters } = lossGraph(graph, model, batchSize, {
    smoothing,
    lossWeight,
    sites,
    lossRows,
    quantization,
    precise: maxNorm !== undefined,
    pack: options.pack,
  });
  const specs = trainable(parametersOf(model));
  const trained = specs.map((spec) => parameters.get(spec.name)!);
  const whole = differentiate(graph, lossSum, trained, lossWeight);
  const summed =
    maxNorm === undefined
      ? whole.map((gradient) => scatteredInPlace(graph, gradient))
      : options.pack !== undefined
        ? clipExample(graph, whole, maxNorm)
        : clipExamples(graph, whole, batchSize, maxNorm);
  outputGradients(graph, specs, summed, lossSum, options.accumulate);
  return { graph, sites: sites.list };
}

/** An empty graph that recomputes whole blocks, or else only large attention scores (arXiv 2205.14135, section 3.1). */
export function checkpointedGraph(
  { precision, recompute }: Pick<GradientGraphOptions, 'precision' | 'recompute'>,
  replayed: (build: Build) => Build = (build) => build,
): Graph {
  return new Graph({
    precision,
    segment(g, kind, inputs, build) {
      const again = recompute ? kind === 'block' : kind === 'attention' && !keepsScores(inputs[1]!);
      return again ? recomputed(g, inputs, replayed(build)) : build(inputs);
    },
  });
}

/** Declares the outputs of {@link gradientGraph} and, with `accumulate`, its `sum:NAME` inputs. */
export function outputGradients(
  graph: Graph,
  specs: readonly ParameterSpec[],
  summed: readonly Value[],
  lossSum: Value,
  accumulate: boolean,
): void {
  const gradients = summed.map((gradient, i) => {
    if (!accumulate) return gradient;
    const before = graph.input(sumName(specs[i]!.name), 'float32', specs[i]!.shape);
    return graph.one('Add', [before, gradient]);
  });
  const squares = gradients.map((gradient) => sumOfSquares(graph, gradient));
  graph.output('lossSum', lossSum);
  // The runtime schedules nodes in the order of this sum. Summing from the last layer to the first follows the backward
  // pass, which frees activations as early as possible.
  graph.output(
    'squares',
    squares.reduceRight((sum, square) => graph.one('Add', [sum, square]), graph.one('Mul', [lossSum, graph.scalar(0)])),
  );
  gradients.forEach((gradient, i) => {
    graph.output(gradientName(specs[i]!.name), gradient);
  });
}

/**
 * A tied embedding's gradient is the head's gradient plus rows scattered into zeros. Scattering them into the head's
 * gradient instead saves two temporary tables.
 */
function scatteredInPlace(graph: Graph, gradient: Value): Value {
  const sum = graph.producer(gradient);
  const scatter = sum?.op === 'Add' ? graph.producer(sum.inputs[1]!) : undefined;
  if (scatter?.op !== 'AddRows' || graph.producer(scatter.inputs[0]!)?.op !== 'Expand') return gradient;
  const ofHead = graph.producer(sum!.inputs[0]!);
  if (ofHead?.op !== 'AddRows') return graph.one('AddRows', [sum!.inputs[0]!, ...scatter.inputs.slice(1)]);
  // The head's gradient ends in a scatter too (`largeCrossEntropySum`), and each scatter copies the table.
  const both = (i: number): Value => graph.one('Concat', [ofHead.inputs[i]!, scatter.inputs[i]!], { axis: 0 });
  return graph.one('AddRows', [ofHead.inputs[0]!, both(1), both(2)]);
}

/**
 * Whether to store attention scores instead of recomputing them. Up to a sequence length of eight head widths they add
 * a quarter to a layer's memory, while recomputing them costs a sixteenth of a step.
 */
const keepsScores = ({ shape: [, , headWidth, sequence] }: Value): boolean => sequence! <= 8 * headWidth!;

const EVALUATION_ROWS = 128;

/**
 * Forward pass with outputs `lossSum` and, for classifiers, `correct`: the weighted count of correct predictions. With
 * quantized weights the activations are not rounded, so that the loss stays comparable with other islands'.
 */
export function evaluationGraph(
  model: ModelConfig,
  batchSize: number,
  quantization: Quantization = 'none',
  pack?: PackLayout,
): Graph {
  const graph = new Graph();
  // Each session keeps its own peak of memory, so evaluation's logits add to those of training.
  const lossRows = isLanguage(model) && model.vocabularySize >= LARGE_VOCABULARY ? EVALUATION_ROWS : undefined;
  const { lossSum, outputs, targets, weights } = lossGraph(graph, model, batchSize, {
    quantization,
    lossRows,
    precise: true,
    pack,
  });
  graph.output('lossSum', lossSum);
  if (!isLanguage(model) && !isRegression(model)) graph.output('correct', correctSum(graph, outputs, targets, weights));
  return graph;
}

/** Forward pass whose output is the logits [rows, classes] or regression predictions. */
export function outputsGraph(
  model: ModelConfig,
  batchSize: number,
  names: { readonly input: string; readonly outputs: string } = { input: 'input', outputs: 'outputs' },
): Graph {
  const graph = new Graph();
  const { outputs, shift } = forward(graph, model, batchSize, {}, names.input);
  graph.output(names.outputs, shifted(graph, outputs, shift));
  return graph;
}

export function targetShapeOf(model: ModelConfig, batchSize: number): readonly number[] {
  if (isLanguage(model)) return [batchSize * model.contextLength];
  return isRegression(model) ? [batchSize, (model as { outputs: number }).outputs] : [batchSize];
}

/** An int8 head has no weight gradient to add up, so small blocks cost little time: 32 MiB. */
const INT8_LOGITS_AT_ONCE = 2 ** 23;
/** With activation checkpointing the logits are the largest activations, and memory counts more than time. */
const MIN_INT8_ROWS = 64;

interface LossOptions {
  readonly smoothing?: number;
  /** Upstream gradient of the loss. */
  readonly lossWeight?: Value;
  readonly sites?: Sites;
  readonly pack?: PackLayout | undefined;
  readonly lossRows?: number | undefined;
  /** See {@link Int8Matrix.precise}. */
  readonly precise?: boolean;
  readonly quantization?: Quantization;
}

function lossGraph(graph: Graph, model: ModelConfig, batchSize: number, given: LossOptions) {
  const isPacked = given.pack !== undefined;
  const options = isPacked ? { ...given, lossRows: TARGET_CHUNK } : given;
  const { outputs, shift, parameters, int8Head } = forward(graph, model, batchSize, options);
  const frozen = parametersOf(model).flatMap((spec) => (spec.frozen === true ? [parameters.get(spec.name)!] : []));
  const shape = isPacked ? outputs.shape.slice(0, 1) : targetShapeOf(model, batchSize);
  const targets = graph.input('targets', isRegression(model) ? 'float32' : 'int64', shape);
  const weights = graph.input('weights', 'float32', [shape[0]!, 1]);
  if (int8Head !== undefined) {
    const {
      smoothing = 0,
      lossWeight: dSum,
      lossRows: block = rowsAtOnce(outputs.shape[1]!, INT8_LOGITS_AT_ONCE),
    } = options;
    const blocks = isPacked
      ? { block, smoothing, dSum, sequence: HEAD_ROW_MULTIPLE }
      : { block: Math.min(block, shape[0]!), smoothing, dSum, sequence: shape[0]! / batchSize };
    return {
      outputs,
      parameters,
      targets,
      weights,
      lossSum: int8CrossEntropySum(graph, int8Head, targets, weights, { ...blocks, shift }),
    };
  }
  const lossSum = isRegression(model)
    ? squaredErrorSum(graph, outputs, targets, weights)
    : classLoss(graph, outputs, targets, weights, frozen, { ...options, shift });
  return { outputs, parameters, targets, weights, lossSum };
}

/** Cross-entropy, computed in blocks of rows if the full logits would be large. */
function classLoss(
  graph: Graph,
  logits: Value,
  targets: Value,
  weights: Value,
  frozen: readonly Value[],
  { smoothing = 0, lossWeight, lossRows, shift }: LossOptions & { readonly shift: ColumnShift | undefined },
): Value {
  const [rows, classes] = logits.shape as readonly [number, number];
  const block = lossRows ?? rowsAtOnce(classes);
  const last = graph.producer(logits);
  const isLarge =
    classes >= LARGE_VOCABULARY &&
    logits.dtype === 'float32' &&
    smoothing === 0 &&
    Number.isFinite(block) &&
    lossWeight !== undefined;
  if ((rows / block <= 1 && !isLarge) || last?.op !== 'Head')
    return crossEntropySum(graph, shifted(graph, logits, shift), targets, weights, smoothing);
  const [x, weight] = last.inputs as readonly [Value, Value];
  const cast = graph.producer(weight);
  const trained = !frozen.includes(cast?.op === 'Cast' ? cast.inputs[0]! : weight);
  const blocks = { block, trained, shift };
  if (isLarge) return largeCrossEntropySum(graph, [x, weight], targets, weights, { ...blocks, dSum: lossWeight });
  return headCrossEntropySum(graph, [x, weight], targets, weights, { ...blocks, smoothing, dSum: lossWeight });
}

/** A language model's logits are `outputs` plus `shift`, which the loss adds block by block. */
function forward(graph: Graph, model: ModelConfig, batchSize: number, options: LossOptions, name = 'input') {
  const pack = options.pack && declarePack(graph, options.pack);
  const input =
    pack?.input ?? graph.input(name, isLanguage(model) ? 'int64' : 'float32', inputShapeOf(model, batchSize));
  const specs = parametersOf(model);
  const { sites, precise, quantization = 'none' } = options;
  const { values, int8 } = declareParameters(graph, specs, quantization, precise);
  const pass = forwardPass(graph, specs, values, loraOf(model), { ...fullSequence(sites), ...pack?.mode }, int8);
  let int8Head: readonly [x: Value, table: Int8Matrix] | undefined;
  let shift: ColumnShift | undefined;
  const head: typeof pass.head = (all, table) => {
    const x = pack?.atTargets(all) ?? all;
    if (int8.has(table)) int8Head = [x, int8.get(table)!];
    const terms = pass.headTerms(x, table);
    shift = terms.shift;
    return terms.logits;
  };
  const outputs = outputsOf({ ...pass, head }, model, input);
  const parameters: ReadonlyMap<string, Value> = new Map(specs.map((spec, i) => [spec.name, values[i]!]));
  return { outputs, shift, parameters, int8Head };
}

/** Records a model's dropout calls in order, so that a recomputed segment reuses the same masks. */
class Sites {
  readonly rate: number;
  readonly list: DropoutSite[] = [];
  graph: Graph | undefined;
  readonly #inputs: { readonly rows: Value; readonly columns: Value }[] = [];
  #replay: { readonly rows: Value; readonly columns: Value }[] | undefined;

  constructor(rate: number) {
    this.rate = rate;
  }

  next(rows: number, columns: number): { readonly rows: Value; readonly columns: Value } {
    const again = this.#replay?.shift();
    if (again !== undefined) return again;
    const names = dropoutNames(this.list.length);
    const inputs = {
      rows: this.graph!.input(names.rows, 'float32', [rows, 1]),
      columns: this.graph!.input(names.columns, 'float32', [1, columns]),
    };
    this.list.push({ rows, columns });
    this.#inputs.push(inputs);
    return inputs;
  }

  replayed(build: Build): Build {
    let range: readonly [from: number, to: number] | undefined;
    return (inputs) => {
      const from = this.list.length;
      if (range !== undefined) this.#replay = this.#inputs.slice(...range);
      const y = build(inputs);
      this.#replay = undefined;
      range ??= [from, this.list.length];
      return y;
    };
  }
}

/**
 * Activation checkpointing (Chen et al., arXiv 1604.06174). The segment is built once for the forward pass and again in
 * the backward pass, so only its inputs stay in memory.
 */
export function recomputed(graph: Graph, inputs: readonly Value[], build: Build): Value {
  const from = graph.nodes.length;
  const y = build(inputs);
  const outside = readFromOutside(graph, from, inputs);
  return graph.withGradient(y, [...inputs, ...outside], (dy) => {
    const again = graph.nodes.length;
    // Depending on dy keeps the graph optimizer from merging the recomputed forward pass with the original.
    const anchors = inputs.map((input) => after(graph, input, [dy]));
    return backward(graph, build(anchors), dy, [...anchors, ...outside], again);
  });
}

/** Differentiable values, mostly parameters, that the nodes from index `from` on read from outside the segment. */
function readFromOutside(graph: Graph, from: number, inputs: readonly Value[]): readonly Value[] {
  const inside = new Set<Value>(inputs);
  const outside = new Set<Value>();
  const constants = new Set(graph.constants.map((constant) => constant.value));
  for (const node of graph.nodes.slice(from)) {
    for (const input of node.inputs) {
      if (!inside.has(input) && !constants.has(input) && input.dtype !== 'int64') outside.add(input);
    }
    for (const output of node.outputs) inside.add(output);
  }
  return [...outside];
}
