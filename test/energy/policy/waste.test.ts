import { describe, expect, it } from 'vitest';
import { parseHomes } from '../../../src/api/simulate/homes/homes-file.ts';
import { PolicyHome } from '../../../src/api/simulate/world/island-home.ts';
import { previewOf } from '../../../src/cli/provide/preview.ts';
import { askAll } from '../../../src/cli/provide/questions.ts';
import { type EnergyInterval, totalsOfRecord } from '../../../src/energy/accounting/index.ts';
import {
  type Decision,
  decide,
  newMemory,
  policyMemorySchema,
  type SiteNow,
  shareOf,
} from '../../../src/energy/policy/index.ts';
import { SiteEnergyAccounting } from '../../../src/energy/provider/energy-log/accounting.ts';
import { siteText } from '../../../src/energy/provider/setup/site-text.ts';
import { HOUR_MS } from '../../../src/energy/series.ts';
import { homeOf } from '../../../src/energy/site/home.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';
import type { Site } from '../../../src/energy/site/site-schema.ts';
import { energyTotalsSchema } from '../../../src/exchange/protocol/energy.ts';
import { liveIn, noisyHousehold, type Scenario } from './hidden-curtailment.ts';

const NOON_MS = Date.UTC(2026, 5, 21, 12);
const BATTERY = { capacityWh: 5_000, chargeW: 2_000, dischargeW: 2_000, reservePercent: 0 };
const roof = (exportLimitW?: number) => ({ arrays: [{ peakW: 8_000, tiltDeg: 30, azimuthDeg: 180 }], exportLimitW });
/** The machine trains at 240 to 400 W, which is 200 to 360 W above idle. */
const FILE = {
  location: { latitudeDeg: 45, longitudeDeg: 0, timeZone: 'UTC' },
  solar: roof(0),
  machine: { idleW: 40, trainW: 400 },
  meters: [{ template: 'evcc', host: 'evcc.invalid' }],
  policy: { mode: 'waste' },
};
const siteWith = (change: object = {}): Site => parseSite(JSON.stringify({ ...FILE, ...change }), 'site.yaml');

/** Two hours with a household of 300 W. */
const lived = (site: Site, sunW: number, more: Partial<Scenario> = {}) =>
  liveIn({ site, fromMs: NOON_MS, toMs: NOON_MS + 2 * HOUR_MS, sunW: () => sunW, loadW: () => 300, ...more });

describe('probing for curtailed power that the meters hide', () => {
  it.each([0, 3_000])('finds all that the machine can use behind an export limit of %i W', (limitW) => {
    const { capturedWh, extraImportWh, lostExportWh } = lived(siteWith({ solar: roof(limitW) }), limitW + 2_000);
    expect(capturedWh / (2 * 360)).toBeGreaterThan(0.97);
    expect(extraImportWh + lostExportWh).toBeLessThan(1);
  });

  it('settles near a surplus between the minimum and maximum power', () => {
    const { capturedWh, wastedWh, extraImportWh } = lived(siteWith(), 300 + 270);
    expect(wastedWh).toBeCloseTo(2 * 270, -1);
    expect(capturedWh / wastedWh).toBeGreaterThan(0.9);
    // The budget is 15 Wh per hour.
    expect(extraImportWh).toBeLessThan(2 * 15);
  });

  it.each([
    ['grid import', {}, 0],
    ['export', { solar: roof(3_000) }, 3_000],
    ['the battery', { battery: BATTERY }, 0],
  ])('backs off from a surplus of only 20 W, and takes little from %s', (_, change, limitW) => {
    const outcome = lived(siteWith(change), limitW + 320, { batteryShare: 1 });
    // The backoff allows eleven probes in two hours, each of 200 W for at most 32 s.
    expect(outcome.trainedWh).toBeGreaterThan(0);
    expect(outcome.trainedWh).toBeLessThan((11 * 200 * 32) / 3_600);
  });

  it('keeps the losses of a large machine within the hourly budget, plus one probe', () => {
    const site = siteWith({ machine: { idleW: 100, trainW: 5_000 } });
    const said = new Set<string>();
    const { extraImportWh } = lived(site, 320, { onDecision: (_, { standing }) => said.add(standing.next!.what) });
    expect(extraImportWh).toBeLessThan(15 + 2 * 15 + (2_900 * 32) / 3_600);
    expect([...said].join('\n')).toContain('Probes have used up their 15 Wh per hour; the next probe is at');
  });

  it.each([
    ['below the export limit', { solar: roof(3_000) }, 2_500],
    ['while the battery takes the surplus', { battery: BATTERY }, 1_300],
    ['at night', {}, 0],
  ])('never probes %s', (_, change, sunW) => expect(lived(siteWith(change), sunW).trainedWh).toBe(0));

  it('uses what a battery at its maximum charging rate leaves', () => {
    const outcome = lived(siteWith({ battery: BATTERY }), 4_000, { batteryShare: 0 });
    expect(outcome.capturedWh / (2 * 360)).toBeGreaterThan(0.97);
    expect(outcome.batteryDebtWh).toBeLessThan(1);
  });

  it('stops within 32 s of a cloud', () => {
    const cloudMs = NOON_MS + HOUR_MS;
    const { extraImportWh } = lived(siteWith(), 0, { sunW: (atMs) => (atMs < cloudMs ? 2_000 : 100) });
    expect(extraImportWh).toBeLessThan(1 + (360 * 32) / 3_600);
  });

  it('follows a noisy household, explains each decision in one sentence, and keeps a storable state', () => {
    const decisions = new Map<string, Decision>();
    const { capturedWh, usableWh, extraImportWh, trainedWh } = lived(siteWith(), 1_000, {
      toMs: NOON_MS + 6 * HOUR_MS,
      loadW: noisyHousehold(3, 250),
      onDecision: (_, decision) => decisions.set(decision.standing.next!.what, decision),
    });
    expect(capturedWh / usableWh).toBeGreaterThan(0.9);
    expect(extraImportWh / trainedWh).toBeLessThan(0.02);
    const reasons = new Set([...decisions.values()].map(({ standing }) => standing.reason));
    expect([...reasons].sort()).toEqual(['at-work', 'no-waste', 'probes-soon', 'probing']);
    for (const [what, { memory }] of decisions) {
      expect(what).toMatch(/^[A-Z][^.]+\.$/);
      expect(policyMemorySchema.parse(JSON.parse(JSON.stringify(memory)))).toEqual(memory);
    }
  });
});

