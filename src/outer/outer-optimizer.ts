import { named } from './named.ts';
import * as byName from './optimizers/by-name.ts';
import type { GlobalFragment, Optimizer, Rates, Target } from './optimizers/optimizer.ts';

export type { GlobalFragment, Target };

export const OUTER_OPTIMIZERS = named<Optimizer>('outer.optimizer', byName);

export interface OuterStep extends Rates {
  readonly optimizer: string;
}

/** Whether the optimizer keeps a second array. */
export const keepsSecond = (optimizer: string): boolean => OUTER_OPTIMIZERS.get(optimizer).secondAtFirst !== undefined;

/** A fragment before its first merge. */
export function freshFragment(
  parameters: Float32Array,
  { optimizer, adaptivity }: Pick<OuterStep, 'optimizer' | 'adaptivity'>,
): GlobalFragment {
  const { secondAtFirst } = OUTER_OPTIMIZERS.get(optimizer);
  const second = new Float32Array(secondAtFirst === undefined ? 0 : parameters.length);
  if (secondAtFirst !== undefined) second.fill(secondAtFirst({ adaptivity }));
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
 * How far the model moves along the averaged Δ in the long run: η(1 + μ/(1 − μρ)) with Nesterov, where each merge's Δ has the correlation ρ with the one before. Null
 * where that is not known, or the optimizer scales each number on its own.
 */
export const outerStepAlong = (step: OuterStep, correlation: number | null): number | null =>
  correlation === null ? null : (OUTER_OPTIMIZERS.get(step.optimizer).along?.(step, correlation) ?? null);
