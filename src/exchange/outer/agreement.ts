/**
 * Cheap per-merge diagnostics of the angles between updates. They show why a run trails a single machine (islands
 * diverge) or why the outer learning rate is too high (consecutive merges are correlated). Cosines are estimated from
 * at most this many elements of a fragment.
 */

import { type OuterStep, outerStepAlong } from './outer-optimizer.ts';

const SAMPLED = 65_536;

/** An evenly spaced sample of a fragment's elements. The samples of its slices, in order, make up the whole one. */
export class Sample {
  readonly values: Float32Array;
  readonly #stride: number;
  /** The position in the slice of the first sampled element. */
  readonly #first: number;

  /** @param elements the size of the whole fragment, of which [begin, end) is sampled */
  constructor(elements: number, begin = 0, end = elements, maxValues = SAMPLED) {
    // An odd stride avoids sampling the same column of every matrix.
    this.#stride = Math.ceil(elements / maxValues) | 1;
    const before = Math.ceil(begin / this.#stride);
    this.#first = before * this.#stride - begin;
    this.values = new Float32Array(Math.ceil(end / this.#stride) - before);
  }

  /**
   * @param offset of the chunk, from `begin`
   * @param theta if the chunk holds an island's parameters, the global parameters to subtract them from
   */
  take(chunk: Float32Array, offset: number, theta?: Float32Array): void {
    const stride = this.#stride;
    const first = this.#first;
    for (
      let at = Math.max(0, Math.ceil((offset - first) / stride));
      first + at * stride < offset + chunk.length;
      at++
    ) {
      const i = first + at * stride;
      this.values[at] = theta === undefined ? chunk[i - offset]! : theta[i]! - chunk[i - offset]!;
    }
  }
}

/** a · b, a · a and b · b of two samples. They add up over slices. */
type Products = readonly [number, number, number];

export function productsOf(one: Sample, other: Sample): Products {
  // Destructuring would make this loop the slowest part of a small model's merge.
  let dot = 0;
  let squares = 0;
  let others = 0;
  for (let i = 0; i < one.values.length; i++) {
    const a = one.values[i]!;
    const b = other.values[i]!;
    dot += a * b;
    squares += a * a;
    others += b * b;
  }
  return [dot, squares, others];
}

function cosineFrom(slices: readonly Products[]): number | null {
  const total = (index: 0 | 1 | 2): number => slices.reduce((sum, products) => sum + products[index], 0);
  const [dot, squares, others] = [total(0), total(1), total(2)];
  return squares === 0 || others === 0 ? null : Math.max(-1, Math.min(1, dot / Math.sqrt(squares * others)));
}

/** Cosine similarity of two samples; null if either is zero. */
export const cosineOf = (one: Sample, other: Sample): number | null => cosineFrom([productsOf(one, other)]);

/** One slice's share of an {@link Agreement}. */
export interface SliceAgreement {
  /** The squared norm of the average update in this slice. */
  readonly squares: number;
  /** `length` is the norm of the island's whole update. */
  readonly islands: readonly { readonly island: string; readonly length: number; readonly products: Products }[];
  /** With the average update of the previous merge, if it is known. */
  readonly previous: Products | undefined;
}

export function agreementOf(slices: readonly SliceAgreement[], step: OuterStep): Agreement {
  const previous = slices.flatMap((slice) => (slice.previous === undefined ? [] : [slice.previous]));
  const correlation = previous.length < slices.length ? null : cosineFrom(previous);
  return {
    length: Math.sqrt(slices.reduce((sum, { squares }) => sum + squares, 0)),
    islands: slices[0]!.islands.map(({ island, length }, i) => ({
      island,
      length,
      cosine: cosineFrom(slices.map(({ islands }) => islands[i]!.products)),
    })),
    correlation,
    outerStep: outerStepAlong(step, correlation),
  };
}

export interface Agreement {
  /** Norm of the average update. `islands`: each update's norm and cosine with it; empty under secure aggregation. */
  readonly length: number;
  readonly islands: readonly { readonly island: string; readonly length: number; readonly cosine: number | null }[];
  /** Cosine similarity between this merge's average update and the previous one's. */
  readonly correlation: number | null;
  /** Effective outer step size: the long-run movement along Δ per merge, including momentum. */
  readonly outerStep: number | null;
}

/** Mean of the islands' cosines with the average; null for fewer than two. N independent updates give 1/√N. */
export function meanCosine({ islands }: Pick<Agreement, 'islands'>): number | null {
  const known = islands.flatMap(({ cosine }) => (cosine === null ? [] : [cosine]));
  return known.length < 2 ? null : known.reduce((sum, cosine) => sum + cosine, 0) / known.length;
}