const nowAt = (site: Site, change: Partial<SiteNow> = {}): SiteNow => ({
  power: { pvW: 0, gridW: 300, loadW: 300, computeW: 40 },
  reservePercent: 0,
  isGridConnected: true,
  home: homeOf(site),
  machine: { idleW: 40, leastW: 240, mostW: 400 },
  dataThisMonthBytes: 0,
  signals: [],
  override: null,
  ...change,
});
const policiesOf = ({ policy }: Site) => ({ policy, timeZone: 'UTC' });
const decided = (site: Site, change: Partial<SiteNow>, forecast = {}): Decision =>
  decide(nowAt(site, change), forecast, policiesOf(site), newMemory(NOON_MS), NOON_MS);

describe('other inputs', () => {
  it('trains at a negative price, and not at a price of 0, an unknown price or one that evcc calls cheap', () => {
    const powerAt = (change: Partial<SiteNow>): number => decided(siteWith(), change).powerW;
    expect([{ pricePerKWh: -0.001 }, { pricePerKWh: 0 }, {}, { isCheapNow: true }].map(powerAt)).toEqual([
      400, 0, 0, 0,
    ]);
    expect(powerAt({ pricePerKWh: -0.1, isGridConnected: false })).toBe(0);
  });

  it('applies a carbon limit at a negative price', () => {
    const site = siteWith({ policy: { mode: 'waste', maxIntensityGPerKWh: 100 } });
    expect(decided(site, { pricePerKWh: -0.1, intensityGPerKWh: 300 }).standing.reason).toBe('dirty-power');
  });

  it('does not probe without a reading of the grid, or of a battery that could hide the shortfall', () => {
    expect(decided(siteWith(), { power: { pvW: 900, computeW: 40 } }).standing.reason).toBe('meter-silent');
    const power = { pvW: 900, gridW: 0, computeW: 40 };
    expect(decided(siteWith({ battery: BATTERY }), { power }).standing.reason).toBe('meter-silent');
  });

  it('forecasts what is curtailed after the battery is full, and grid power at negative prices', () => {
    const origin = { quality: 'assumed', method: 'test' } as const;
    const hourly = (...values: number[]) => ({
      startMs: NOON_MS,
      stepMs: HOUR_MS,
      values: Float64Array.from(values),
      origin,
    });
    const pvW = hourly(1_300, 1_600, 3_000, 1_600, 1_200, 0);
    const forecast = { pvW: { low: pvW, mid: pvW, high: pvW }, pricePerKWh: hourly(0.2, 0.2, 0.2, 0.2, 0.2, -0.1) };
    const site = siteWith({ solar: roof(1_000), battery: BATTERY });
    // The battery takes the surplus for two hours, and is full in the third.
    const change = { batteryPercent: 50, power: { gridW: 0, batteryW: -1_000, loadW: 300, computeW: 40 } };
    const { sunW, gridW } = shareOf(nowAt(site, change), forecast, policiesOf(site), NOON_MS);
    expect(sunW.mid.slice(0, 6)).toEqual([0, 0, 400, 300, 0, 0]);
    expect(gridW.slice(0, 6)).toEqual([0, 0, 0, 0, 0, 400]);
    expect(decided(site, change, forecast).standing.next?.what).toMatch(/wasted energy is expected at 14:00\.$/);
  });
});

