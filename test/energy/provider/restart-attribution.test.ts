/** A restart of the provider, or a final report that a restarting host never receives, does not change the attribution. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { islandShare, runEnergy } from '../../../src/coordinator/features/energy/run-energy.ts';
import { emissionsOf } from '../../../src/energy/accounting/emissions.ts';
import { drawnWh, NO_TOTALS, sumOfTotals, totalsOfRecord } from '../../../src/energy/accounting/index.ts';
import type { Decision, SiteNow } from '../../../src/energy/policy/index.ts';
import { SiteEnergyAccounting } from '../../../src/energy/provider/energy-log/accounting.ts';
import { readBatteryAccount, saveBatteryAccount } from '../../../src/energy/provider/energy-log/battery-account.ts';
import { unreportedOf } from '../../../src/energy/provider/energy-log/unreported.ts';
import { type Site, siteSchema } from '../../../src/energy/site/site-schema.ts';
import type { EnergyTotals } from '../../../src/exchange/protocol/energy.ts';
import type { Progress } from '../../../src/exchange/protocol/messages.ts';

const SOLAR = {
  location: { latitudeDeg: 48, longitudeDeg: 8 },
  solar: { arrays: [{ peakW: 8_000, tiltDeg: 30, azimuthDeg: 180 }] },
};
const FACTORS = { wattsPerCore: 10, intensityGPerKWh: 475 };
const START_MS = Date.UTC(2027, 0, 1);
const ORIGIN = { quality: 'modelled', method: 'a test' } as const;

interface Day {
  readonly minutes: number;
  readonly pvW: (minute: number) => number;
  readonly restartAt?: number;
  /** Without meters for the panels and the household, the log follows an estimate instead of these powers. */
  readonly isForecast?: boolean;
  readonly marginal?: (minute: number) => number | undefined;
  readonly batteryPercent?: (minute: number) => number;
}

