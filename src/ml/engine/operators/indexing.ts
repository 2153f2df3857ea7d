import { castTo } from '../ir/autocast.ts';
import { type Builder, int, type Operator, text, type Value } from '../ir/ir.ts';
import { sizeOf, wholeNumbers } from '../ir/shape.ts';

/** Embedding: (table [V, C], int64 […]) → […, C]. Its gradient is a scatter-add. */
const Gather: Operator = {
  infer: ([table, indices]) => [{ dtype: table!.dtype, shape: [...indices!.shape, ...table!.shape.slice(1)] }],
  emit: () => ({ opType: 'Gather', attributes: { axis: int(0) } }),
  gradient(g, node, [dy]) {
    if (dy === undefined) return [];
    const [table, indices] = node.inputs;
    const [rows, width] = table!.shape as readonly [number, number];
    const count = sizeOf(indices!.shape);
    const flat = g.one('Reshape', [dy], { shape: [count, width] });
    const places = g.one('Reshape', [indices!], { shape: [count, 1] });
    const zeros = g.one('Expand', [g.scalar(0)], { shape: [rows, width] });
    return [g.one('AddRows', [zeros, places, castTo(g, flat, 'float32')]), undefined];
  },
};

/** One-hot matrix [count, depth], built from operators that every provider supports. */
export function oneHot(g: Builder, indices: Value, depth: number): Value {
  const column = g.one('Reshape', [indices], { shape: [sizeOf(indices.shape), 1] });
  const classes = g.shared(`classes ${depth}`, () => g.constant(wholeNumbers(depth), [1, depth]));
  return castTo(g, g.one('Equal', [column, classes]), 'float32');
}

/** One element of each row: (x [R, C], column indices [R, 1]) → [R, 1]. Used only under a custom gradient. */
const GatherElements: Operator = {
  infer: ([x, indices]) => [{ dtype: x!.dtype, shape: indices!.shape }],
  emit: () => ({ opType: 'GatherElements', attributes: { axis: int(1) } }),
};

/** Up to this table size, a GPU adds rows with a one-hot product, which unlike its atomic adds is deterministic. */
const ONE_HOT_ROWS = 2048;

/**
 * Scatter-add of rows; indices may repeat: (data [S, C], int64 indices [N, 1], rows [N, C]) → [S, C].
 *
 * With several CPU threads, ONNX Runtime's ScatterND loses updates at repeated indices. ScatterElements is several
 * times slower, but sequential, so its result is that of ScatterND on one thread.
 */
const AddRows: Operator = {
  infer: ([data]) => [{ dtype: data!.dtype, shape: data!.shape }],
  decompose(g, { inputs: [data, indices, rows] }) {
    if (data!.shape[0]! > ONE_HOT_ROWS) return undefined;
    return [g.one('Add', [data!, g.one('Gemm', [oneHot(g, indices!, data!.shape[0]!), rows!], { transA: 1 })])];
  },
  emit: ({ inputs }, { atomicScatter, gemmThreads }) =>
    atomicScatter || gemmThreads === 1
      ? { opType: 'ScatterND', attributes: { reduction: text('add') } }
      : {
          opType: 'ScatterElements',
          attributes: { axis: int(0), reduction: text('add') },
          shaped: [{ input: 1, by: 'Expand', shape: [1, inputs[2]!.shape[1]!] }],
        },
};

/** Scatter-add of elements: (data, distinct int64 indices [N, K], updates [N]) → data's shape. */
const AddElements: Operator = {
  infer: ([data]) => [{ dtype: data!.dtype, shape: data!.shape }],
  emit: () => ({ opType: 'ScatterND', attributes: { reduction: text('add') } }),
};

/** Overwrites rows: (data [S, C], distinct int64 indices [N, 1], rows [N, C]). */
const SetRows: Operator = {
  infer: ([data]) => [{ dtype: data!.dtype, shape: data!.shape }],
  emit: () => ({ opType: 'ScatterND', attributes: {} }),
};

export const indexing: Readonly<Record<string, Operator>> = {
  Gather,
  GatherElements,
  AddRows,
  AddElements,
  SetRows,
};
