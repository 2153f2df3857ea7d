/**
 * The output matrix and the norm weights reach each island's optimum within a few steps, so the gain of the outer step
 * would overshoot it. Under `outer.gainExponent`, several islands merge them by their plain mean.
 */
import { type Fragment, shapeOf, type TensorLayout } from './fragments/fragments.ts';

/** A tied output matrix is also the embedding, whose rarely seen rows need the gain. */
const isPlain = (tensor: TensorLayout): boolean => tensor.name === 'lm_head.weight' || shapeOf(tensor).length === 1;

/** The values [begin, end) of a fragment or slice. */
export type ValueRange = readonly [begin: number, end: number];

/** Where the plain tensors lie among the values [begin, end) of a whole fragment, counted from `begin`. */
export function plainRangesOf(fragment: Fragment, begin = 0, end = fragment.elements): readonly ValueRange[] {
  const ranges: ValueRange[] = [];
  let at = 0;
  for (const tensor of fragment.tensors) {
    const [from, to] = [Math.max(begin, at), Math.min(end, at + tensor.elements)];
    if (isPlain(tensor) && from < to) ranges.push([from - begin, to - begin]);
    at += tensor.elements;
  }
  return ranges;
}
