/** A tenant's quotas for results and memory. They are checked before a job starts, so they never end one. */

import type { Quotas } from '../../api/schemas/community.ts';
import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes } from '../../util/format.ts';
import type { HostNeeds } from '../new-run/host-needs.ts';
import { type JobRecord, statusOf } from './job-record.ts';
import type { Tenant } from './tenants.ts';

export interface TenantWithResults extends Tenant {
  /** The size of the results of each job that is not running. */
  readonly storedBytes?: ReadonlyMap<string, number>;
}

const ASK = "ask the server's operator for a larger quota.";

export const NO_RUNNING_JOBS = `The job cannot start: your quota of running jobs is 0. To run it, ${ASK}`;

/** A job that an earlier version accepted has no estimate. */
export const needsOf = ({ plan }: JobRecord): HostNeeds => plan?.needs ?? { resultBytes: 0, memoryBytes: 0 };

export const totalNeedOf = (jobs: readonly JobRecord[], resource: keyof HostNeeds): number =>
  jobs.reduce((total, job) => total + needsOf(job)[resource], 0);

/** Why a job could not start even if its tenant had no other. */
export function whyOverQuota({ memoryBytes, resultBytes }: HostNeeds, quotas: Quotas): string | undefined {
  if (memoryBytes > quotas.memoryBytes)
    return `The job cannot start: it needs about ${bytes(memoryBytes)} of the server's memory, and your quota is ${bytes(quotas.memoryBytes)}. Train fewer parameters, for example with LoRA, or ${ASK}`;
  if (resultBytes > quotas.resultBytes)
    return `The job cannot start: its results need about ${bytes(resultBytes)}, and your quota is ${bytes(quotas.resultBytes)}. Choose a smaller model, or ${ASK}`;
  return quotas.running === 0 ? NO_RUNNING_JOBS : undefined;
}

/**
 * Why a queued job must wait for a quota.
 * @param running the tenant's jobs that run or are about to start
 */
export function quotaObstacle(
  job: JobRecord,
  { quotas, storedBytes = new Map<string, number>() }: TenantWithResults,
  running: readonly JobRecord[],
): ExplainedStatus | undefined {
  const needs = job.plan?.needs;
  if (needs === undefined) return undefined;
  const tooLarge = whyOverQuota(needs, quotas);
  if (tooLarge !== undefined) return statusOf('queued', 'over-quota', tooLarge);
  const estimated = new Set([job, ...running].map(({ id }) => id));
  const stored = [...storedBytes].reduce((total, [id, size]) => total + (estimated.has(id) ? 0 : size), 0);
  const resultBytes = stored + totalNeedOf(running, 'resultBytes');
  if (resultBytes + needs.resultBytes > quotas.resultBytes)
    return statusOf(
      'queued',
      'result-quota',
      `The job's results need about ${bytes(needs.resultBytes)}, and your other jobs take ${bytes(resultBytes)} of your quota of ${bytes(quotas.resultBytes)}. Delete jobs that have ended, or ${ASK}`,
    );
  const memoryBytes = totalNeedOf(running, 'memoryBytes');
  if (memoryBytes + needs.memoryBytes > quotas.memoryBytes)
    return statusOf(
      'queued',
      'memory-quota',
      `The job starts when another of yours has ended: it needs about ${bytes(needs.memoryBytes)} of the server's memory, and they take ${bytes(memoryBytes)} of your quota of ${bytes(quotas.memoryBytes)}.`,
    );
  return undefined;
}

/** @throws HelioError HELIO-1006 if the stored results leave no room for another job */
export function requireResultQuota(usedBytes: number, { resultBytes }: Quotas): void {
  if (usedBytes < resultBytes) return;
  throw new HelioError(
    'HELIO-1006',
    `The results of your jobs take ${bytes(usedBytes)}, and your quota is ${bytes(resultBytes)}.`,
    `Download and delete jobs that have ended, or ${ASK}`,
  );
}
