/** Chooses how many steps the quickstart trains on this machine (docs/decisions/0006-quickstart-calibration.md). */

/** Training time to aim for, without the start of the processes. */
const BUDGET_S = 150;
/** Fewer steps would not give readable text. */
export const MIN_STEPS = 120;
/** Whole validation intervals in all four example run files. */
const STEP_MULTIPLE = 40;
/** Cost of a quickstart step, with merges and validation, over that of a step of `measureMachine`. */
const COST_OVER_BENCHMARK = 1.9;
const TOKENS_PER_STEP = 1_024;

export interface Machine {
  readonly cores: number;
  /** Of `measureMachine`, on the threads that one island gets. */
  readonly tokensPerS: number;
}

/** Estimated seconds per run step when so many islands train at once; islands without a core of their own take turns. */
export const secondsPerStep = ({ cores, tokensPerS }: Machine, islands: number): number =>
  (COST_OVER_BENCHMARK * TOKENS_PER_STEP * Math.max(1, islands / cores)) / tokensPerS;

/** The most steps that fit the time budget, between {@link MIN_STEPS} and the example's full length. */
export function stepsThatFit(stepS: number, fullSteps: number): number {
  const fitting = STEP_MULTIPLE * Math.floor(BUDGET_S / stepS / STEP_MULTIPLE);
  return Math.min(fullSteps, Math.max(MIN_STEPS, fitting));
}
