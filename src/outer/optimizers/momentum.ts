import { type GlobalFragment, type Optimizer, type Rates, type Target, withDeprecatedNames } from './optimizer.ts';

/** v ← μv + Δ, then θ ← θ − η(Δ + μv), as `torch.optim.SGD` with `nesterov=True` and no dampening (DiLoCo, arXiv 2311.08105, algorithm 1). μ = 0, η = 1 is FedAvg. */
export const nesterov: Optimizer = withDeprecatedNames({
  elementwise: true,
  step: (current, delta, rates, into) => withMomentum(current, delta, rates, into, true),
  effectiveStepSize: ({ rate, momentum }, correlation) => rate * (1 + momentum / (1 - momentum * correlation)),
});

/** v ← μv + Δ, then θ ← θ − ηv: FedAvgM (Hsu et al., arXiv 1909.06335, section 4). */
export const momentum: Optimizer = withDeprecatedNames({
  elementwise: true,
  step: (current, delta, rates, into) => withMomentum(current, delta, rates, into, false),
  effectiveStepSize: ({ rate, momentum: share }, correlation) => rate / (1 - share * correlation),
});

function withMomentum(
  { parameters, velocity }: GlobalFragment,
  delta: Float32Array,
  { rate, momentum: share }: Rates,
  into: Target,
  ahead: boolean,
): void {
  for (let i = 0; i < delta.length; i++) {
    const next = share * velocity[i]! + delta[i]!;
    into.velocity[i] = next;
    into.parameters[i] = parameters[i]! - rate * (ahead ? delta[i]! + share * next : next);
  }
}
