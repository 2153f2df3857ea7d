import { expect, it } from 'vitest';
import { type EnergyInterval, reportOf, totalOf } from '../../../src/energy/accounting/index.ts';
import { intervalSchema } from '../../../src/energy/accounting/interval.ts';
import type { Origin } from '../../../src/energy/figure.ts';
import type { Decision, SiteNow } from '../../../src/energy/policy/index.ts';
import { SiteEnergyAccounting } from '../../../src/energy/provider/energy-log/accounting.ts';
import { GridEstimate, type Training } from '../../../src/energy/site/grid-estimate.ts';
import { siteSchema } from '../../../src/energy/site/site-schema.ts';

const SITE = siteSchema.parse({
  name: 'attic',
  location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: 'Europe/Berlin' },
  solar: { arrays: [{ peakW: 8_000, tiltDeg: 30, azimuthDeg: 180 }] },
  battery: { capacityWh: 10_000, chargeW: 5_000, dischargeW: 5_000 },
  grid: { zone: 'DE', intensity: { kind: 'constant', gPerKWh: 400 } },
});
const METER: Origin = { quality: 'measured', method: 'a meter' };
const NOON_MS = Date.parse('2026-03-10T11:00Z');
const SKY: Origin = { quality: 'modelled', method: 'PVWatts v5' };

/** Simulates `minutes` in six ticks each, with the given power readings and training state. */
function keep(
  minutes: number,
  powersAt: (minute: number) => Partial<SiteNow['power']> & { readonly computeW: number },
  {
    metered = true,
    trains = (_: number): boolean => true,
    sleepAt = -1,
    unmetered = '',
    tickMs = 10_000,
    startMs = 0,
    earlier = [] as readonly Training[],
  } = {},
): readonly EnergyInterval[] {
  const records: EnergyInterval[] = [];
  const books = new SiteEnergyAccounting(
    SITE,
    {
      measured: (quantity) => (metered && quantity !== unmetered ? METER : undefined),
      average: () => ({
        kind: 'average',
        scope: 'unstated',
        gPerKWh: 400,
        zone: 'DE',
        origin: { quality: 'assumed', method: 'site.yaml' },
      }),
      marginal: () => undefined,
      tariff: () => ({ perKWh: 0.3, currency: 'EUR' }),
      sun: () => SKY,
      unmeteredTraining: () => earlier,
    },
    (record) => records.push(record),
  );
  for (let i = 0; i < minutes * 6; i++) {
    const minute = Math.floor(i / 6);
    const fromMs = startMs + i * tickMs + (sleepAt >= 0 && minute >= sleepAt ? 3 * 3_600_000 : 0);
    const site = { power: powersAt(minute), isGridConnected: true, batteryPercent: 50 } as unknown as SiteNow;
    const decision = { powerW: trains(minute) ? 300 : 0 } as Decision;
    if (minute === sleepAt && i % 6 === 0) books.add({ fromMs: i * 10_000, toMs: fromMs, site, decision });
    books.add({ fromMs, toMs: fromMs + tickMs, site, decision });
  }
  books.flush();
  for (const record of records) expect(intervalSchema.safeParse(record).error).toBeUndefined();
  return records;
}

it('attributes energy to sources when all flows are metered', () => {
  const records = keep(30, () => ({ pvW: 2000, gridW: -700, batteryW: -500, loadW: 400, computeW: 400 }));
  expect(records).toHaveLength(2);
  expect(records[0]!.computeWh.pv).toBeCloseTo(100);
  expect(records[0]).toMatchObject({
    part: 'island',
    name: 'attic',
    zone: 'DE',
    tokens: 0,
    energyOrigin: METER,
    splitOrigin: { quality: 'measured' },
    quality: 'assumed',
  });
  // The battery is not full, so the energy used for compute would otherwise have charged it.
  expect(reportOf(records).counterfactual.fromBatteryWh).toBeCloseTo(200);
  expect(reportOf(records).counterfactual.storedDebtWh).toBeCloseTo(200 * Math.sqrt(0.9), 0);
});

