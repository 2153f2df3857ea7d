import type { Reduction } from './reduction.ts';

/** An island that is overtaken in this many consecutive merges is excluded from the direct exchange. */
const MOST_IN_A_ROW = 3;

/** Tracks islands whose chunks are repeatedly finished first by a backup task. */
export class Stragglers {
  readonly #inARow = new Map<string, number>();

  /** @returns the islands that must upload to the coordinator from now on */
  after({ parts, overtaken, unreachable }: Pick<Reduction, 'parts' | 'overtaken' | 'unreachable'>): readonly string[] {
    const out = new Set(unreachable);
    for (const { island } of parts) {
      const times = overtaken.includes(island) ? (this.#inARow.get(island) ?? 0) + 1 : 0;
      if (times === MOST_IN_A_ROW) out.add(island);
      if (times === 0 || out.has(island)) this.#inARow.delete(island);
      else this.#inARow.set(island, times);
    }
    return [...out];
  }
}
