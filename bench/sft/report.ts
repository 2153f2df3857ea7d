import type { Figure } from '../common/figures.ts';

const MAX_LOSS_GAP = 0.01;
const MAX_TIME_RATIO = 2 / 3;

export interface Validation {
  readonly step: number;
  readonly loss: number;
  /** The number of target tokens. */
  readonly tokens: number;
  /** CPU time of all processes since the command started. */
  readonly cpuS: number;
}

export interface Training {
  readonly curve: readonly Validation[];
  readonly cpuS: number;
  /** The number of trainable parameters. */
  readonly trained: number;
  readonly note: string;
}

/** The summed loss and the number of target tokens of each test conversation. */
export interface Scores {
  readonly losses: readonly number[];
  readonly targets: readonly number[];
}

export const bestOf = ({ curve }: Training): Validation => curve.toSorted((a, b) => a.loss - b.loss)[0]!;
export const meanLoss = ({ losses, targets }: Scores): number => sum(losses) / sum(targets);
export const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

export function figure(name: string, value: number, unit: string, note = ''): Figure {
  return { id: `sft.${name}`, value, unit, target: null, met: null, note };
}

/** How far the loss of `scores` lies above that of `reference`, on the same conversations. */
export function lossChange(name: string, scores: Scores, reference: Scores): Figure {
  const ratio = meanLoss(scores) / meanLoss(reference);
  // The standard error of a ratio estimator, paired by conversation.
  const squares = scores.losses.map((loss, i) => (loss - ratio * reference.losses[i]!) ** 2);
  const error = Math.sqrt((sum(squares) * squares.length) / (squares.length - 1)) / sum(reference.losses);
  return figure(name, 100 * (ratio - 1), '%', `± ${(100 * error).toFixed(1)} over conversations; one seed`);
}

export function lossGap(ours: Scores, trl: Scores): Figure {
  const gap = lossChange('loss-gap', ours, trl);
  return { ...gap, target: `≤ ${100 * MAX_LOSS_GAP}`, met: gap.value <= 100 * MAX_LOSS_GAP };
}

/**
 * Compares the CPU times until each side first validates at the loss of TRL's final model, its best checkpoint.
 * Nothing is interpolated, and TRL is not charged for later epochs. Infinite if our run never gets there.
 */
export function timeToLoss(ours: Training, trl: Training): Figure {
  const goal = bestOf(trl);
  const reached = ours.curve.find(({ loss }) => loss <= goal.loss);
  const ratio = (reached?.cpuS ?? Number.POSITIVE_INFINITY) / goal.cpuS;
  const describe = ({ loss, step, cpuS }: Validation) => `${loss.toFixed(4)} at step ${step}, ${cpuS.toFixed(0)} s`;
  const note = `validation: TRL ${describe(goal)}; ours ${describe(reached ?? bestOf(ours))}`;
  return { ...figure('time-to-loss.ratio', ratio, '×', note), target: '≤ 2/3', met: ratio <= MAX_TIME_RATIO };
}
