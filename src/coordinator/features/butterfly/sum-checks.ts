import type { Reduce } from '../../../exchange/protocol/butterfly.ts';
import type { Content } from '../../../exchange/protocol/frame.ts';
import type { Reduction } from './reduction.ts';

export interface ChunkSumReport {
  readonly island: string;
  readonly hash: string;
  /** Indexes of the islands' updates that are missing from this chunk's sum. */
  readonly missing: readonly number[];
}

interface Check {
  readonly question: Reduce;
  /** The chunk sum that was merged, followed by the sums that other islands recomputed as a check. */
  readonly sums: readonly ChunkSumReport[];
  readonly asked: string;
  /** Islands that can still be asked to recompute the sum. */
  readonly others: readonly string[];
  /** The number of identical sums needed to settle a dispute. */
  readonly needed: number;
}

export interface RecomputeRequest {
  readonly island: string;
  readonly question: Reduce;
}

/** With fewer islands, no third one can break a tie. */
const MIN_ISLANDS = 3;
/** Three equal sums (a majority in a small run) settle a dispute, so two colluders cannot frame an honest island. */
const MAX_NEEDED = 3;

/** At least one in this many chunk sums is recomputed. If a merge has fewer chunks, only some merges are checked. */
export const CHECK_ONE_IN = 16;

/**
 * Spot-checks chunk sums by having another island recompute one. The chunk and the island are drawn after all sums have
 * arrived. Floating-point sums in the same order are bit-identical, so hashes can be compared.
 */
export class SumChecks {
  /** The latest check of each fragment. Islands keep an update until they offer the next. */
  readonly #checks = new Map<number, Check>();
  readonly #randomInt: (below: number) => number;

  constructor(randomInt: (below: number) => number) {
    this.#randomInt = randomInt;
  }

  /**
   * @param there the connected islands
   * @returns the recomputation request; undefined if no chunk was drawn, or there are too few islands
   */
  begin(
    reduction: Reduction,
    sums: ReadonlyMap<number, ChunkSumReport>,
    there: readonly string[],
  ): RecomputeRequest | undefined {
    const { fragment } = reduction.parts[0]!.offer;
    this.#checks.delete(fragment);
    const chunk = this.#randomInt(Math.max(CHECK_ONE_IN, sums.size));
    const first = sums.get(chunk);
    if (first === undefined) return undefined;
    const others = there.filter((island) => island !== first.island);
    const question = reduction.questionOf(chunk);
    // Recomputes from the same parts, so that a sum which reports missing parts is checked too.
    const parts = question.parts.filter((_, place) => !first.missing.includes(place));
    if (others.length + 1 < MIN_ISLANDS || parts.length === 0) return undefined;
    const needed = Math.min(MAX_NEEDED, Math.floor((others.length + 1) / 2) + 1);
    return this.#ask({ question: { ...question, parts }, sums: [first], others, needed });
  }

  /** Asks a randomly drawn island to recompute a chunk sum. */
  #ask({ question, sums, others, needed }: Omit<Check, 'asked'>): RecomputeRequest | undefined {
    if (others.length === 0) return undefined;
    const at = this.#randomInt(others.length);
    const asked = others[at]!;
    this.#checks.set(question.fragment, { question, sums, asked, others: others.toSpliced(at, 1), needed });
    return { island: asked, question };
  }

  awaits(island: string, { fragment, version, chunk }: Content & { readonly kind: 'reduced' }): boolean {
    const { asked, question } = this.#checks.get(fragment) ?? {};
    return asked === island && question?.version === version && question.chunk === chunk;
  }

  /** Compares a recomputed sum. @returns the next request, and the islands that the majority contradicts */
  take(
    fragment: number,
    sum: ChunkSumReport,
  ): { readonly ask?: RecomputeRequest | undefined; readonly liars: readonly string[] } {
    const check = this.#checks.get(fragment)!;
    this.#checks.delete(fragment);
    // A sum that lacks some updates cannot be compared with the original, so ask another island.
    if (sum.missing.length > 0) return { ask: this.#ask(check), liars: [] };
    const sums = [...check.sums, sum];
    const others = sums.filter(({ hash }) => hash !== sum.hash);
    if (others.length === 0) return { liars: [] };
    if (sums.length - others.length >= check.needed) return { liars: others.map(({ island }) => island) };
    return { ask: this.#ask({ ...check, sums }), liars: [] };
  }
}
