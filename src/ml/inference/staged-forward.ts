import { Graph } from '../engine/graph.ts';
import type { Node, Value } from '../engine/ir/ir.ts';
import { inputsOf, reachable } from '../engine/onnx.ts';
import { type Feeds, floatTensor, type Runtime, type Tensor } from '../engine/session.ts';
import { elementsOf, type ParameterArrays } from '../tensor/parameters.ts';
import { readRow } from '../tensor/table-rows.ts';
import { copyTensor, sourceOf } from '../tensor/tensor-source.ts';

/**
 * Runs a forward pass in float32 with only a few layers in memory. The graph is cut into stages; each stage's weights
 * are read once for a group of inputs, whose activations wait between stages. Of an embedding table, only the rows of
 * the inputs are read: that of an 8 B model has 2.5 GB.
 */

export interface StagedOptions {
  readonly runtime: Runtime;
  readonly threads: number;
  /** Limit on a stage's weights, and on the waiting activations. A larger tensor gets its own stage. */
  readonly maxBytes?: number;
}

const MAX_BYTES = 2 ** 28;

/** Yields the graph's outputs for each of `inputs`, in order. Graph inputs that `parameters` has are the weights. */
export async function* runInStages(
  graph: Graph,
  parameters: ParameterArrays,
  inputs: Iterable<Feeds>,
  { runtime, threads, maxBytes = MAX_BYTES }: StagedOptions,
): AsyncGenerator<Feeds> {
  const isWeight = new Set(graph.inputs.filter(({ name }) => parameters.has(name)));
  const nodes = reachable(graph);
  const lookups = nodes.filter((node) => isLookup(node, graph, isWeight));
  const stages = stagesOf(
    graph,
    nodes.filter((node) => !lookups.includes(node)),
    isWeight,
    maxBytes,
  );
  // One buffer serves all stages, so the peak does not depend on garbage collection.
  const buffer = new Float32Array(Math.max(...stages.map(({ weights }) => bytesOf(weights))) / 4);
  const groupSize = Math.max(1, Math.floor(maxBytes / Math.max(...stages.map(({ live }) => bytesOf(live)))));
  for (const group of groupsOf(inputs, groupSize)) {
    const waiting: Feeds[] = group.map(() => ({}));
    for (const stage of stages) {
      const weights = loadWeights(stage.weights, parameters, buffer);
      const session = await runtime.compile(stage.graph, 'forward stage', { threads });
      try {
        for (const [i, given] of group.entries()) {
          const rows = lookups.flatMap((node) =>
            stage.graph.inputs.includes(node.outputs[0]!) ? [lookUp(node, parameters, given)] : [],
          );
          const known = { ...given, ...Object.fromEntries(rows), ...waiting[i], ...weights };
          waiting[i] = pick({ ...known, ...(await session.run(pick(known, stage.graph.inputs))) }, stage.live);
        }
      } finally {
        await session.release();
      }
    }
    for (const results of waiting)
      yield Object.fromEntries(graph.outputs.map(({ name, value }) => [name, results[value.name]!]));
  }
}

/** Whether the node selects rows of a weight by one of the graph's inputs. */
const isLookup = (
  { op, inputs: [table, ids], attributes }: Node,
  graph: Graph,
  isWeight: ReadonlySet<Value>,
): boolean =>
  op === 'Gather' &&
  (attributes.axis ?? 0) === 0 &&
  isWeight.has(table!) &&
  table!.shape.length === 2 &&
  graph.inputs.includes(ids!);

function lookUp(
  { inputs: [table, ids], outputs: [rows] }: Node,
  parameters: ParameterArrays,
  given: Feeds,
): [string, Tensor] {
  const source = sourceOf(parameters, table!.name, table!.shape);
  const [count, width] = table!.shape as readonly [number, number];
  const { data, dims } = given[ids!.name]!;
  const found = new Float32Array(data.length * width);
  for (let i = 0; i < data.length; i++) {
    const id = Number(data[i]);
    if (!(id >= 0 && id < count)) throw new RangeError(`${table!.name} has no row ${id}`);
    found.set(readRow(source, id), i * width);
  }
  return [rows!.name, floatTensor(found, [...dims, width])];
}

interface Stage {
  readonly graph: Graph;
  readonly weights: readonly Value[];
  /** Values of this and earlier stages that a later stage or the caller reads. */
  readonly live: readonly Value[];
}

function stagesOf(
  whole: Graph,
  computed: readonly Node[],
  isWeight: ReadonlySet<Value>,
  maxBytes: number,
): readonly Stage[] {
  const runs = cutNodes(computed, isWeight, maxBytes);
  const reads = runs.map((nodes) => new Set(nodes.flatMap(inputsOf)));
  const constants = new Set(whole.constants.map(({ value }) => value));
  let live: readonly Value[] = [];
  return runs.map((nodes, i) => {
    const made = new Set(nodes.flatMap(({ outputs }) => outputs));
    live = [...live, ...made].filter(
      (value) =>
        reads.some((read, later) => later > i && read.has(value)) ||
        whole.outputs.some((output) => output.value === value),
    );
    const graph = new Graph();
    graph.nodes.push(...nodes);
    graph.constants.push(...whole.constants.filter(({ value }) => reads[i]!.has(value)));
    graph.inputs.push(...[...reads[i]!].filter((value) => !made.has(value) && !constants.has(value)));
    for (const value of live) if (made.has(value)) graph.output(value.name, value);
    return { graph, weights: graph.inputs.filter((value) => isWeight.has(value)), live };
  });
}

/** Cuts before each node whose weights would take its stage above the limit. */
function cutNodes(nodes: readonly Node[], isWeight: ReadonlySet<Value>, maxBytes: number): readonly Node[][] {
  const runs: Node[][] = [[]];
  let held: readonly Value[] = [];
  for (const node of nodes) {
    const own = inputsOf(node).filter((value) => isWeight.has(value));
    const added = own.filter((value) => !held.includes(value));
    const isFull = held.length > 0 && added.length > 0 && bytesOf([...held, ...added]) > maxBytes;
    if (isFull) runs.push([]);
    held = isFull ? own : [...held, ...added];
    runs.at(-1)!.push(node);
  }
  return runs;
}

function loadWeights(weights: readonly Value[], parameters: ParameterArrays, buffer: Float32Array): Feeds {
  const feeds: Record<string, Tensor> = {};
  let offset = 0;
  for (const { name, shape } of weights) {
    const data = buffer.subarray(offset, offset + elementsOf({ shape }));
    copyTensor(sourceOf(parameters, name, shape), data);
    feeds[name] = floatTensor(data, shape);
    offset += data.length;
  }
  return feeds;
}

const bytesOf = (values: readonly Value[]): number => values.reduce((sum, value) => sum + 4 * elementsOf(value), 0);

const pick = (feeds: Feeds, values: readonly Value[]): Feeds =>
  Object.fromEntries(values.map(({ name }) => [name, feeds[name]!]));

function* groupsOf<T>(items: Iterable<T>, size: number): Generator<readonly T[]> {
  let group: T[] = [];
  for (const item of items) {
    if (group.push(item) < size) continue;
    yield group;
    group = [];
  }
  if (group.length > 0) yield group;
}
