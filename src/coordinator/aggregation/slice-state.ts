/** Moves the state of the merge workers to and from checkpoints. */

import { freeIfUnshared, freeNow } from '../../util/floats.ts';
import type { WorkerSetup } from './slice-calls.ts';
import { eachSlice, type OwnedSlice, type SliceMap } from './slice-map.ts';
import { STATE_PARTS, StateLoader, type StatePart, type StatePieces } from './state-pieces.ts';
import { allEnded } from './turns.ts';
import { type Call, LANES, type WorkerPlace } from './worker-place.ts';

/** Blob hashes by the keys of a checkpoint. */
export type NamedBlobs = Readonly<Record<string, string>>;

/** The workers that a load concerns, and how to reach each. */
type Callers = ReadonlyMap<WorkerPlace, Call>;

const keyOf = (part: StatePart, { number }: OwnedSlice): string => `${part}.${number}`;

export class SliceState {
  readonly #map: SliceMap;
  readonly #setup: Omit<WorkerSetup, 'layouts' | 'steps'>;
  readonly #usesBlobs: boolean;
  /** By fragment: the length of each part; 0 if the run does not use it. */
  #lengths: readonly Readonly<Record<StatePart, number>>[] | undefined;

  /** @param usesBlobs whether the workers write and read their own checkpoint files */
  constructor(map: SliceMap, setup: Omit<WorkerSetup, 'layouts' | 'steps'>, usesBlobs: boolean) {
    this.#map = map;
    this.#setup = setup;
    this.#usesBlobs = usesBlobs;
  }

  elements(part: StatePart, fragment: number): number {
    return this.#lengths![fragment]![part];
  }

  /** Replaces all state. @param steps outer steps, by fragment @throws HelioError HELIO-3001 if it does not fit */
  async load(state: StatePieces, steps: readonly number[]): Promise<void> {
    this.#rebase(state, steps);
    await this.#load(state, steps, new Map(this.#map.places.map((place) => [place, place.call])));
  }

  /**
   * Writes one file per slice and part.
   *
   * @param steps if given, lost workers are rebuilt from these files, which must then last until the next such call
   */
  async save(parts: readonly StatePart[], steps?: readonly number[]): Promise<NamedBlobs> {
    const { all } = this.#map;
    const named: Record<string, string> = {};
    for (const part of parts.filter((each) => this.elements(each, 0) > 0)) {
      const hashes: string[] = [];
      await eachSlice(all, async ({ place, unit, number }) => {
        hashes[number] = await place.call('save', [unit, part]);
      });
      for (const slice of all) named[keyOf(part, slice)] = hashes[slice.number]!;
    }
    if (steps !== undefined) this.#rebase({ steps, blobs: named, pieces: [] }, steps);
    return named;
  }

  #rebase(state: StatePieces, steps: readonly number[]): void {
    for (const place of this.#map.places) place.rebase((call) => this.#load(state, steps, new Map([[place, call]])));
  }

  async #load(state: StatePieces, steps: readonly number[], callers: Callers): Promise<void> {
    const slices = this.#map.all.filter(({ place }) => callers.has(place));
    await allEnded(
      [...Map.groupBy(slices, ({ place }) => place)].map(([place, own]) => {
        const layouts = own.map(({ layout }) => layout);
        const ownSteps = own.map(({ fragment }) => steps[fragment] ?? 0);
        return callers.get(place)!('begin', [{ ...this.#setup, layouts, steps: ownSteps }]);
      }),
    );
    this.#lengths ??= await this.#measure(slices[0]!, callers);
    if (!(await this.#loadFiles(state.blobs, slices, callers))) await this.#loadPieces(state, callers);
  }

  /** All slices use the same parts. Only whole fragments have codec memory, and one worker owns them all. */
  async #measure({ place, unit }: OwnedSlice, callers: Callers): Promise<Record<StatePart, number>[]> {
    const call = callers.get(place)!;
    const first = await Promise.all(STATE_PARTS.map((part) => call('elements', [unit, part])));
    return Promise.all(
      this.#map.fragments.map(async ({ elements }, fragment) => {
        const lengths = Object.fromEntries(STATE_PARTS.map((part, i) => [part, first[i] === 0 ? 0 : elements]));
        const memory = this.#usesBlobs ? 0 : await call('elements', [fragment, 'memory']);
        return { ...lengths, memory } as Record<StatePart, number>;
      }),
    );
  }

  /** Lets the workers read a checkpoint themselves. @returns false unless it has one file per slice and part */
  async #loadFiles(named: NamedBlobs | undefined, slices: readonly OwnedSlice[], callers: Callers): Promise<boolean> {
    if (named === undefined || !this.#usesBlobs) return false;
    const isSaved = (part: StatePart): boolean =>
      Object.hasOwn(named, part) || Object.keys(named).some((key) => key.startsWith(`${part}.`));
    const parts = STATE_PARTS.filter((part) => this.elements(part, 0) > 0 && (part === 'parameters' || isSaved(part)));
    if (!parts.every((part) => this.#map.all.every((slice) => Object.hasOwn(named, keyOf(part, slice))))) return false;
    let fits = true;
    await eachSlice(slices, async (slice) => {
      for (const part of parts)
        if (fits && !(await callers.get(slice.place)!('load', [slice.unit, part, named[keyOf(part, slice)]!])))
          fits = false;
    });
    return fits;
  }

  async #loadPieces({ pieces }: StatePieces, callers: Callers): Promise<void> {
    // Only checks that the pieces fit and are complete.
    const loader = new StateLoader(this.#map.fragments, (part, fragment) => ({
      length: this.elements(part, fragment),
      set: () => {},
    }));
    const placing: Promise<void>[] = [];
    for await (const piece of pieces) {
      const { part, fragment, offset, data } = piece;
      if (this.elements(part, fragment) === 0) continue;
      loader.put(piece);
      const ranges = [...this.#map.ranges(fragment, offset, offset + data.length)];
      for (const { owner, begin, end } of ranges) {
        const call = callers.get(owner.place);
        if (call === undefined) continue;
        const own = 4 * (end - begin) === data.buffer.byteLength ? data : data.slice(begin - offset, end - offset);
        placing.push(
          call('place', [owner.unit, part, begin - owner.begin, own], [own.buffer]).then(() => freeNow(own)),
        );
        // A failure is thrown when its turn comes.
        placing.at(-1)!.catch(() => {});
        if (placing.length >= LANES) await placing.shift();
      }
      if (ranges.length > 1) freeIfUnshared(data);
    }
    await allEnded(placing);
    loader.requireAll();
  }
}
