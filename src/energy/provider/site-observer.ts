/** Reads a site's meters while no island does, so that the provider's page stays live without a run. */
import path from 'node:path';
import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import { makeFolder } from '../../util/files.ts';
import { MeterSet, openNamedMeter, type Settings } from '../meters/index.ts';
import { decide, newMemory, type Policy } from '../policy/index.ts';
import { metersOf, type Site } from '../site/site-schema.ts';
import { sunOf } from './control-loop.ts';
import { watchGrid } from './inputs/grid-data.ts';
import { readOverride } from './inputs/manual-override.ts';
import { MeasuredSite } from './inputs/measured-site.ts';
import { surplusRecorder } from './lasting-surplus.ts';
import { type PowerFlow, powerFlowOf } from './overview/live.ts';

export interface SiteObserver {
  /**
   * The power flows, and what the policy would decide. User activity and external limits are left out.
   * Each call also records whether the surplus is enough to start, for the next island.
   */
  now(policy: Policy): {
    readonly flow: PowerFlow;
    readonly standing: ExplainedStatus;
    readonly meterWarnings: readonly string[];
  };
  close(): Promise<void>;
}

/** Takes no lock and keeps no log. @throws HelioError HELIO-6103 or 6203 for an invalid meter or data source */
export async function observeSite(site: Site, folder: string, say: (sentence: string) => void): Promise<SiteObserver> {
  makeFolder(path.join(folder, 'sources'));
  const opened = await Promise.all(
    metersOf(site).map(({ template, ...settings }) => openNamedMeter(template, settings as Settings)),
  );
  const grid = await watchGrid(site, folder, say);
  const meters = new MeterSet(opened, { say });
  meters.start();
  await meters.poll();
  const view = new MeasuredSite(site, meters, {
    ...sunOf(site, grid),
    intensityGPerKWh: (nowMs) => grid.intensityGPerKWh(nowMs),
    pricePerKWh: (nowMs) => grid.pricePerKWh(nowMs),
    idleSinceMs: () => undefined,
    signals: () => [],
    override: () => readOverride(folder),
    dataThisMonthBytes: () => 0,
  });
  const recordSurplus = surplusRecorder(folder);
  return {
    now(policy) {
      const nowMs = Date.now();
      const now = view.now(nowMs, site.machine.idleW);
      const { timeZone } = site.location;
      const { standing } = decide(now, view.forecast(nowMs), { policy, timeZone }, newMemory(nowMs), nowMs);
      recordSurplus(standing.reason === 'starts-soon', nowMs);
      return {
        flow: powerFlowOf(now, false, (quantity) => meters.value(quantity)?.origin.quality === 'measured'),
        standing,
        meterWarnings: view.meterWarnings(nowMs),
      };
    },
    async close() {
      grid.close();
      await meters.stop();
    },
  };
}
