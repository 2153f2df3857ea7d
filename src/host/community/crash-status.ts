/** Keeps a job's crashes in its status while it waits for a machine. Its tenant may look only days later. */

import type { Market } from '../../market/core/model/state.ts';
import type { JobCrash, JobPlacement } from './placement.ts';
import type { Candidate } from './waiting-reason.ts';

/** These would suggest that waiting is enough. Other reasons name the failure, or a setting of the job. */
const WAITS_FOR_MACHINE: ReadonlySet<string> = new Set(['no-offers', 'nobody-fits', 'closed']);

function lastCrashOf({ job, health }: Candidate, market: Market): JobCrash | undefined {
  const stored = job.placement?.lastCrash;
  const { step } = job.progress;
  const lease = health.crashedLease;
  // The market forgets a closed lease after a day, which would lower the count in `health.what`.
  if (lease !== undefined) return { lease, step, what: stored?.lease === lease ? stored.what : health.what! };
  // If the market still has the lease, the crash now counts against the machine, or the job has trained since.
  return stored?.step === step && market.leases.get(stored.lease) === undefined ? stored : undefined;
}

export function withLastCrash(placement: JobPlacement, candidate: Candidate, market: Market): JobPlacement {
  const lastCrash = lastCrashOf(candidate, market);
  if (lastCrash === undefined) return placement;
  if (!WAITS_FOR_MACHINE.has(placement.reason)) return { ...placement, lastCrash };
  return { ...placement, lastCrash, reason: 'crashing', what: `${lastCrash.what} ${placement.what}` };
}
