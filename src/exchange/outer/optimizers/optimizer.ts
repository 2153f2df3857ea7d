/** The coordinator's copy of a fragment: parameters θ and outer optimizer state, as flat arrays. */
export interface GlobalFragment {
  readonly parameters: Float32Array;
  /** Momentum buffer v, or the first moment m of the adaptive optimizers. Initially zero. */
  readonly velocity: Float32Array;
  /** Second moment of the adaptive optimizers, or delayed Nesterov's sum since its last momentum step; else empty. */
  readonly second: Float32Array;
  /** Outer steps taken. */
  readonly steps: number;
}

/** Output arrays of a step. They may alias its input, because allocation costs more than the arithmetic. */
export type Target = Pick<GlobalFragment, 'parameters' | 'velocity' | 'second'>;

export interface Rates {
  /** Learning rate η. */
  readonly rate: number;
  /** Momentum μ, or β₁ of the adaptive optimizers. */
  readonly momentum: number;
  /** N of delayed Nesterov: outer steps between momentum updates. */
  readonly momentumPeriod: number;
  /** β₂ and τ of the adaptive optimizers. */
  readonly secondMomentum: number;
  readonly adaptivity: number;
}

/** An outer optimizer. It treats the averaged pseudo-gradient Δ as its gradient. */
export interface Optimizer {
  /** Must write every element of `into`. */
  step(current: GlobalFragment, delta: Float32Array, rates: Rates, into: Target): void;
  /** Set it if `step` treats each element on its own. A large fragment is then stepped in pieces, with its state on disk. */
  readonly elementwise?: boolean;
  /** Initial value of `second`. Omit it if the optimizer has no second state array. */
  initialSecondMoment?(rates: Pick<Rates, 'adaptivity'>): number;
  /** Long-run step size along Δ, given the correlation ρ of consecutive Δ. Omit it for per-element learning rates. */
  effectiveStepSize?(rates: Rates, correlation: number): number;
}
