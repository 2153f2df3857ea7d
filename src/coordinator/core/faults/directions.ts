import type { Cosines } from './conduct-state.ts';

/** The updates of a merge with which all later ones are compared. */
const PANEL_SIZE = 6;

/**
 * Compares the directions of updates as they arrive, from samples of their values. Only the cosines enter the event log,
 * from which `screening.ts` decides.
 */
export class Directions {
  /** By fragment: the samples of the first updates that arrived at this version. */
  readonly #panels = new Map<number, { readonly version: number; readonly samples: Map<string, Float32Array> }>();

  /** @returns undefined for the first update of a merge, or without a sample */
  compare(fragment: number, version: number, island: string, sample: Float32Array | undefined): Cosines | undefined {
    if (sample === undefined) return undefined;
    if (this.#panels.get(fragment)?.version !== version) this.#panels.set(fragment, { version, samples: new Map() });
    const { samples } = this.#panels.get(fragment)!;
    samples.delete(island);
    const cosines = [...samples]
      .map(([other, values]) => [other, cosineOf(sample, values)] as const)
      .filter(([, cosine]) => Number.isFinite(cosine));
    if (samples.size < PANEL_SIZE) samples.set(island, sample);
    return cosines.length === 0 ? undefined : Object.fromEntries(cosines);
  }
}

/** To three decimals; NaN if a sample is zero. */
function cosineOf(one: Float32Array, other: Float32Array): number {
  let dot = 0;
  let squares = 0;
  let otherSquares = 0;
  for (let i = 0; i < one.length; i++) {
    dot += one[i]! * other[i]!;
    squares += one[i]! ** 2;
    otherSquares += other[i]! ** 2;
  }
  return Math.round((1_000 * dot) / Math.sqrt(squares * otherSquares)) / 1_000;
}
