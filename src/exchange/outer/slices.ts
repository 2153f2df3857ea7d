/**
 * A slice is a range of a fragment's values that is encoded, sent, merged and stored on its own. All slices of a
 * fragment merge under one decision. Their size depends only on the model and the settings, so a run's result does not
 * depend on the number of workers, ranks or cores.
 */
import { codecParts } from '../protocol/codec-names.ts';
import { MAX_SLICES } from '../protocol/slices.ts';
import { type Fragment, shapeOf, type TensorLayout } from './fragments/fragments.ts';
import { statisticsOffset } from './fragments/statistics.ts';
import * as builtInOptimizers from './optimizers/by-name.ts';
import { plainRangesOf, type ValueRange } from './plain-tensors.ts';
import { mergedCodec, type OuterSettings } from './settings.ts';

export const DEFAULT_SLICE_ELEMENTS = 2 ** 22;

export type Slicing = Pick<
  OuterSettings,
  'upCodec' | 'downCodec' | 'pull' | 'sampling' | 'averaging' | 'optimizer' | 'secureAggregation' | 'sliceElements'
> &
  Partial<Pick<OuterSettings, 'topology'>>;

/** The values [begin, end) of a fragment. */
export interface SliceBounds {
  readonly begin: number;
  readonly end: number;
}

export const isBuiltInOptimizer = (name: string): boolean => Object.hasOwn(builtInOptimizers, name);

/** Whether every value of the model is encoded and merged without regard to distant ones. */
export const canSlice = (outer: Slicing, fragments: readonly Fragment[]): boolean =>
  [outer.upCodec, mergedCodec(outer)].every((codec) => codecParts(codec).kind === 'numbers') &&
  outer.averaging === 'mean' &&
  isBuiltInOptimizer(outer.optimizer) &&
  outer.secureAggregation === undefined &&
  outer.topology !== 'butterfly' &&
  fragments.every((fragment) => statisticsOffset(fragment) === fragment.elements);

/**
 * The number of values in a slice: a multiple of 2^18, and so of codec blocks and of float32 hash pieces.
 *
 * @returns undefined if every fragment is one slice
 */
export function sliceElementsOf(outer: Slicing, fragments: readonly Fragment[]): number | undefined {
  let { sliceElements = DEFAULT_SLICE_ELEMENTS } = outer;
  const largest = Math.max(...fragments.map(({ elements }) => elements));
  if (sliceElements === 0 || largest <= sliceElements || !canSlice(outer, fragments)) return undefined;
  while (largest > MAX_SLICES * sliceElements) sliceElements *= 2;
  return sliceElements;
}

/** The slices of a fragment of `elements` values, in order. */
export function slicesOf(elements: number, sliceElements: number | undefined): readonly SliceBounds[] {
  if (sliceElements === undefined || elements <= sliceElements) return [{ begin: 0, end: elements }];
  return Array.from({ length: Math.ceil(elements / sliceElements) }, (_, slice) => ({
    begin: slice * sliceElements,
    end: Math.min(elements, (slice + 1) * sliceElements),
  }));
}

/** A slice as a fragment of its own, with the index of the fragment that it is part of. */
export interface SliceLayout extends Fragment {
  /** The slice's first value, and the size of the whole fragment. Absent for a fragment of one slice. */
  readonly within?: { readonly begin: number; readonly elements: number };
  /** Set with `within`, because the parts of tensors do not show which of them are plain. */
  readonly plainRanges?: readonly ValueRange[];
}

/** The layouts of a fragment's slices. The part of a tensor that begins at its value BEGIN is named `NAME#BEGIN`. */
export function sliceLayoutsOf(fragment: Fragment, sliceElements: number | undefined): readonly SliceLayout[] {
  const { index, elements } = fragment;
  if (sliceElements === undefined || elements <= sliceElements) return [fragment];
  const layouts = slicesOf(elements, sliceElements).map(({ begin, end }) => ({
    index,
    tensors: [] as TensorLayout[],
    elements: end - begin,
    within: { begin, elements },
    plainRanges: plainRangesOf(fragment, begin, end),
  }));
  let offset = 0;
  for (const tensor of fragment.tensors) {
    const { name, role } = tensor;
    for (let at = 0; at < tensor.elements;) {
      const count = Math.min(tensor.elements - at, sliceElements - ((offset + at) % sliceElements));
      const part = count === tensor.elements ? { name, shape: shapeOf(tensor) } : { name: `${name}#${at}` };
      layouts[Math.floor((offset + at) / sliceElements)]!.tensors.push({ ...part, elements: count, role });
      at += count;
    }
    offset += tensor.elements;
  }
  return layouts;
}
