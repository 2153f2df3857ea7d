/** The step count of a run without a step limit, which ends by another stop condition or by the user. */
export const ENDLESS_STEPS = 1_000_000_000;

/** Formats progress: `step 120 of 400`, or `step 120` without a step limit. */
export const stepText = (step: number, steps: number): string =>
  `step ${step.toLocaleString('en-US')}${isEndless(steps) ? '' : ` of ${steps.toLocaleString('en-US')}`}`;

export const isEndless = (steps: number): boolean => steps >= ENDLESS_STEPS;
