import { assignsWork } from '../../protocol/run-file/job.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import type { RangeSupport } from '../core/work/work-state.ts';
import type { CheckMethod } from './work-checks.ts';

/** Lets islands of every release take part in a run whose coordinator assigns the work. */

/**
 * Islands that hand over, as those of version 0.4.0 do, read the host's data from any offset. A round that the host
 * recomputes must also be one range, on the run's own learning rate schedule.
 */
export function rangeSupportOf(capabilities: readonly string[], method: CheckMethod): RangeSupport | undefined {
  if (capabilities.includes('ranges')) return method === 'rounds' ? 'offset' : 'ranges';
  return capabilities.includes('hand-over') ? 'offset' : undefined;
}

/** The job for an island. Version 0.4.0 reads the run's one data order only in a run of one island that hands over. */
export function jobForIsland(job: Job, follows: RangeSupport | undefined): Job {
  if (follows === 'ranges') return job;
  const { dataAssignment: _, ...outer } = job.outer;
  return follows === 'offset' && assignsWork(job)
    ? { ...job, islands: 1, outer: { ...outer, handOver: true } }
    : { ...job, outer };
}
