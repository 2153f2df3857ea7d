/** Log-likelihoods with the embedded engine, in float32. `sequence-trees.ts` packs the sequences. */

import type { Continuation } from '../../data/tasks/encode-task.ts';
import { Graph } from '../engine/graph.ts';
import type { Value } from '../engine/ir/ir.ts';
import { type Feeds, fetchFloats, floatTensor, intTensor, type Runtime, type Session } from '../engine/session.ts';
import { forwardPass, type PassMode } from '../models/forward-pass.ts';
import { type LanguageConfig, loraOf, outputsOf, parametersOf, withContext } from '../models/model.ts';
import { mergedTable } from '../models/token-rows.ts';
import type { ParameterArrays } from '../tensor/parameters.ts';
import { LazyArrays, pieceReader, type TensorSource } from '../tensor/tensor-source.ts';
import { blockwiseAttention } from './blockwise-attention.ts';
import { sequenceOf } from './inference-engine.ts';
import { type Pass, passesOf, type Target, treeOf } from './sequence-trees.ts';
import { runInStages } from './staged-forward.ts';

export interface InferenceModel {
  readonly runtime: Runtime;
  readonly threads: number;
  readonly model: LanguageConfig;
  /** Lazy arrays are read a few layers at a time, so the model need not fit in memory. */
  readonly parameters: ParameterArrays;
}

/** See `InferenceEngine.logLikelihoods`. */
export async function logLikelihoods(
  loaded: InferenceModel,
  given: readonly (Continuation | Uint32Array)[],
  onProgress: (done: number) => void = () => {},
): Promise<Float64Array> {
  const { model, parameters } = loaded;
  const sequences = given.map((each) => (each instanceof Uint32Array ? each : sequenceOf(each)));
  const sums = new Float64Array(sequences.length);
  let head: Head | undefined;
  let done = 0;
  try {
    for (const [size, passes] of Map.groupBy(passesOf(sequences), (pass) => pass.size)) {
      const { graph, table } = bodyOf(withContext(model, Math.min(size, model.contextLength)), size);
      const spec = { name: table, shape: [model.vocabularySize, model.width] };
      head ??= new Head(loaded, mergedTable(spec, model.lora?.tokenRows, parameters));
      let index = 0;
      const run = parameters instanceof LazyArrays ? runInStages : runResident;
      for await (const { hidden } of run(graph, parameters, feedsOf(sequences, passes), loaded)) {
        const pass = passes[index++]!;
        await head.addScores(await fetchFloats(hidden!), treeOf(sequences, pass).targets, sums);
        done += pass.members.length;
        onProgress(done);
      }
    }
  } finally {
    await head?.release();
  }
  return sums;
}

function* feedsOf(sequences: readonly Uint32Array[], passes: readonly Pass[]): Generator<Feeds> {
  for (const pass of passes) {
    const { tokens, positions, subtreeEnds } = treeOf(sequences, pass);
    yield {
      tokens: intTensor(tokens, [1, pass.size]),
      positions: intTensor(positions, [pass.size]),
      subtreeEnds: floatTensor(subtreeEnds, [pass.size]),
    };
  }
}

const runResident: typeof runInStages = async function* (graph, parameters, inputs, { runtime, threads }) {
  const weights = graph.inputs.filter(({ name }) => parameters.has(name));
  const fixed = Object.fromEntries(weights.map(({ name, shape }) => [name, floatTensor(parameters.get(name)!, shape)]));
  const session = await runtime.compile(graph, 'likelihood', { threads });
  try {
    for (const feeds of inputs) yield await session.run({ ...fixed, ...feeds });
  } finally {
    await session.release();
  }
};

