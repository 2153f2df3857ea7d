import { totalStepsOf } from '../protocol/run-file/job.ts';
import type { Job } from '../protocol/run-file/run-file.ts';
import { targetUpdates } from './sampling.ts';

/** The steps of all islands together. Only the learners of RL take steps, and only the islands that a round samples. */
export function plannedStepsOf(job: Job): number {
  const { rl, outer, islands, stop } = job;
  if (rl !== undefined) return stop.steps * rl.learners;
  return outer.sampling === undefined ? totalStepsOf(job) : stop.steps * targetUpdates(outer.sampling, islands);
}
