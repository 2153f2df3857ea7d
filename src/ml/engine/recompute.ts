import { backward } from './differentiate.ts';
import type { Graph } from './graph.ts';
import { after } from './ir/functions.ts';
import type { Build, Value } from './ir/ir.ts';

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
    // The dependency on dy stops common-subexpression elimination from merging the two copies.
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
