import type { Graph } from './graph.ts';
import { sumOfSquares } from './ir/functions.ts';
import type { Node, Value } from './ir/ir.ts';
import { graphError, sizeOf } from './ir/shape.ts';

/**
 * Per-example gradient clipping for DP-SGD in a single backward pass (book-keeping: Bu et al., arXiv 2210.00038).
 *
 * Examples are independent, so the last operation of each parameter's gradient is a sum over examples. The per-example
 * norms are computed from that sum's operands, mostly without materializing per-example gradients (ghost norms: Li et
 * al., arXiv 2110.05679, section 4). The sum is then rebuilt with each example scaled by cᵢ = min(1, C / ‖gᵢ‖). The
 * original sum is not an output, so it is never computed.
 *
 * @param gradients float32 gradients of all trainable parameters, summed over `examples`; each example's rows must be
 * contiguous
 * @param maxNorm the clipping norm C
 * @throws HelioError HELIO-2001 if a gradient sums over examples in an unsupported way
 */
export function clipExamples(
  graph: Graph,
  gradients: readonly Value[],
  examples: number,
  maxNorm: number,
): readonly Value[] {
  const producers = new Map(graph.nodes.flatMap((node) => node.outputs.map((output) => [output, node] as const)));
  const sums = gradients.map((gradient) => decompose(graph, producers, gradient, examples));
  const squares = sums.flatMap(squaresOf(graph)).reduce((a, b) => graph.one('Add', [a, b]));
  const scale = clipFactor(graph, squares, maxNorm);
  return sums.map((sum) => sum.scaled(scale));
}

/** {@link clipExamples} for the gradients of a single example. */
export function clipExample(graph: Graph, gradients: readonly Value[], maxNorm: number): readonly Value[] {
  const squares = gradients.map((one) => sumOfSquares(graph, one)).reduceRight((a, b) => graph.one('Add', [a, b]));
  const scale = clipFactor(graph, squares, maxNorm);
  return gradients.map((gradient) => graph.one('Mul', [gradient, scale]));
}

/** 1 / max(1, ‖gᵢ‖ / C), which stays finite for a zero norm. */
function clipFactor(graph: Graph, squares: Value, maxNorm: number): Value {
  const over = graph.one('Mul', [graph.one('Sqrt', [squares]), graph.scalar(1 / maxNorm)]);
  const excess = graph.one('Relu', [graph.one('Sub', [over, graph.scalar(1)])]);
  return graph.one('Reciprocal', [graph.one('Add', [excess, graph.scalar(1)])]);
}

/** A gradient summed over examples, decomposed into sums of outer products lᵢₜ ⊗ rᵢₜ or per-example gradients. */
interface Sum {
  readonly parts: readonly GradientTerm[];
  /** Rebuilds the sum with each example scaled. @param scale [examples, 1] */
  scaled(scale: Value): Value;
}

type GradientTerm =
  /** @param left [examples, rows, m] @param right [examples, rows, n] */
  | { readonly kind: 'products'; readonly left: Value; readonly right: Value; readonly factor: number }
  /** Outer products with a one-hot left side, from an embedding lookup. @param places int64 [examples, rows, 1] */
  | { readonly kind: 'lookups'; readonly places: Value; readonly right: Value }
  /** @param each [examples, …] */
  | { readonly kind: 'whole'; readonly each: Value };

type Producers = ReadonlyMap<Value, Node>;

/** Operators that rearrange or zero-pad values, and so preserve the norm. */
const MOVES: ReadonlySet<string> = new Set(['Reshape', 'Transpose', 'Pad', 'Identity']);

