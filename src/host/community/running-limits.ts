import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import type { Supply } from './fleet.ts';
import { type JobRecord, statusOf } from './job-record.ts';
import { type QueueState, requirementsOf, tokensLeftOf } from './queue.ts';
import { NO_RUNNING_JOBS, quotaObstacle, type TenantWithResults, totalNeedOf } from './resource-quotas.ts';

/** The head of the queue that is planned for. */
export const MAX_QUEUED = 200;

/** The limits on running jobs. A job that waits for clean hours keeps its place, so it must not keep others out. */
export class RunningLimits {
  readonly #isDiskFull: boolean;
  readonly #places: number;
  readonly #memoryBytes: number;
  readonly #tenants = new Map<string, { readonly tenant: TenantWithResults; readonly finishByS: number }>();
  readonly #finishByS: number;

  constructor({ jobs, tenants, room, isDiskFull = false, memoryBytes }: QueueState, supply: Supply, nowS: number) {
    const runningIn = (some: readonly JobRecord[]): number => some.filter(({ stage }) => stage === 'running').length;
    const byTenant = Map.groupBy(jobs, ({ tenant }) => tenant);
    const speedOf = (job: JobRecord): number => {
      const fits = supply.fitsFor(requirementsOf(job));
      return fits.reduce((sum, { tokensPerS }) => sum + tokensPerS, 0) / Math.max(1, fits.length);
    };
    /** Leaves the jobs without a place twice the time that they need. */
    const finishByS = (group: readonly JobRecord[], places: number): number => {
      const queued = group
        .filter(({ stage }) => stage === 'queued')
        .slice(0, MAX_QUEUED)
        .filter((job) => speedOf(job) > 0);
      if (runningIn(group) + queued.length <= places) return Number.POSITIVE_INFINITY;
      const workS = queued.reduce((sum, job) => sum + tokensLeftOf(job) / speedOf(job), 0);
      const firstS = Math.min(...queued.map(({ placeable, deadlineS }) => (placeable ? deadlineS : nowS)));
      return firstS - (2 * workS) / Math.max(1, places);
    };
    const eligible: JobRecord[] = [];
    for (const tenant of tenants) {
      const { id, quotas, isSuspended } = tenant;
      const own = byTenant.get(id) ?? [];
      const places = isSuspended ? 0 : quotas.running;
      const isFull = runningIn(own) >= places;
      this.#tenants.set(id, { tenant, finishByS: isSuspended ? Number.POSITIVE_INFINITY : finishByS(own, places) });
      eligible.push(...own.filter(({ stage }) => stage === 'running' || !isFull));
    }
    this.#isDiskFull = isDiskFull;
    this.#memoryBytes = memoryBytes ?? Number.POSITIVE_INFINITY;
    this.#places = room + runningIn(jobs);
    this.#finishByS = finishByS(eligible, this.#places);
  }

  /** The limit that keeps a job from starting beside the `active` ones, which run or are about to. */
  obstacleOf(job: JobRecord, active: readonly JobRecord[]): ExplainedStatus | undefined {
    if (this.#isDiskFull)
      return statusOf(
        'queued',
        'disk-full',
        "The server's disk is full. The job starts when the operator has freed space.",
      );
    const tenant = this.#tenants.get(job.tenant)?.tenant;
    const own = active.filter((each) => each.tenant === job.tenant);
    if (tenant?.quotas.running === 0) return statusOf('queued', 'quota', NO_RUNNING_JOBS);
    if (tenant === undefined || tenant.isSuspended || own.length >= tenant.quotas.running)
      return statusOf('queued', 'quota', 'Your quota of running jobs is used. The job starts when one of them ends.');
    // A job that is alone always starts: its need is only an estimate, and its run checks the memory itself.
    const lacksMemory = active.length > 0 && totalNeedOf([job, ...active], 'memoryBytes') > this.#memoryBytes;
    return (
      quotaObstacle(job, tenant, own) ??
      (active.length >= this.#places || lacksMemory
        ? statusOf('queued', 'busy', 'The server runs as many jobs as it can. The job starts when one of them ends.')
        : undefined)
    );
  }

  finishByS({ tenant, deadlineS }: JobRecord): number {
    return Math.min(deadlineS, this.#finishByS, this.#tenants.get(tenant)?.finishByS ?? deadlineS);
  }
}
