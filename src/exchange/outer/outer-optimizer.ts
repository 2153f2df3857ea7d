import * as byName from './optimizers/by-name.ts';
import type { GlobalFragment, Optimizer, Rates, Target } from './optimizers/optimizer.ts';
import { named } from './registry.ts';

export type { GlobalFragment, Target };

export const OUTER_OPTIMIZERS = named<Optimizer>('outer.optimizer', byName);

export interface OuterStep extends Rates {
  readonly optimizer: string;
  /** @see OuterRates */
  readonly plainRate?: number | undefined;
}

/** The optimizer's `initialSecondMoment` method, under either of its names. */
export function initialSecondMomentOf(optimizer: string): Optimizer['initialSecondMoment'] {
  return OUTER_OPTIMIZERS.get(optimizer).initialSecondMoment;
}

/** Whether the optimizer has a second state array. */
export const keepsSecond = (optimizer: string): boolean => initialSecondMomentOf(optimizer) !== undefined;

export function freshFragment(
  parameters: Float32Array,
  { optimizer, adaptivity }: Pick<OuterStep, 'optimizer' | 'adaptivity'>,
): GlobalFragment {
  const initial = initialSecondMomentOf(optimizer);
  const second = new Float32Array(initial === undefined ? 0 : parameters.length);
  if (initial !== undefined) second.fill(initial({ adaptivity }));
  return { parameters, velocity: new Float32Array(parameters.length), second, steps: 0 };
}

const freshTarget = ({ parameters, velocity, second }: GlobalFragment): Target => ({
  parameters: new Float32Array(parameters.length),
  velocity: new Float32Array(velocity.length),
  second: new Float32Array(second.length),
});

/** Takes the outer step along the averaged pseudo-gradient Δ. */
export function outerStep(
  current: GlobalFragment,
  delta: Float32Array,
  step: OuterStep,
  into: Target = freshTarget(current),
): GlobalFragment {
  const written = () => [into.parameters, into.velocity, into.second];
  OUTER_OPTIMIZERS.call(step.optimizer, (optimizer) => optimizer.step(current, delta, step, into), written);
  return { ...into, steps: current.steps + 1 };
}

/**
 * Effective long-run step size along Δ, given the correlation ρ of consecutive Δ: η(1 + μ/(1 − μρ)) for Nesterov. Null
 * if ρ is unknown or the optimizer has per-element learning rates.
 */
export function outerStepAlong(step: OuterStep, correlation: number | null): number | null {
  if (correlation === null) return null;
  const optimizer = OUTER_OPTIMIZERS.get(step.optimizer);
  return optimizer.effectiveStepSize?.(step, correlation) ?? null;
}
