/** Decides whether the islands of a new run lease ranges of its data, or read fixed shards. */
import { involves, refusalsOf } from '../../combinations/lookup.ts';
import { elasticInnerSteps } from '../../outer/elastic.ts';
import { assignsWork, sharesSteps, totalStepsOf } from '../../protocol/run-file/job.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { integer } from '../../util/format.ts';

/**
 * A run gets ranges if its data define its length, or if its rounds follow measured times anyway. A file that sets both
 * the steps and the rounds trains as in earlier versions, and so does `schedule: fixed`.
 */
export function withDataAssignment(job: Job): Job {
  const { outer, stop } = job;
  if (assignsWork(job)) return job;
  const isWanted = outer.schedule === 'measured' || (stop.totalSteps !== undefined && outer.schedule !== 'fixed');
  const ranged: Job = { ...job, outer: { ...outer, dataAssignment: 'ranges' } };
  const isPossible = !refusalsOf(ranged).some((conflict) => involves(conflict, 'data-ranges'));
  return isWanted && isPossible && outer.dataAssignment === undefined ? ranged : withoutTotalSteps(job);
}

/** Each island's steps in a round, if the planned islands train on fast links. */
export const plannedInnerSteps = (job: Job): number =>
  elasticInnerSteps(job.outer, sharesSteps(job) ? totalStepsOf(job) : undefined, job.islands);

export function withFixedShards({ outer: { dataAssignment: _, ...outer }, ...job }: Job): Job {
  return withoutTotalSteps({ ...job, outer });
}

const withoutTotalSteps = ({ stop: { totalSteps: _, ...stop }, ...job }: Job): Job => ({ ...job, stop });

/** @param asked the job before its data were read */
export function totalStepsNotices({ stop: { totalSteps } }: Job, job: Job): readonly string[] {
  if (totalSteps === undefined) return [];
  const each = `each island takes ${integer(job.stop.steps)} steps`;
  if (!assignsWork(job))
    return [`stop.totalSteps needs outer.dataAssignment ranges. This run has fixed shards, so ${each}.`];
  const total = totalStepsOf(job);
  return total === totalSteps
    ? []
    : [
        `stop.steps or stop.epochs replaces stop.totalSteps ${integer(totalSteps)}: the run has ${integer(total)} steps in all.`,
      ];
}