function decompose(g: Graph, producers: Producers, gradient: Value, examples: number): Sum {
  const node = producers.get(gradient);
  if (node === undefined) throw graphError('clipExamples', 'a gradient does not depend on the examples');
  const { op, attributes } = node;
  const inputs = op === 'Identity' ? node.inputs.slice(-1) : node.inputs;
  if (MOVES.has(op)) {
    const before = decompose(g, producers, inputs[0]!, examples);
    return { ...before, scaled: (scale) => g.one(op, [before.scaled(scale)], attributes) };
  }
  switch (op) {
    case 'Add': {
      // A shared parameter, such as a tied embedding.
      const uses = inputs.map((input) => decompose(g, producers, input, examples));
      return {
        parts: uses.flatMap(({ parts }) => parts),
        scaled: (scale) =>
          g.one(
            'Add',
            uses.map((use) => use.scaled(scale)),
          ),
      };
    }
    case 'Gemm':
      return productOf(g, node, examples);
    case 'AddRows':
      return lookupsOf(g, node, examples);
    case 'ReduceSum':
      return reductionOf(g, node, examples);
    default:
      throw graphError('clipExamples', `a gradient that ends in ${op} cannot be split by example`);
  }
}

/** A weight gradient op(A) · B sums over the rows of both operands. For a bias, A is all ones. */
function productOf(g: Graph, { inputs, attributes }: Node, examples: number): Sum {
  const [a, b, more] = inputs as readonly [Value, Value, Value?];
  const { transA = 0, transB = 0, alpha = 1 } = attributes;
  const isRow = transA !== 1 && a.shape[0] === 1;
  if (more !== undefined || transB === 1 || !(transA === 1 || isRow))
    throw graphError('clipExamples', 'a product does not sum over rows');
  const right = byExample(g, b, examples);
  const left = byExample(g, isRow ? g.one('Reshape', [a], { shape: [a.shape[1]!, 1] }) : a, examples);
  const isLeftNarrow = left.shape[2]! < right.shape[2]!;
  return {
    parts: [{ kind: 'products', left, right, factor: Number(alpha) }],
    scaled: (scale) => {
      const [narrow, own] = isLeftNarrow ? [left, a] : [right, b];
      const clipped = g.one('Reshape', [timesEach(g, narrow, scale)], { shape: own.shape });
      return g.one('Gemm', isLeftNarrow ? [clipped, b] : [a, clipped], attributes);
    },
  };
}

/** The gradient of a large embedding table: a scatter-add of rows. */
function lookupsOf(g: Graph, { inputs }: Node, examples: number): Sum {
  const [zeros, places, rows] = inputs as readonly [Value, Value, Value];
  const right = byExample(g, rows, examples);
  return {
    parts: [{ kind: 'lookups', places: byExample(g, places, examples), right }],
    scaled: (scale) => {
      const clipped = g.one('Reshape', [timesEach(g, right, scale)], { shape: rows.shape });
      return g.one('AddRows', [zeros, places, clipped]);
    },
  };
}

/** The gradient of a parameter that was broadcast over examples: a sum over axis 0. */
function reductionOf(g: Graph, { inputs: [x], attributes }: Node, examples: number): Sum {
  const axes = attributes.axes as readonly number[];
  if (!axes.includes(0) || x!.shape[0] !== examples)
    throw graphError('clipExamples', `a sum over axes ${axes.join(', ')} is not over the examples`);
  const others = axes.filter((axis) => axis !== 0);
  const each = others.length === 0 ? x! : g.one('ReduceSum', [x!], { axes: others, keepDims: 0 });
  return {
    parts: [{ kind: 'whole', each }],
    scaled: (scale) => g.one('ReduceSum', [timesEach(g, x!, scale)], attributes),
  };
}

/** [examples · rows, n] → [examples, rows, n] */
function byExample(g: Graph, x: Value, examples: number): Value {
  const [rows, columns] = x.shape as readonly [number, number];
  if (rows % examples !== 0)
    throw graphError('clipExamples', `${rows} rows do not divide evenly into ${examples} examples`);
  return g.one('Reshape', [x], { shape: [examples, rows / examples, columns] });
}

const timesEach = (g: Graph, x: Value, scale: Value): Value =>
  g.one('Mul', [x, g.one('Reshape', [scale], { shape: x.shape.map((d, axis) => (axis === 0 ? d : 1)) })]);

