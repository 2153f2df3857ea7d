import { int, ints, type Operator } from '../ir/ir.ts';
import { graphError, isDynamic, permute, show, sizeOf } from '../ir/shape.ts';

const list = (attribute: unknown): readonly number[] => attribute as readonly number[];

const Reshape: Operator = {
  infer([x], { shape }) {
    if (sizeOf(x!.shape) !== sizeOf(list(shape))) {
      throw graphError('Reshape', `${show(x!.shape)} cannot become ${show(list(shape))}`);
    }
    return [{ dtype: x!.dtype, shape: list(shape) }];
  },
  // ONNX infers the dimension that is given as −1. A second dynamic one is given as 0, which copies the input's.
  emit: ({ attributes }) => ({
    opType: 'Reshape',
    attributes: {},
    extraInputs: [
      list(attributes.shape).map((d, i, all) => (d < 0 && isDynamic(all.slice(0, i)) ? 0 : Math.max(d, -1))),
    ],
  }),
  gradient: (g, node, [dy]) => (dy === undefined ? [] : [g.one('Reshape', [dy], { shape: node.inputs[0]!.shape })]),
};

const Transpose: Operator = {
  infer: ([x], { permutation }) => [{ dtype: x!.dtype, shape: permute(x!.shape, list(permutation)) }],
  emit: ({ attributes }) => ({ opType: 'Transpose', attributes: { perm: ints(list(attributes.permutation)) } }),
  gradient(g, node, [dy]) {
    if (dy === undefined) return [];
    const permutation = list(node.attributes.permutation);
    const inverse = permutation.map((_, axis) => permutation.indexOf(axis));
    return [g.one('Transpose', [dy], { permutation: inverse })];
  },
};

const Split: Operator = {
  infer([x], { axis, sizes }) {
    const along = Number(axis);
    if (x!.shape[along] !== list(sizes).reduce((sum, s) => sum + s, 0)) {
      throw graphError('Split', `${show(x!.shape)} cannot be split into ${show(list(sizes))} on axis ${along}`);
    }
    return list(sizes).map((size) => ({ dtype: x!.dtype, shape: x!.shape.with(along, size) }));
  },
  emit({ attributes }) {
    const [axis, sizes] = [int(Number(attributes.axis)), list(attributes.sizes)];
    if (!isDynamic(sizes)) return { opType: 'Split', attributes: { axis }, extraInputs: [sizes] };
    if (new Set(sizes).size > 1) throw graphError('Split', `the dynamic parts ${show(sizes)} are not equal`);
    return { opType: 'Split', attributes: { axis, num_outputs: int(sizes.length) } };
  },
  gradient(g, node, dOutputs) {
    const pieces = node.outputs.map((y, i) => dOutputs[i] ?? g.constant(new Float32Array(sizeOf(y.shape)), y.shape));
    return [g.one('Concat', pieces, { axis: Number(node.attributes.axis) })];
  },
};

const Concat: Operator = {
  infer(inputs, { axis }) {
    const along = Number(axis);
    const total = inputs.reduce((sum, x) => sum + x.shape[along]!, 0);
    return [{ dtype: inputs[0]!.dtype, shape: inputs[0]!.shape.with(along, total) }];
  },
  emit: ({ attributes }) => ({ opType: 'Concat', attributes: { axis: int(Number(attributes.axis)) } }),
  gradient(g, node, [dy]) {
    if (dy === undefined) return [];
    const axis = Number(node.attributes.axis);
    return g.many('Split', [dy], { axis, sizes: node.inputs.map((x) => x.shape[axis]!) });
  },
};

/** The part from `starts` to `ends` (exclusive) on each of `axes`. */
const Slice: Operator = {
  infer([x], { axes, starts, ends }) {
    const shape = [...x!.shape];
    list(axes).forEach((axis, i) => {
      shape[axis] = list(ends)[i]! - list(starts)[i]!;
    });
    if (list(axes).some((axis) => shape[axis]! < 1 || shape[axis]! > Math.abs(x!.shape[axis]!)))
      throw graphError('Slice', `the range is outside ${show(x!.shape)}`);
    return [{ dtype: x!.dtype, shape }];
  },
  emit: ({ attributes: { starts, ends, axes } }) => ({
    opType: 'Slice',
    attributes: {},
    extraInputs: [list(starts), list(ends), list(axes)],
  }),
  gradient(g, node, [dy]) {
    if (dy === undefined) return [];
    const { shape } = node.inputs[0]!;
    const begin = Array<number>(shape.length).fill(0);
    const end = Array<number>(shape.length).fill(0);
    list(node.attributes.axes).forEach((axis, i) => {
      begin[axis] = list(node.attributes.starts)[i]!;
      end[axis] = shape[axis]! - list(node.attributes.ends)[i]!;
    });
    return [g.one('Pad', [dy], { begin, end })];
  },
};

/** Zero padding: `begin` and `end` extra elements on each axis. */
const Pad: Operator = {
  infer: ([x], { begin, end }) => [
    { dtype: x!.dtype, shape: x!.shape.map((d, i) => d + list(begin)[i]! + list(end)[i]!) },
  ],
  emit: ({ attributes: { begin, end } }) => ({
    opType: 'Pad',
    attributes: {},
    extraInputs: [[...list(begin), ...list(end)]],
  }),
  gradient(g, node, [dy]) {
    if (dy === undefined) return [];
    const { shape } = node.inputs[0]!;
    const starts = list(node.attributes.begin);
    return [g.one('Slice', [dy], { axes: shape.map((_, i) => i), starts, ends: shape.map((d, i) => starts[i]! + d) })];
  },
};

/** Operators that rearrange data without arithmetic. */
export const layout: Readonly<Record<string, Operator>> = { Reshape, Transpose, Split, Concat, Slice, Pad };
