/**
 * Site-level privacy accounting. Each sum has Gaussian noise of `noise` times the clipping norm, so it satisfies 1 / (2
 * noise²)-zCDP (zero-concentrated differential privacy), which composes additively (Bun and Steinke, arXiv 1605.02065,
 * proposition 1.6 and lemma 1.7).
 */
export interface NoisySums {
  /** Noise multiplier z: the noise's standard deviation divided by the clipping norm. */
  readonly noise: number;
  readonly delta: number;
}

/** ε after `sums` sums, at the best Rényi order (Canonne, Kamath and Steinke, arXiv 2004.00010, proposition 12). */
export function epsilonOf({ noise, delta }: NoisySums, sums: number): number {
  const rho = sums / (2 * noise * noise);
  if (rho === 0) return 0;
  const bound = (above: number): number => {
    const order = 1 + above;
    return rho * order + Math.log(above / order) - Math.log(delta * order) / above;
  };
  // Ternary search: the bound is unimodal in the order.
  let [low, high] = [Math.log(1e-6), Math.log(1e9)];
  for (let i = 0; i < 80; i++) {
    const third = (high - low) / 3;
    if (bound(Math.exp(low + third)) < bound(Math.exp(high - third))) high -= third;
    else low += third;
  }
  return Math.max(0, bound(Math.exp(low)));
}

/** The smallest noise multiplier that keeps `sums` sums within ε, rounded up to three significant digits. */
export function noiseFor(epsilon: number, delta: number, sums: number): number {
  let [low, high] = [1e-3, 1e6];
  for (let i = 0; i < 60; i++) {
    const middle = Math.sqrt(low * high);
    if (epsilonOf({ noise: middle, delta }, sums) > epsilon) low = middle;
    else high = middle;
  }
  const digit = 10 ** (Math.floor(Math.log10(high)) - 2);
  return Number((Math.ceil(high / digit) * digit).toPrecision(3));
}
