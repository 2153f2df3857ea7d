import type { OrderRequirements } from '../../market/core/model/terms.ts';
import { decayedFlop, fairOrder } from './fair-share.ts';
import { flopPerTokenOf, type JobRecord } from './job-record.ts';
import type { TenantWithResults } from './resource-quotas.ts';
import type { Tenant } from './tenants.ts';

export const tokensLeftOf = ({ plan, progress }: JobRecord): number =>
  plan === null ? 0 : Math.max(0, plan.tokens * (1 - progress.step / Math.max(1, plan.steps)));

/** The order has no hours, with which it would book machines in advance. The scheduler keeps to them instead. */
export function requirementsOf({ plan }: Pick<JobRecord, 'plan'>): OrderRequirements {
  const { hours: _, ...wants } = plan!.order;
  return wants;
}

/** The queued jobs in the order in which they start. @param jobs queued and running jobs, oldest first */
export function queueOf(jobs: readonly JobRecord[], tenants: readonly Tenant[], nowS: number): JobRecord[] {
  const byTenant = Map.groupBy(jobs, ({ tenant }) => tenant);
  return fairOrder(
    tenants.map(({ id, quotas, usage }) => {
      const own = byTenant.get(id) ?? [];
      const running = own.filter(({ stage }) => stage === 'running');
      const uncounted = running.map((job) => (job.progress.tokens - job.countedTokens) * flopPerTokenOf(job));
      return {
        shares: quotas.shares,
        running: running.length,
        usedFlop: uncounted.reduce((sum, flop) => sum + flop, decayedFlop(usage, nowS)),
        queued: own.filter(({ stage }) => stage === 'queued'),
      };
    }),
  );
}

export interface QueueState {
  /** Queued and running jobs, oldest first. */
  readonly jobs: readonly JobRecord[];
  readonly tenants: readonly TenantWithResults[];
  readonly isDiskFull?: boolean;
  /** How many more jobs the hosts can run. */
  readonly room: number;
  /** The memory of all hosts. */
  readonly memoryBytes?: number;
}
