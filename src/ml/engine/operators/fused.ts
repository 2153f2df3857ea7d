import { float, int, type Operator, type Value } from '../ir/ir.ts';

/** (x [rows, width], scale [width]) → (x / rms · scale, 1 / rms [rows, 1]) with rms = √(mean(x²) + ε). */
const RmsNorm: Operator = {
  infer: ([x]) => [
    { dtype: 'float32', shape: x!.shape },
    { dtype: 'float32', shape: x!.shape.with(1, 1) },
  ],
  emit: ({ attributes }) => ({
    opType: 'SimplifiedLayerNormalization',
    attributes: { axis: int(-1), epsilon: float(Number(attributes.epsilon)) },
  }),
  decompose(g, { inputs: [x, scale], attributes }) {
    const squares = g.one('ReduceSumSquare', [x!], { axes: [1], keepDims: 1 });
    const mean = g.one('Mul', [squares, g.scalar(1 / x!.shape[1]!)]);
    const inverse = g.one('Reciprocal', [g.one('Sqrt', [g.one('Add', [mean, g.scalar(Number(attributes.epsilon))])])]);
    return [g.one('Mul', [g.one('Mul', [x!, inverse]), scale!]), inverse];
  },
};

/**
 * Rotates each pair (xᵢ, x_{i+w/2}) of a head of width w: (x [batch, sequence, heads · w], int64 [1] that holds 0, cos
 * and sin [sequence, w / 2]) → x's shape. The kernel takes the second input as the first row of the tables.
 */
const Rotary: Operator = {
  infer: ([x]) => [{ dtype: x!.dtype, shape: x!.shape }],
  emit: () => ({ opType: 'RotaryEmbedding', domain: 'com.microsoft', attributes: {} }),
  decompose(g, { inputs: [x, , ...tables] }) {
    const [batch, sequence, width] = x!.shape as readonly [number, number, number];
    const half = tables[0]!.shape[1]!;
    const [cos, sin] = tables.map((table) => g.one('Reshape', [table], { shape: [table.shape[0]!, 1, half] }));
    const byHead = g.one('Reshape', [x!], { shape: [batch, sequence, width / (2 * half), 2 * half] });
    const [a, b] = g.many('Split', [byHead], { axis: 3, sizes: [half, half] });
    const product = (p: Value, q: Value): Value => g.one('Mul', [p, q]);
    const first = g.one('Sub', [product(a!, cos!), product(b!, sin!)]);
    const second = g.one('Add', [product(b!, cos!), product(a!, sin!)]);
    return [g.one('Reshape', [g.one('Concat', [first, second], { axis: 3 })], { shape: x!.shape })];
  },
};

/** Operators that are one kernel on the CPU, and decomposed elsewhere. `ir/functions.ts` defines their gradients. */
export const fused: Readonly<Record<string, Operator>> = { RmsNorm, Rotary };