/** The machine draws 300 W and the household 200 W. */
function logged(site: Site, { minutes, pvW, restartAt, marginal, batteryPercent, isForecast }: Day): EnergyTotals {
  const folder = mkdtempSync(path.join(tmpdir(), 'attribution-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  let totals = NO_TOTALS;
  const start = () =>
    new SiteEnergyAccounting(
      site,
      {
        measured: (quantity) => (!isForecast && ['pv-power', 'load-power'].includes(quantity) ? ORIGIN : undefined),
        average: () => ({ kind: 'average', scope: 'unstated', gPerKWh: 400, zone: 'DE', origin: ORIGIN }),
        marginal(atMs) {
          const gPerKWh = marginal?.((atMs - START_MS) / 60_000);
          return gPerKWh === undefined ? undefined : { kind: 'marginal', gPerKWh, zone: 'DE', origin: ORIGIN };
        },
        tariff: () => undefined,
        sun: () => ORIGIN,
      },
      (record) => {
        totals = sumOfTotals(totals, totalsOfRecord(record));
      },
      readBatteryAccount(folder),
    );
  let books = start();
  for (let minute = 0; minute < minutes; minute++) {
    if (minute === restartAt) {
      saveBatteryAccount(folder, books.battery);
      books.flush();
      books = start();
    }
    const power = { pvW: pvW(minute), loadW: 200, computeW: 300 };
    const now = { power, isGridConnected: true, batteryPercent: batteryPercent?.(minute) } as SiteNow;
    books.add({
      fromMs: START_MS + minute * 60_000,
      toMs: START_MS + (minute + 1) * 60_000,
      site: now,
      decision: { powerW: 300 } as Decision,
    });
  }
  books.flush();
  return totals;
}

const PROGRESS = { tokens: 1, computeS: 7_200, exchangeS: 0, evaluateS: 0, waitS: 0, cpuS: 0 } as Progress;

const reported = (totals: EnergyTotals) => ({
  progress: { ...PROGRESS, loggedWh: drawnWh(totals) },
  past: null,
  energy: { accounts: [{ account: 'aaaaaaaa', totals }] },
});
const neverReported = (site: Site, totals: EnergyTotals) => ({
  progress: { ...PROGRESS, loggedWh: drawnWh(totals), unreported: unreportedOf(site, totals, NO_TOTALS, 400)! },
  past: null,
});

it.each([
  ['modelled', undefined],
  ['metered', (minute: number) => (minute <= 120 ? 20 + minute / 2 : 80 - (minute - 120) / 12)],
])("a provider's restart keeps the solar charge of a %s battery", (_, batteryPercent) => {
  const battery = { capacityWh: 10_000, chargeW: 5_000, dischargeW: 5_000 };
  const site = siteSchema.parse({ ...SOLAR, battery, policy: { mode: 'sun-and-battery' } });
  const day = {
    minutes: 240,
    pvW: (minute: number) => (minute < 120 ? 3_500 : 0),
    ...(batteryPercent && { batteryPercent }),
  };
  const [straight, restarted] = [logged(site, day), logged(site, { ...day, restartAt: 135 })];
  expect(restarted.computeWh.battery).toBeCloseTo(600, 6);
  expect(restarted.attributionalG).toBeCloseTo(straight.attributionalG, 6);
});

it('a lost report leaves the sources and the emissions of a home without meters as they are', () => {
  // The log starts at noon of a summer's day there.
  const location = { latitudeDeg: -10, longitudeDeg: 175, timeZone: 'Pacific/Fiji' };
  const solar = { arrays: [{ peakW: 2_500, tiltDeg: 0, azimuthDeg: 0 }] };
  const site = siteSchema.parse({ location, solar, policy: { mode: 'always' } });
  const totals = logged(site, { minutes: 120, pvW: () => 1_500, isForecast: true });
  const { grid } = totals.computeWh;
  expect(grid).toSatisfy((wh: number) => wh > 60 && wh < 540);
  for (const island of [reported(totals), neverReported(site, totals)]) {
    const { computeWh, attributionalG } = runEnergy(
      { islands: [island], coordinatorCpuS: 0, networkBytes: 0 },
      FACTORS,
    );
    expect(computeWh).toEqual({
      pv: expect.closeTo(600 - grid),
      battery: 0,
      grid: expect.closeTo(grid),
      unallocated: expect.closeTo(0),
    });
    expect(attributionalG).toBeCloseTo((600 - grid) * 0.041 + grid * 0.4);
  }
});

it("a metered home's unreported energy follows its mode, and reveals nothing about its household", () => {
  const site = siteSchema.parse({ ...SOLAR, meters: [{ template: 'evcc' }], policy: { mode: 'sun' } });
  const [sunny, shaded] = [3_000, 300].map((pvW) => logged(site, { minutes: 60, pvW: () => pvW }));
  expect(islandShare(neverReported(site, sunny!), FACTORS).attributionalG).toBeCloseTo(0.3 * 41);
  expect(unreportedOf(site, shaded!, NO_TOTALS, 400)).toEqual(unreportedOf(site, sunny!, NO_TOTALS, 400));
});

it.each([
  ['exportable solar power at the grid rate', {}, () => 500, { gCO2e: 300 + 4.75, method: 'marginal' }],
  ['curtailed solar power as free', { exportLimitW: 0 }, () => 500, { gCO2e: 150 + 4.75, method: 'marginal' }],
  // Six minutes, or 30 Wh, have no rate.
  [
    'a short outage at the assumed intensity',
    {},
    (at: number) => (at < 114 ? 500 : undefined),
    { gCO2e: 285 + 14.25 + 4.75, method: 'marginal' },
  ],
  [
    'a long outage by location',
    {},
    (at: number) => (at < 60 ? 500 : undefined),
    { gCO2e: 12.3 + 120 + 4.75, method: 'location-based' },
  ],
])('the figure counts %s, reported or not', (_, limit, marginal, { gCO2e, method }) => {
  const site = siteSchema.parse({ ...SOLAR, solar: { ...SOLAR.solar, ...limit }, policy: { mode: 'always' } });
  const totals = logged(site, { minutes: 120, pvW: (minute) => (minute < 60 ? 3_000 : 0), marginal });
  // The coordinator uses 10 Wh.
  for (const island of [reported(totals), neverReported(site, totals)])
    expect(emissionsOf(runEnergy({ islands: [island], coordinatorCpuS: 3_600, networkBytes: 0 }, FACTORS))).toEqual({
      gCO2e: expect.closeTo(gCO2e),
      method,
    });
});
