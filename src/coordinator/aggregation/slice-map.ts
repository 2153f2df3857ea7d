import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import { type SliceBounds, type SliceLayout, sliceLayoutsOf } from '../../exchange/outer/slices.ts';
import { allEnded, inLanes } from './turns.ts';
import type { WorkerPlace } from './worker-place.ts';

export interface OwnedSlice extends SliceBounds {
  readonly fragment: number;
  /** The position among its fragment's slices, among all slices of the run, and among those of its worker. */
  readonly slice: number;
  readonly number: number;
  readonly unit: number;
  readonly layout: SliceLayout;
  readonly place: WorkerPlace;
}

/** The most values that one call reads or places. The coordinator holds a few such ranges at once. */
const RANGE_ELEMENTS = 2 ** 20;

/** Which worker owns which slice. Slices are dealt in turn, so the workers finish a fragment roughly in order. */
export class SliceMap {
  readonly fragments: readonly Fragment[];
  /** Undefined if every fragment is one slice. */
  readonly sliceElements: number | undefined;
  readonly places: readonly WorkerPlace[];
  readonly all: readonly OwnedSlice[];
  readonly #byFragment: readonly (readonly OwnedSlice[])[];

  /** @param open called for each of the `maxPlaces` that gets a slice */
  constructor(
    fragments: readonly Fragment[],
    sliceElements: number | undefined,
    maxPlaces: number,
    open: (place: number) => WorkerPlace,
  ) {
    const places: WorkerPlace[] = [];
    let count = 0;
    this.fragments = fragments;
    this.sliceElements = sliceElements;
    this.#byFragment = fragments.map((whole, fragment) =>
      sliceLayoutsOf(whole, sliceElements).map((layout, slice): OwnedSlice => {
        const number = count++;
        if (number < maxPlaces) places.push(open(number));
        const begin = layout.within?.begin ?? 0;
        const [place, unit] = [places[number % maxPlaces]!, Math.floor(number / maxPlaces)];
        return { fragment, slice, number, unit, layout, place, begin, end: begin + layout.elements };
      }),
    );
    this.places = places;
    this.all = this.#byFragment.flat();
  }

  of(fragment: number): readonly OwnedSlice[] {
    return this.#byFragment[fragment]!;
  }

  /** The slice that holds an index of a fragment's arrays. */
  at(fragment: number, index: number): OwnedSlice {
    const slices = this.of(fragment);
    return slices[slices.length === 1 ? 0 : Math.floor(index / this.sliceElements!)]!;
  }

  /** Cuts [begin, end) of one of a fragment's arrays into short ranges that each lie in one slice. */
  *ranges(fragment: number, begin: number, end: number): Generator<SliceBounds & { readonly owner: OwnedSlice }> {
    for (let from = begin; from < end;) {
      const owner = this.at(fragment, from);
      // The codec's memory, which only a whole fragment has, may be longer than the fragment.
      const to = Math.min(end, from + RANGE_ELEMENTS, owner.layout.within === undefined ? end : owner.end);
      yield { owner, begin: from, end: to };
      from = to;
    }
  }
}

/** Visits slices in order, a few per worker at a time. */
export const eachSlice = (
  slices: readonly OwnedSlice[],
  visit: (slice: OwnedSlice) => Promise<unknown>,
): Promise<void> =>
  allEnded([...Map.groupBy(slices, ({ place }) => place)].map(([{ lanes }, own]) => inLanes(own, lanes, visit)));