/** The model, cut before its output layer, whose parameter is named `table`. */
function bodyOf(model: LanguageConfig, size: number): { readonly graph: Graph; readonly table: string } {
  const graph = new Graph();
  const specs = parametersOf(model);
  const positions = graph.input('positions', 'int64', [size]);
  const subtreeEnds = graph.input('subtreeEnds', 'float32', [size]);
  const mode: PassMode = {
    attend: blockwiseAttention(graph, size, subtreeEnds),
    atPositions: (g, table) => g.one('Gather', [table, positions]),
    dropout: (_, x) => x,
  };
  const values = specs.map(({ name, shape }) => graph.input(name, 'float32', shape));
  let table = '';
  const stopAtHead = (x: Value, name: string): Value => {
    table = name;
    return x;
  };
  const pass = { ...forwardPass(graph, specs, values, loraOf(model), mode), head: stopAtHead };
  graph.output('hidden', outputsOf(pass, model, graph.input('tokens', 'int64', [1, size])));
  return { graph, table };
}

/** Logits are computed for this many positions and this many of the output layer's weights at a time. */
const [HEAD_ROWS, HEAD_WEIGHTS] = [64, 2 ** 22];

/** The output layer [vocabulary, width]. It runs only where a token is scored. */
class Head {
  readonly #loaded: InferenceModel;
  readonly #read: TensorSource['read'];
  /** By the number of tokens in a slice of the vocabulary. */
  readonly #sessions = new Map<number, Session>();

  constructor(loaded: InferenceModel, table: TensorSource) {
    this.#loaded = loaded;
    this.#read = pieceReader(table);
  }

  /** Adds each target's log-probability to its sequence's sum. @param hidden the final hidden states, [size, width] */
  async addScores(hidden: Float32Array, targets: readonly Target[], sums: Float64Array): Promise<void> {
    const { width, vocabularySize } = this.#loaded.model;
    const rows = [...new Set(targets.map(({ row }) => row))];
    const normalizers = new Float64Array(hidden.length / width).fill(Number.NEGATIVE_INFINITY);
    const states = new Float32Array(HEAD_ROWS * width);
    const step = Math.ceil(HEAD_WEIGHTS / width);
    for (let begin = 0; begin < vocabularySize; begin += step) {
      const end = Math.min(vocabularySize, begin + step);
      const weights = this.#read(begin * width, end * width);
      const session = await this.#sessionFor(end - begin);
      const feeds = {
        table: floatTensor(weights, [end - begin, width]),
        states: floatTensor(states, [HEAD_ROWS, width]),
      };
      for (let first = 0; first < rows.length; first += HEAD_ROWS) {
        const block = rows.slice(first, first + HEAD_ROWS);
        for (const [i, row] of block.entries()) states.set(hidden.subarray(row * width, (row + 1) * width), i * width);
        const partial = await fetchFloats((await session.run(feeds)).logSumExp!);
        for (const [i, row] of block.entries()) normalizers[row] = logAddExp(normalizers[row]!, partial[i]!);
      }
      for (const { row, id, sequence } of targets) {
        if (id < begin || id >= end) continue;
        for (let i = 0; i < width; i++)
          sums[sequence]! += hidden[row * width + i]! * weights[(id - begin) * width + i]!;
      }
    }
    // A token that the model lacks has probability 0.
    for (const { row, id, sequence } of targets) sums[sequence]! -= id < vocabularySize ? normalizers[row]! : Infinity;
  }

  async release(): Promise<void> {
    for (const session of this.#sessions.values()) await session.release();
  }

  async #sessionFor(tokens: number): Promise<Session> {
    if (!this.#sessions.has(tokens)) {
      const { runtime, threads, model } = this.#loaded;
      const g = new Graph();
      const states = g.input('states', 'float32', [HEAD_ROWS, model.width]);
      const logits = g.one('Gemm', [states, g.input('table', 'float32', [tokens, model.width])], { transB: 1 });
      const byRow = { axes: [1], keepDims: 1 };
      const max = g.one('ReduceMax', [logits], byRow);
      const sum = g.one('ReduceSum', [g.one('Exp', [g.one('Sub', [logits, max])])], byRow);
      g.output('logSumExp', g.one('Add', [max, g.one('Log', [sum])]));
      this.#sessions.set(tokens, await runtime.compile(g, 'likelihood head', { threads }));
    }
    return this.#sessions.get(tokens)!;
  }
}

const logAddExp = (a: number, b: number): number => Math.max(a, b) + Math.log1p(Math.exp(-Math.abs(a - b)));
