/**
 * Learning-rate schedules. All start with a linear warm-up.
 *
 * - `cosine`: cosine decay without restarts (Loshchilov and Hutter, arXiv 1608.03983).
 * - `constant`: no decay.
 * - `wsd`: constant, then linear decay over the last `decayShare` of the steps (warmup-stable-decay, Hu et al., arXiv
 * 2404.06395, section 4).
 * - `inverse-time`: constant until `holdSteps`, then proportional to 1 / step, independent of the run's length (Robbins
 * and Monro 1951).
 */
export interface Schedule {
  readonly shape?: 'cosine' | 'constant' | 'wsd' | 'inverse-time';
  readonly warmUpSteps: number;
  /** The step at which the learning rate reaches its final value. */
  readonly totalSteps: number;
  /** Final learning rate as a fraction of the peak. */
  readonly finalShare: number;
  /** For `wsd`: fraction of the steps spent decaying. */
  readonly decayShare?: number;
  /** For `inverse-time`: the step at which decay starts. */
  readonly holdSteps?: number;
}

/** Multiplier on the peak learning rate at `step`, counted from 1. */
export function scheduleFactor(schedule: Schedule, step: number): number {
  const { shape = 'cosine', warmUpSteps, totalSteps, finalShare, decayShare = 0.2, holdSteps = 150 } = schedule;
  if (step <= warmUpSteps) return step / warmUpSteps;
  switch (shape) {
    case 'constant':
      return 1;
    case 'inverse-time':
      return Math.min(1, Math.max(holdSteps, warmUpSteps) / step);
    case 'cosine': {
      const progress = Math.min(1, (step - warmUpSteps) / Math.max(1, totalSteps - warmUpSteps));
      return finalShare + (1 - finalShare) * 0.5 * (1 + Math.cos(Math.PI * progress));
    }
    case 'wsd': {
      const decaySteps = Math.max(1, Math.round(decayShare * totalSteps));
      const progress = Math.min(1, Math.max(0, (step - (totalSteps - decaySteps)) / decaySteps));
      return 1 - (1 - finalShare) * progress;
    }
  }
}

/** Sum of the multipliers of steps `from` + 1 to `to`. */
export function summedFactors(schedule: Schedule, from: number, to: number): number {
  let sum = 0;
  for (let step = from + 1; step <= to; step++) sum += scheduleFactor(schedule, step);
  return sum;
}
