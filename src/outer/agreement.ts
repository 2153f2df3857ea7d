/**
 * Cheap per-merge diagnostics of the angles between updates. They show why a run trails a single machine (islands
 * diverge) or why the outer learning rate is too high (consecutive merges are correlated). Cosines are estimated from
 * at most this many elements of a fragment.
 */

const SAMPLED = 65_536;

/** An evenly spaced sample of a fragment's elements. */
export class Sample {
  readonly values: Float32Array;
  readonly #stride: number;

  constructor(elements: number) {
    // An odd stride avoids sampling the same column of every matrix.
    this.#stride = Math.ceil(elements / SAMPLED) | 1;
    this.values = new Float32Array(Math.ceil(elements / this.#stride));
  }

  /** @param theta if the chunk holds an island's parameters, the global parameters to subtract them from */
  take(chunk: Float32Array, offset: number, theta?: Float32Array): void {
    const stride = this.#stride;
    for (let at = Math.ceil(offset / stride); at * stride < offset + chunk.length; at++) {
      const i = at * stride;
      this.values[at] = theta === undefined ? chunk[i - offset]! : theta[i]! - chunk[i - offset]!;
    }
  }
}

/** Cosine similarity of two samples; null if either is zero. */
export function cosineOf(one: Sample, other: Sample): number | null {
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
  return squares === 0 || others === 0 ? null : Math.max(-1, Math.min(1, dot / Math.sqrt(squares * others)));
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
