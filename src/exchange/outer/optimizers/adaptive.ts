import type { Optimizer } from './optimizer.ts';

/**
 * FedAdam and FedYogi (Reddi et al., Adaptive Federated Optimization, arXiv 2003.00295, algorithm 2):
 * m ← β₁m + (1 − β₁)Δ, v ← β₂v + (1 − β₂)Δ² (Yogi: v ← v − (1 − β₂)Δ² sign(v − Δ²)), θ ← θ − ηm / (√v + τ). v begins at τ².
 */
const adaptive = (
  secondOf: (second: number, squared: number, fresh: number, secondMomentum: number) => number,
): Optimizer => ({
  elementwise: true,
  initialSecondMoment: ({ adaptivity }) => adaptivity ** 2,
  step({ parameters, velocity, second }, delta, { rate, momentum, secondMomentum, adaptivity }, into) {
    for (let i = 0; i < delta.length; i++) {
      const d = delta[i]!;
      const mean = momentum * velocity[i]! + (1 - momentum) * d;
      const square = secondOf(second[i]!, d * d, (1 - secondMomentum) * d * d, secondMomentum);
      into.velocity[i] = mean;
      into.second[i] = square;
      into.parameters[i] = parameters[i]! - (rate * mean) / (Math.sqrt(square) + adaptivity);
    }
  },
});

export const adam = adaptive((second, _, fresh, share) => share * second + fresh);
export const yogi = adaptive((second, squared, fresh) => second - fresh * Math.sign(second - squared));
