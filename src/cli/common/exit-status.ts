import type { Summary } from '../../coordinator/report/summary.ts';
import { runArgument } from '../../util/run-argument.ts';
import { tell } from './context.ts';

/** Exit statuses of the commands that train. */

/** For a run that was stopped while paused, and therefore has no new report. */
export function leftPaused(folder: string): number {
  tell(`Stopped while it was paused. To resume: heliotrope train --resume ${runArgument(folder)}`);
  return INTERRUPTED;
}

const INTERRUPTED = 130;
export const exitStatusOf = ({ status, diverged }: Summary): number =>
  ({ finished: 0, failed: diverged === undefined ? 5 : 1, interrupted: INTERRUPTED })[status];
