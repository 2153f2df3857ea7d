/**
 * Tensors that a library saves as views of an exchanged one, such as the experts of a fused matrix. A fused tensor may
 * have gigabytes, so only the range that a view spans is ever in memory.
 */

import type { SavedTensor } from '../../../../exchange/protocol/model-description.ts';
import { elementsOf } from '../../../../ml/tensor/parameters.ts';
import type { lazySources, TensorSource } from '../../../../ml/tensor/tensor-source.ts';

type View = Pick<SavedTensor, 'shape' | 'view'>;
type Lazy = ReturnType<typeof lazySources>;

/** The elements [begin, end) of the viewed tensor. Strides are not negative. */
function spanOf({ shape, view }: View): { readonly begin: number; readonly end: number } {
  const { offset, strides } = view!;
  return { begin: offset, end: shape.reduce((end, size, axis) => end + (size - 1) * strides[axis]!, offset + 1) };
}

/** Visits a view's elements in row-major order, each with its index in the viewed tensor, counted from `origin`. */
function eachElement({ shape, view }: View, origin: number, visit: (index: number, at: number) => void): void {
  const { offset, strides } = view!;
  let index = 0;
  const along = (axis: number, at: number): void => {
    if (axis === shape.length) visit(index++, at);
    else for (let i = 0; i < shape[axis]!; i++) along(axis + 1, at + i * strides[axis]!);
  };
  along(0, offset - origin);
}

export function viewOf(whole: TensorSource, part: View, lazy: Lazy): TensorSource {
  return lazy(part.shape, () => {
    const { begin, end } = spanOf(part);
    const [span, values] = [whole.read(begin, end), new Float32Array(elementsOf(part))];
    eachElement(part, begin, (index, at) => {
      values[index] = span[at]!;
    });
    return values;
  });
}

/** The inverse of {@link viewOf}. Elements that no view covers are zero, and of overlapping views the last counts. */
export function joinViews(
  shape: readonly number[],
  parts: readonly (View & { readonly values: TensorSource })[],
  lazy: Lazy,
): TensorSource {
  // Views whose spans overlap are assembled together.
  const ranges: { begin: number; end: number }[] = [];
  for (const span of parts.map(spanOf).toSorted((a, b) => a.begin - b.begin)) {
    const last = ranges.at(-1);
    if (last === undefined || span.begin >= last.end) ranges.push({ ...span });
    else last.end = Math.max(last.end, span.end);
  }
  const blocks = ranges.map(({ begin, end }) => {
    const source = lazy([end - begin], () => {
      const block = new Float32Array(end - begin);
      for (const part of parts.filter(({ view }) => begin <= view!.offset && view!.offset < end)) {
        const values = part.values.read(0, elementsOf(part));
        eachElement(part, begin, (index, at) => {
          block[at] = values[index]!;
        });
      }
      return block;
    });
    return { begin, end, source };
  });
  return {
    shape,
    read(begin, end) {
      const values = new Float32Array(end - begin);
      for (const block of blocks) {
        const [from, to] = [Math.max(begin, block.begin), Math.min(end, block.end)];
        if (from < to) values.set(block.source.read(from - block.begin, to - block.begin), from - begin);
      }
      return values;
    },
  };
}
