import type { StepResult } from '../training/trainer.ts';

/**
 * Allowed differences in loss, in nats, and in gradient norm, as a fraction. The self-test's loss falls by 0.8 nats,
 * and bfloat16 on a CPU moves it by 0.0002.
 */
const TOLERANCE = { float32: 0.005, reduced: 0.02 } as const;

type Step = Pick<StepResult, 'loss' | 'gradNorm'>;

/** @returns the first difference between an engine's steps and the CPU's, as a clause; undefined if they agree */
export function compareSteps(steps: readonly Step[], expected: readonly Step[], precision: string): string | undefined {
  const tolerance = precision === 'float32' ? TOLERANCE.float32 : TOLERANCE.reduced;
  for (const [i, { loss, gradNorm }] of expected.entries()) {
    const got = steps[i]!;
    const differs = (what: string, value: number, wanted: number): string =>
      `its ${what} at step ${i + 1} is ${value.toPrecision(4)}, but the CPU's is ${wanted.toPrecision(4)}`;
    // Negated comparisons also catch NaN.
    if (!(Math.abs(got.loss - loss) <= tolerance)) return differs('loss', got.loss, loss);
    // AdamW ignores the scale of the gradient, so the loss would not show a wrong one.
    if (i === 0 && !(Math.abs(got.gradNorm / gradNorm - 1) <= tolerance))
      return differs('gradient norm', got.gradNorm, gradNorm);
  }
  return undefined;
}
