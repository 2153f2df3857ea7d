import type { Optimizer } from './optimizer.ts';

/**
 * Delayed Nesterov (Liu et al., Asynchronous Local-SGD Training for Language Modeling, arXiv 2401.09135, algorithm 3,
 * with c = 0). Each island's Δ moves θ by ηΔ/N on arrival. Every N-th step updates the momentum, v ← μv + ΣΔ/N, and
 * also moves θ by ημv. N asynchronous updates thus accumulate the momentum of one synchronous round, not of N.
 */
export const delayedNesterov: Optimizer = {
  elementwise: true,
  initialSecondMoment: () => 0,
  step({ parameters, velocity, second, steps }, delta, { rate, momentum, momentumPeriod }, into) {
    const turn = (steps + 1) % momentumPeriod === 0;
    for (let i = 0; i < delta.length; i++) {
      const share = delta[i]! / momentumPeriod;
      const sum = second[i]! + share;
      const v = turn ? momentum * velocity[i]! + sum : velocity[i]!;
      into.velocity[i] = v;
      into.second[i] = turn ? 0 : sum;
      into.parameters[i] = parameters[i]! - rate * (share + (turn ? momentum * v : 0));
    }
  },
};
