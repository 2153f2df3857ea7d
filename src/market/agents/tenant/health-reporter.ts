import { setTimeout as wait } from 'node:timers/promises';
import { HelioError } from '../../../util/errors.ts';
import { isSuspended } from '../../core/model/health.ts';
import type { LeaseView } from '../../server/schema.ts';
import type { LeaseMonitor, SeenIsland } from './lease-monitor.ts';
import type { TenantOptions } from './options.ts';

const HEALTH_CHECK_MS = 2_000;

/** Reports what the run's coordinator sees of each lease's islands, so that the market can replace stalled leases. */
export class HealthReporter {
  readonly #options: TenantOptions;
  readonly #monitor: LeaseMonitor;

  constructor(options: TenantOptions, monitor: LeaseMonitor) {
    this.#options = options;
    this.#monitor = monitor;
  }

  /** Reports each change in the health of the current leases, until the signal is aborted. */
  async watch(leases: () => readonly LeaseView[], signal: AbortSignal): Promise<void> {
    const { islands, client } = this.#options;
    while (islands !== undefined && !signal.aborted) {
      const islandsOf = leases().length === 0 ? undefined : await islands();
      for (const lease of leases()) {
        const isDue = lease.standing.state === 'active' && lease.beganS <= client.nowS();
        if (islandsOf === undefined || !isDue || signal.aborted) this.#monitor.forget(lease.id);
        else await this.#report(lease, islandsOf(lease));
      }
      await wait(HEALTH_CHECK_MS, undefined, { signal }).catch(() => {});
    }
  }

  async #report(lease: LeaseView, islands: readonly SeenIsland[]): Promise<void> {
    const { client } = this.#options;
    const health = this.#monitor.observe(lease, islands, performance.now() / 1000, Date.now() / 1000);
    if (health === undefined) return;
    if (health.state === lease.health?.state && isSuspended({ health }) === isSuspended(lease)) return;
    try {
      await client.send({ kind: 'report-health', lease: lease.id, ...health });
    } catch (error) {
      // The next check retries.
      if (!(error instanceof HelioError)) throw error;
    }
  }
}
