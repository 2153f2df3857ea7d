import { wholeBlocks } from '../codecs/codec.ts';
import { CHUNK, kernels } from '../codecs/kernels.ts';
import type { GlobalFragment, Optimizer, Rates, Target } from './optimizer.ts';

/** v ← μv + Δ, then θ ← θ − η(Δ + μv), as `torch.optim.SGD` with `nesterov=True` and no dampening (DiLoCo, arXiv 2311.08105, algorithm 1). μ = 0, η = 1 is FedAvg. */
export const nesterov: Optimizer = {
  elementwise: true,
  step: (current, delta, rates, into) => withMomentum(current, delta, rates, into, true),
  effectiveStepSize: ({ rate, momentum }, correlation) => rate * (1 + momentum / (1 - momentum * correlation)),
};

/** v ← μv + Δ, then θ ← θ − ηv: FedAvgM (Hsu et al., arXiv 1909.06335, section 4). */
export const momentum: Optimizer = {
  elementwise: true,
  step: (current, delta, rates, into) => withMomentum(current, delta, rates, into, false),
  effectiveStepSize: ({ rate, momentum: share }, correlation) => rate / (1 - share * correlation),
};

function withMomentum(
  { parameters, velocity }: GlobalFragment,
  delta: Float32Array,
  { rate, momentum: share }: Rates,
  into: Target,
  ahead: boolean,
): void {
  const memory = kernels();
  for (let begin = 0; begin < delta.length; begin += CHUNK) {
    const end = Math.min(delta.length, begin + CHUNK);
    memory.base.set(parameters.subarray(begin, end));
    memory.residual.set(velocity.subarray(begin, end));
    memory.sum.set(delta.subarray(begin, end));
    memory.loops.stepMomentum(wholeBlocks(end - begin), rate, share, ahead ? 1 : 0);
    into.velocity.set(memory.residual.subarray(0, end - begin), begin);
    into.parameters.set(memory.wanted.subarray(0, end - begin), begin);
  }
}
