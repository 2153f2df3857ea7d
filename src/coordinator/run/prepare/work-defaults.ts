/** How a run's islands share its steps, and the data order that a resumed run must keep. */

import { assignsWork, totalStepsOf } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { integer } from '../../../util/format.ts';
import type { RunSettings } from '../../core/state.ts';
import { changedKeyOf, type DataOrder } from '../../core/work/work-state.ts';

export function withFixedShards({
  outer: { dataAssignment: _, ...outer },
  stop: { totalSteps: __, ...stop },
  ...job
}: Job): Job {
  return { ...job, outer, stop };
}

/** @param asked the job before its data were read */
export function totalStepsNotices({ stop: { steps, totalSteps, epochs } }: Job, job: Job): readonly string[] {
  if (totalSteps === undefined) return [];
  const each = `each island takes ${integer(job.stop.steps)} steps`;
  if (!assignsWork(job))
    return [`stop.totalSteps needs outer.dataAssignment ranges. This run has fixed shards, so ${each}.`];
  const total = totalStepsOf(job);
  if (epochs === undefined && job.stop.steps < steps)
    return [`stop.totalSteps ends the run before stop.steps ${integer(steps)}.`];
  if (total >= totalSteps) return [];
  const remedy = epochs === undefined ? ` To reach it, set stop.steps to ${Math.ceil(totalSteps / job.islands)}.` : '';
  return [
    `stop.${epochs === undefined ? 'steps' : 'epochs'} ends the run before stop.totalSteps ${integer(totalSteps)}: it has ${integer(total)} steps in all.${remedy}`,
  ];
}

/**
 * A mixture, and a run whose length is a total, counts its merged batches by their place in one order.
 * @param warn is told of the change in other runs
 * @throws HelioError HELIO-1001 if it is resumed with another order, which would skip some records and repeat others
 */
export function requireSameDataOrder(before: RunSettings, now: RunSettings, warn?: (sentence: string) => void): void {
  const key = changedKeyOf(before.dataOrder, now.dataOrder);
  if (key === undefined) return;
  const [old, own] = [before.dataOrder!, now.dataOrder!];
  if ((before.stop.totalSteps ?? before.mixture) === undefined) {
    const changes = (Object.keys(old) as (keyof DataOrder)[])
      .filter((each) => old[each] !== own[each])
      .map((each) => `${each} has changed from ${old[each]} to ${own[each]}`);
    return warn?.(`${changes.join(', ')}, so the run may skip some records or repeat them.`);
  }
  const [was, is] = [old[key], own[key]];
  throw new HelioError(
    'HELIO-1001',
    `${key} is ${is}, but this run was started with ${was}. It would skip some records or repeat them.`,
    `Set it back to ${was} in its run.yaml, or start another run.${ALTERNATIVES[key] ?? ''} Nothing was changed.`,
  );
}

const ALTERNATIVES: Partial<Record<keyof DataOrder, string>> = {
  islands: ' To continue with other islands, use `serve --resume` with --islands.',
  batchSize: ' To use less memory, raise inner.microBatches.',
};
