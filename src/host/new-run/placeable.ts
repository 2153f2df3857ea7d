import { isLongRun } from '../../exchange/protocol/hand-over.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { PlannedJob } from './job-plan.ts';

/** Whether a community server may choose a job's islands and hours, and what it must know to do so. */

export interface Placeable {
  readonly minIslands: number;
  /** The run file's `islands`. */
  readonly maxIslands: number;
  /** Whether the job runs as one island's, and passes from machine to machine. RL keeps its learners instead. */
  readonly handsOver: boolean;
  /** LoRA has a scaling efficiency of its own. */
  readonly isLora?: boolean;
  /** Traffic to move the job to another machine, and to download its base model. */
  readonly handOverBytes: number;
  readonly baseBytes: number;
}

/** The weights and AdamW's two moments, uploaded once and downloaded once. */
const handOverBytesPerParameter = (steps: number): number => 2 * (4 + 2 * (isLongRun(steps) ? 2 : 4));

function obstacleIn({ market, energy, stop }: Job, steps: number): string | undefined {
  if (market?.hours !== undefined) return 'market.hours sets its hours';
  if ((market?.prefer ?? 'carbon') !== 'carbon') return `market.prefer is ${market!.prefer}`;
  if (energy.plan !== undefined) return 'energy.plan gives it a schedule of its own';
  if (isEndless(steps) || stop.minutes !== undefined) return 'stop.steps or stop.epochs does not set its length';
  return undefined;
}

/** @returns the reason if the job must rent its islands as a job without a deadline does */
export function placeableOf({ written: job, preview, whyNoHandOver }: PlannedJob): Placeable | string {
  const { parameters, trainedParameters } = preview;
  const [{ islands }, { steps }] = [preview.order, preview.settings];
  const obstacle = obstacleIn(job, steps);
  if (obstacle !== undefined) return obstacle;
  const sizes = {
    maxIslands: islands,
    isLora: job.model.lora !== undefined,
    handOverBytes: handOverBytesPerParameter(steps * preview.settings.islands) * trainedParameters,
    baseBytes: 2 * (parameters - trainedParameters),
  };
  if (job.rl !== undefined) return { ...sizes, minIslands: Math.min(islands, job.rl.learners + 1), handsOver: false };
  return whyNoHandOver ?? { ...sizes, minIslands: 1, handsOver: true };
}