it('grid and battery meters still split the energy while the inverter is asleep', () => {
  const [record] = keep(15, () => ({ pvW: 0, gridW: 700, batteryW: 0, computeW: 400 }), { unmetered: 'pv-power' });
  expect(record!.splitOrigin.quality).toBe('measured');
  expect(record!.computeWh.grid).toBeCloseTo(100);
});

it('uses modelled solar output and rated machine power without meters', () => {
  const [record] = keep(15, () => ({ pvW: 1000, loadW: 300, computeW: 400 }), { metered: false, startMs: NOON_MS });
  expect(totalOf(record!.computeWh)).toBeCloseTo(100);
  expect(record).toMatchObject({
    energyOrigin: { quality: 'assumed', method: expect.stringContaining('site.yaml') },
    splitOrigin: { quality: 'assumed', method: expect.stringContaining('PVWatts v5') },
  });
});

it("logs the day's central estimate once without meters, also across a restart and the battery's evening", () => {
  const [startMs, hourMs] = [NOON_MS, 3_600_000];
  const sunny = () => ({ pvW: 3000, loadW: 300, computeW: 400 });
  const first = keep(60, sunny, { metered: false, startMs });
  const earlier = first.map((record) => ({ fromMs: record.startMs, wh: totalOf(record.computeWh) }));
  // After the second hour, the household uses more than the battery can deliver.
  const second = keep(180, (minute) => (minute < 60 ? sunny() : { pvW: 0, loadW: 6000, computeW: 0 }), {
    metered: false,
    startMs: startMs + hourMs,
    earlier,
    trains: (minute) => minute < 60,
  });
  const { mid } = new GridEstimate(SITE).gridWh(
    [0, 1, 2, 3].map((i) => ({ fromMs: startMs + (i * hourMs) / 2, wh: 200 })),
  );
  const sum = (of: (record: EnergyInterval) => number): number =>
    [...first, ...second].reduce((total, record) => total + of(record), 0);
  expect(mid).toBeGreaterThan(100);
  expect(sum(({ computeWh }) => computeWh.grid)).toBeCloseTo(mid);
  expect(sum(({ counterfactual }) => counterfactual.extraImportWh)).toBeCloseTo(mid);
  expect(sum(({ attributionalG }) => totalOf(attributionalG))).toBeCloseTo(0.4 * mid + 0.041 * (800 - mid));
  expect(sum(({ cost }) => cost!.amount)).toBeCloseTo(0.0003 * mid, 6);
});

it('counts energy of unknown origin as unallocated, with grid emissions', () => {
  const [record] = keep(15, () => ({ computeW: 400 }), { metered: false });
  expect(record!.computeWh).toMatchObject({ pv: 0, battery: 0, grid: 0 });
  expect(record!.computeWh.unallocated).toBeCloseTo(100);
  expect(record!.counterfactual.averageG).toBeCloseTo(40);
});

it('counts no compute energy while not training, but keeps tracking the home', () => {
  const records = keep(30, () => ({ pvW: 0, gridW: 0, batteryW: 700, loadW: 400, computeW: 300 }), {
    trains: (minute) => minute < 15,
  });
  expect(records.map(({ computeWh }) => Math.round(totalOf(computeWh)))).toEqual([75, 0]);
  expect(records[0]!.computeWh.battery).toBeCloseTo(75);
});

it('counts no energy while the machine slept, and records the gap', () => {
  const records = keep(20, () => ({ pvW: 0, gridW: 400, batteryW: 0, loadW: 0, computeW: 400 }), { sleepAt: 10 });
  expect(records.map(({ startMs, endMs }) => [startMs / 60_000, endMs / 60_000])).toEqual([
    [0, 10],
    [190, 195],
    [195, 200],
  ]);
  expect(reportOf(records).totalWh).toBeCloseTo(400 / 3);
});

it('counts intervals of one millisecond, which a mode change can cause', () => {
  const [record] = keep(1, () => ({ pvW: 2000, loadW: 400, computeW: 600 }), {
    metered: false,
    tickMs: 1,
    startMs: NOON_MS,
  });
  // 600 W for 6 ms.
  expect(totalOf(record!.computeWh)).toBeCloseTo(0.001, 9);
});
