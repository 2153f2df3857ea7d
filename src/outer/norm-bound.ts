/** Minimum number of updates for a meaningful median. */
const MIN_UPDATES = 3;

/**
 * Norm clipping: scales each Δₘ down to at most a multiple of the median norm (Sun et al., Can You Really Backdoor
 * Federated Learning?, arXiv 1911.07963, section 4). It applies under every averaging rule. Normal updates are far
 * below the bound and are unchanged.
 *
 * @param norms ‖Δₘ‖
 * @param bound the allowed multiple of the median norm
 * @returns a factor for each Δₘ; 1 if it is within the bound
 */
export function normFactors(norms: readonly number[], bound: number): readonly number[] {
  if (norms.length < MIN_UPDATES) return norms.map(() => 1);
  const allowed = bound * median(norms);
  return norms.map((norm) => (norm <= allowed ? 1 : allowed / norm));
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = Math.floor(sorted.length / 2);
  return sorted.length % 2 === 1 ? sorted[middle]! : (sorted[middle - 1]! + sorted[middle]!) / 2;
}