describe('the energy log', () => {
  /** The record of a minute at 400 W, on a grid of 300 g/kWh on average and 700 at the margin. */
  function booked(pvW: number, gridW: number, perKWh: number): EnergyInterval {
    const site = siteWith();
    const origin = { quality: 'measured', method: 'test' } as const;
    const records: EnergyInterval[] = [];
    const log = new SiteEnergyAccounting(
      site,
      {
        measured: () => origin,
        average: () => ({ kind: 'average', scope: 'unstated', gPerKWh: 300, zone: 'z', origin }),
        marginal: () => ({ kind: 'marginal', gPerKWh: 700, zone: 'z', origin }),
        tariff: () => ({ perKWh, currency: 'EUR' }),
        sun: () => origin,
      },
      (record) => records.push(record),
    );
    const now = nowAt(site, { power: { pvW, gridW, computeW: 400 } });
    log.add({ fromMs: NOON_MS, toMs: NOON_MS + 60_000, site: now, decision: decided(site, { pricePerKWh: -1 }) });
    log.flush();
    return records[0]!;
  }
  const wh = expect.closeTo(400 / 60);

  it('books curtailed power as solar energy that causes no emissions', () =>
    expect(booked(700, 0, 0.3)).toMatchObject({
      computeWh: { pv: wh, grid: 0 },
      counterfactual: { usedSpillWh: wh, extraImportWh: 0, lostExportWh: 0, averageG: 0, marginalG: 0 },
    }));

  it('books power at a negative price as grid energy, with its emissions and a negative cost', () => {
    const record = booked(0, 700, -0.06);
    expect(record).toMatchObject({
      computeWh: { pv: 0, grid: wh },
      attributionalG: { grid: expect.closeTo(2) },
      cost: { amount: expect.closeTo(-0.0004, 8) },
      counterfactual: { usedSpillWh: 0, extraImportWh: wh, marginalG: expect.closeTo(14 / 3) },
    });
    expect(energyTotalsSchema.safeParse(totalsOfRecord(record)).error).toBeUndefined();
  });
});

describe('setting the mode', () => {
  const tariff = (perKWh: number) => ({ grid: { tariff: { kind: 'constant', perKWh } } });

  it.each([
    [{ solar: undefined }, /no export limit curtails solar power/],
    [{ solar: roof(), ...tariff(0.3) }, /no export limit .* no tariff with negative prices/],
    [{ solar: roof(7_000) }, /at most 6667 W leaves too little above the export limit of 7000 W/],
    [
      { solar: { ...roof(7_900), inverterW: 9_000 } },
      /at most 8000 W leaves too little above the export limit of 7900 W/,
    ],
    [{ meters: [] }, /no meter shows when solar power is curtailed/],
  ])('refuses a site that could never train: %j', (change, message) => expect(() => siteWith(change)).toThrow(message));

  it('accepts negative prices alone', () =>
    expect(siteWith({ solar: undefined, meters: [], ...tariff(-0.1) }).policy.mode).toBe('waste'));

  it('is written and previewed by provide', async () => {
    const flags = { lat: '45', lon: '0', timeZone: 'UTC', pvPeak: '8kW', exportLimit: '0', mode: 'waste' };
    const site = parseSite(siteText(await askAll(flags, undefined), FILE.meters), 'site.yaml');
    expect(site).toMatchObject({ solar: { exportLimitW: 0 }, policy: { mode: 'waste' } });
    expect(previewOf(site, {}, NOON_MS, false).json.today.trainedHours).toBeGreaterThan(8);
    await expect(askAll({ ...flags, exportLimit: 'none' }, undefined)).rejects.toThrow(/is not a power/);
    await expect(askAll({ ...flags, exportLimit: '70' }, undefined)).rejects.toThrow(/is 70000 W, more than/);
    expect(await askAll({ ...flags, exportLimit: '70%' }, undefined)).toMatchObject({ exportLimitW: 5_600 });
    await expect(askAll({ ...flags, pvPeak: 'none' }, undefined)).rejects.toThrow(/needs the size of the solar panels/);
  });

  it('trains a simulated home on curtailed power', () => {
    const homes = [{ ...FILE, name: 'attic', meters: [], solar: roof(3_000), cloudiness: 0 }];
    const records: EnergyInterval[] = [];
    const fromMs = NOON_MS - 12 * HOUR_MS;
    const observer = { recorded() {}, lived() {}, used: (_: string, record: EnergyInterval) => records.push(record) };
    const home = new PolicyHome(parseHomes(JSON.stringify({ homes }), 'homes.yaml').homes[0]!, fromMs, observer);
    for (let atMs = fromMs, computedMs = 0; atMs < fromMs + 24 * HOUR_MS; atMs += 300_000) {
      home.live(atMs, computedMs);
      if (home.rest === null) computedMs += 300_000;
    }
    const sum = (of: (record: EnergyInterval) => number): number => records.reduce((wh, each) => wh + of(each), 0);
    const trainedWh = sum(({ computeWh: { pv, battery, grid } }) => pv + battery + grid);
    expect(trainedWh).toBeGreaterThan(5 * 400);
    expect(sum(({ counterfactual }) => counterfactual.usedSpillWh) / trainedWh).toBeGreaterThan(0.97);
  });
});
