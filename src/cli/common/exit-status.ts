import path from 'node:path';
import type { Summary } from '../../report/summary.ts';
import { tell } from './context.ts';

/** What a command that trains says to a script. */

/** It was paused when it was stopped: there is nothing new to report. */
export function leftPaused(folder: string): number {
  tell(`Stopped while it was paused. To resume: heliotrope train --resume ${path.basename(folder)}`);
  return INTERRUPTED;
}

const INTERRUPTED = 130;
export const exitStatusOf = ({ status }: Summary): number =>
  ({ finished: 0, failed: 5, interrupted: INTERRUPTED })[status];
