import { castTo } from '../ir/autocast.ts';
import { type Builder, int, type Operator, text, type Value } from '../ir/ir.ts';
import { sizeOf, wholeNumbers } from '../ir/shape.ts';

/** Up to this table size, a one-hot matrix product is faster than a scatter-add, and is deterministic. */
const ONE_HOT_ROWS = 2048;

/** Embedding: (table [V, C], int64 […]) → […, C]. Gradient: OneHotᵀ · dy for a small table, else a scatter-add. */
const Gather: Operator = {
  infer: ([table, indices]) => [{ dtype: table!.dtype, shape: [...indices!.shape, ...table!.shape.slice(1)] }],
  emit: () => ({ opType: 'Gather', attributes: { axis: int(0) } }),
  gradient(g, node, [dy]) {
    if (dy === undefined) return [];
    const [table, indices] = node.inputs;
    const [rows, width] = table!.shape as readonly [number, number];
    const count = sizeOf(indices!.shape);
    const flat = g.one('Reshape', [dy], { shape: [count, width] });
    if (rows <= ONE_HOT_ROWS) return [g.one('Gemm', [oneHot(g, indices!, rows), flat], { transA: 1 }), undefined];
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

/**
 * Scatter-add of rows; indices may repeat: (data [S, C], int64 indices [N, 1], rows [N, C]) → [S, C].
 *
 * On the CPU, ONNX Runtime's ScatterND is multithreaded and loses updates at repeated indices. ScatterElements is
 * sequential, so its result is the same for any thread count.
 */
const AddRows: Operator = {
  infer: ([data]) => [{ dtype: data!.dtype, shape: data!.shape }],
  emit: ({ inputs }, { atomicScatter }) =>
    atomicScatter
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