/** Per-example ‖Σ parts‖², as terms of shape [examples, 1] to be summed. */
const squaresOf =
  (g: Graph) =>
  ({ parts }: Sum): readonly Value[] =>
    parts.flatMap((part, i) => [
      ownSquare(g, part),
      ...parts.slice(i + 1).map((other) => g.one('Mul', [innerProduct(g, part, other), g.scalar(2)])),
    ]);

function ownSquare(g: Graph, part: GradientTerm): Value {
  if (part.kind === 'whole') return squaresIn(g, part.each);
  if (part.kind === 'lookups') return innerProduct(g, part, part);
  const { left, right, factor } = part;
  const [, rows, m] = left.shape as readonly [number, number, number];
  const n = right.shape[2]!;
  const times = (x: Value): Value => (factor === 1 ? x : g.one('Mul', [x, g.scalar(factor ** 2)]));
  if (rows === 1) return times(g.one('Mul', [squaresIn(g, left), squaresIn(g, right)]));
  // Use the cheaper of the explicit per-example gradient and the ghost norm.
  if (m * n <= rows * (m + n)) return times(squaresIn(g, g.one('MatMul', [left, right], { transA: 1 })));
  return innerProduct(g, part, part);
}

/** Per-example inner product ⟨Σₜ lₜ ⊗ rₜ, Σₛ l′ₛ ⊗ r′ₛ⟩ = Σₜₛ ⟨lₜ, l′ₛ⟩ ⟨rₜ, r′ₛ⟩. */
function innerProduct(g: Graph, a: GradientTerm, b: GradientTerm): Value {
  if (a.kind === 'whole' || b.kind === 'whole') throw graphError('clipExamples', 'a shared parameter must be a matrix');
  const rights = g.one('MatMul', [a.right, b.right], { transB: 1 });
  const factor = (part: GradientTerm): number => (part.kind === 'products' ? part.factor : 1);
  const sum = sumIn(g, g.one('Mul', [leftsOf(g, a, b), rights]));
  const both = factor(a) * factor(b);
  return both === 1 ? sum : g.one('Mul', [sum, g.scalar(both)]);
}

type Factored = Exclude<GradientTerm, { readonly kind: 'whole' }>;

/** [examples, rows of a, rows of b] */
function leftsOf(g: Graph, a: Factored, b: Factored): Value {
  const transposed = (x: Value): Value => g.one('Transpose', [x], { permutation: [0, 2, 1] });
  if (a.kind === 'products' && b.kind === 'products') return g.one('MatMul', [a.left, b.left], { transB: 1 });
  if (a.kind === 'lookups' && b.kind === 'products') return transposed(leftsOf(g, b, a));
  const { places } = b as GradientTerm & { readonly kind: 'lookups' };
  const across = transposed(places);
  if (a.kind === 'lookups') return g.one('Cast', [g.one('Equal', [a.places, across])], { to: FLOAT });
  // For each row of a's left side, gather the values at b's indices.
  const [examples, rows, m] = a.left.shape as readonly [number, number, number];
  const others = places.shape[1]!;
  const wanted = g.one('Expand', [across], { shape: [examples, rows, others] });
  const found = g.one('GatherElements', [
    g.one('Reshape', [a.left], { shape: [examples * rows, m] }),
    g.one('Reshape', [wanted], { shape: [examples * rows, others] }),
  ]);
  return g.one('Reshape', [found], { shape: [examples, rows, others] });
}
/** onnx.proto, TensorProto.DataType. */
const FLOAT = 1;

const perExample = (g: Graph, x: Value): Value =>
  g.one('Reshape', [x], { shape: [x.shape[0]!, sizeOf(x.shape) / x.shape[0]!] });
const squaresIn = (g: Graph, x: Value): Value =>
  g.one('ReduceSumSquare', [perExample(g, x)], { axes: [1], keepDims: 1 });
const sumIn = (g: Graph, x: Value): Value => g.one('ReduceSum', [perExample(g, x)], { axes: [1], keepDims: 1 });
