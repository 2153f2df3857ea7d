/**
 * A slice is a range of a fragment's values that is encoded, sent, merged and stored on its own. All slices of a
 * fragment merge under one decision. Their size depends only on the model and the settings, so a run's result does not
 * depend on the number of workers, ranks or cores.
 */
import { codecParts } from '../protocol/codec-names.ts';
import { MAX_SLICES } from '../protocol/slices.ts';
import type { Fragment } from './fragments/fragments.ts';
import { statisticsOffset } from './fragments/statistics.ts';
import * as builtInOptimizers from './optimizers/by-name.ts';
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
