/** Chooses how many steps the quickstart trains on this machine. */

/** Target training time, excluding process start-up. */
const BUDGET_S = 150;
/** Fewer steps would not give readable text. */
export const MIN_STEPS = 120;
/** A multiple of the validation interval of all four example run files. */
const STEP_MULTIPLE = 40;
/** Time of a quickstart step, including merges and validation, divided by the time of a `measureMachine` step. */
const COST_OVER_BENCHMARK = 1.9;
const TOKENS_PER_STEP = 1_024;

export interface Machine {
  readonly cores: number;
  /** The result of `measureMachine` with one island's threads. */
  readonly tokensPerS: number;
}

/** Estimated seconds per step with `islands` training at once. Islands share cores if there are too few. */
export const secondsPerStep = ({ cores, tokensPerS }: Machine, islands: number): number =>
  (COST_OVER_BENCHMARK * TOKENS_PER_STEP * Math.max(1, islands / cores)) / tokensPerS;

/** The largest number of steps within the time budget, between {@link MIN_STEPS} and the example's full length. */
export function stepsThatFit(stepS: number, fullSteps: number): number {
  const fitting = STEP_MULTIPLE * Math.floor(BUDGET_S / stepS / STEP_MULTIPLE);
  return Math.min(fullSteps, Math.max(MIN_STEPS, fitting));
}
