import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { batteryOf, NO_BATTERY } from '../../../src/energy/home/index.ts';
import { decide } from '../../../src/energy/policy/decide.ts';
import { shareOf } from '../../../src/energy/policy/plan-forecast.ts';
import { MODES, type Policy, policySchema } from '../../../src/energy/policy/policy-schema.ts';
import { newMemory, type SiteForecast, type SiteNow } from '../../../src/energy/policy/site-now.ts';
import { HOUR_MS, seriesOf } from '../../../src/energy/series.ts';
import { type GridPlan, islandForecastSchema } from '../../../src/exchange/protocol/forecast.ts';

/** A Tuesday, 12:30 in Berlin. */
const NOW = Date.UTC(2026, 5, 16, 10, 30);
const FULL = Math.floor(NOW / HOUR_MS) * HOUR_MS;
const policyOf = (change: Partial<Policy> = {}) => ({
  policy: { ...policySchema.parse({}), ...change },
  timeZone: 'Europe/Berlin',
});
const siteOf = (change: Partial<SiteNow> = {}): SiteNow => ({
  power: { computeW: 40, loadW: 100, gridW: 140 },
  reservePercent: 0,
  isGridConnected: true,
  machine: { idleW: 40, leastW: 150, mostW: 250 },
  dataThisMonthBytes: 0,
  signals: [],
  override: null,
  ...change,
});
const series = (values: readonly number[], startMs = FULL) =>
  seriesOf(startMs, HOUR_MS, values, { quality: 'assumed', method: 'typed in a test' });
const pv = (values: readonly number[]): SiteForecast => ({
  pvW: { low: series(values.map((w) => w / 2)), mid: series(values), high: series(values.map((w) => 2 * w)) },
});

describe('the forecast that a site sends to a run', () => {
  it('is the solar surplus after household load', () => {
    const share = shareOf(siteOf(), pv([0, 200, 300, 900]), policyOf({ mode: 'sun' }), NOW);
    expect(share.startS).toBe(FULL / 1000);
    // Below 150 W the machine does not train.
    expect(share.sunW.mid.slice(0, 5)).toEqual([0, 0, 200, 250, 0]);
    expect(share.sunW.high.slice(0, 5)).toEqual([0, 0, 250, 250, 0]);
    expect(share.gridW.every((w) => w === 0)).toBe(true);
  });

  it('in mode always is the full power, split into solar and grid', () => {
    const forecast = { ...pv([0, 200, 300, 900]), intensityGPerKWh: series([400, 300, 200, Number.NaN]) };
    const share = shareOf(siteOf(), forecast, policyOf({ mode: 'always' }), NOW);
    expect(share.gridW.slice(0, 5)).toEqual([250, 150, 50, 0, 250]);
    expect(share.intensityGPerKWh.slice(0, 5)).toEqual([400, 300, 200, null, null]);
  });

  it('in mode always offers solar power that charges the battery at the emissions that it causes', () => {
    const home = { battery: batteryOf(1000, 5000, 5000, 1), reserveWh: 0, exportLimitW: 5000, importLimitW: Infinity };
    const firstHour = (pvW: readonly number[]) => {
      const forecast = { ...pv(pvW), intensityGPerKWh: series(Array(48).fill(400)) };
      const share = shareOf(siteOf({ home, batteryPercent: 0 }), forecast, policyOf({ mode: 'always' }), NOW);
      return [share.sunW.mid[0], share.gridW[0], Math.round(share.intensityGPerKWh[0]!)];
    };
    // Free if the next hour fills the battery anyway; otherwise the household imports that energy at night.
    expect(firstHour([600, 3000])).toEqual([0, 250, 0]);
    expect(firstHour([600, 0])).toEqual([0, 250, 400]);
  });

  it('excludes quiet hours, hours above the carbon or price limit, outages and mode off', () => {
    const forecast = { intensityGPerKWh: series([100, 300, 100, 100]), pricePerKWh: series([0.2, 0.2, 0.6, 0.2]) };
    const gridW = (change: Partial<Policy>, site: Partial<SiteNow> = {}) =>
      shareOf(siteOf(site), forecast, policyOf({ mode: 'always', ...change }), NOW).gridW.slice(0, 4);
    expect(gridW({})).toEqual([250, 250, 250, 250]);
    expect(gridW({ maxIntensityGPerKWh: 250 })).toEqual([250, 0, 250, 250]);
    expect(gridW({ maxPricePerKWh: 0.3 })).toEqual([250, 250, 0, 250]);
    expect(gridW({ quietHours: [{ days: ['tue'], from: '13:00', to: '15:00' }] })).toEqual([250, 0, 0, 250]);
    expect(gridW({ powerCapW: 200 })).toEqual([200, 200, 200, 200]);
    expect(gridW({ mode: 'off' })).toEqual([0, 0, 0, 0]);
    expect(gridW({}, { isGridConnected: false })).toEqual([0, 0, 0, 0]);
  });

  it('counts a partly quiet hour as quiet, also in half-hour time zones', () => {
    // 16:00 in Kolkata is 10:30 UTC.
    const policy = {
      ...policyOf({ mode: 'always', quietHours: [{ from: '16:00', to: '17:00' }] }),
      timeZone: 'Asia/Kolkata',
    };
    expect(shareOf(siteOf(), {}, policy, NOW).gridW.slice(0, 3)).toEqual([0, 0, 250]);
  });

  it('is a valid message for any site, policy and forecast', async () => {
    const value = fc.oneof(fc.double({ min: 0, max: 20_000, noNaN: true }), fc.constantFrom(Number.NaN, 1e9));
    const home = {
      battery: batteryOf(5_000, 5_000, 5_000, 0.9),
      reserveWh: 1_000,
      exportLimitW: 0,
      importLimitW: 9_000,
    };
    const property = fc.property(
      fc.constantFrom(...MODES),
      fc.integer({ min: 0, max: 100 }),
      fc.array(value, { maxLength: 60 }),
      fc.integer({ min: -50, max: 50 }),
      fc.option(fc.integer({ min: 0, max: 5_000 })),
      fc.option(fc.integer({ min: -5, max: 105 })),
      (mode, gridSharePercent, values, late, loadW, batteryPercent) => {
        const startMs = FULL + late * HOUR_MS;
        const band = { low: series(values, startMs), mid: series(values, startMs), high: series(values, startMs) };
        const forecast = {
          pvW: band,
          intensityGPerKWh: series(
            values.map((each) => Math.min(2_000, each / 10)),
            startMs,
          ),
        };
        const site = siteOf({
          power: { computeW: 0, ...(loadW === null ? {} : { loadW }) },
          ...(batteryPercent === null ? {} : { home, batteryPercent }),
        });
        const share = shareOf(site, forecast, policyOf({ mode, gridSharePercent }), NOW);
        islandForecastSchema.parse({ ...share, tokensPerWh: null });
        for (const [hour, sunW] of share.sunW.mid.entries())
          expect(sunW + share.gridW[hour]!).toBeLessThanOrEqual(250 + 1e-9);
      },
    );
    await fc.assert(property, { numRuns: 200 });
  });
});

describe('the run’s schedule', () => {
  const plan = (gridWh: readonly number[], objective: GridPlan['objective'] = 'carbon'): GridPlan => ({
    startS: FULL / 1000,
    gridWh: [...gridWh],
    objective,
  });
  const decided = (change: Partial<SiteNow>, policy: Partial<Policy> = { mode: 'always' }, nowMs = NOW) =>
    decide(siteOf(change), {}, policyOf(policy), newMemory(nowMs), nowMs);

  it('keeps an island off the grid until its planned hour', () => {
    const { standing, powerW } = decided({ plan: plan([0, 0, 200, 0]) });
    expect(powerW).toBe(0);
    expect(standing).toEqual({
      state: 'away',
      reason: 'planned-later',
      next: {
        what: "The run's schedule defers training to 14:00, when grid power is cleaner.",
        atS: FULL / 1000 + 7200,
      },
      fix: 'heliotrope resume',
    });
    expect(decided({ plan: plan([200, 0]) }).powerW).toBe(250);
    expect(decided({ plan: plan([0, 0, 9], 'cost') }).standing.next!.what).toContain('when grid power is cheaper');
  });

  it('pauses an island on standby despite its solar surplus, unless its owner resumes it', () => {
    const power = { computeW: 40, loadW: 100, gridW: -900 };
    const standby = { ...plan([0, 0]), standby: [true, false] };
    const policy = { mode: 'always', startDelayS: 0 } as const;
    expect(decided({ power, plan: plan([0, 0]) }, policy).powerW).toBe(250);
    expect(decided({ power, plan: standby }, policy).standing).toMatchObject({
      state: 'away',
      reason: 'planned-later',
    });
    expect(decided({ power, plan: standby }, policy, NOW + HOUR_MS).powerW).toBe(250);
    expect(decided({ power, plan: standby, override: { kind: 'resume', untilMs: null } }, policy).powerW).toBe(250);
  });

  it('reports until when no grid power is needed', () => {
    expect(decided({ plan: plan([0, 0]) }).standing.next).toEqual({
      what: "The run's schedule needs no grid power from this site until 14:00.",
      atS: FULL / 1000 + 7200,
    });
  });

  it('has no effect before its start or after its end', () => {
    expect(decided({ plan: plan([0, 0]) }, { mode: 'always' }, FULL + 2 * HOUR_MS).powerW).toBe(250);
    expect(decided({ plan: plan([0, 0]) }, { mode: 'always' }, FULL - 1).powerW).toBe(250);
  });

  it('does not restrict solar power, and yields to the owner’s commands', () => {
    const sunny = siteOf({ plan: plan([0, 0]), power: { computeW: 250, gridW: -400, loadW: 100 } });
    const on = { ...newMemory(NOW), isOn: true };
    expect(decide(sunny, {}, policyOf({ mode: 'always' }), on, NOW)).toMatchObject({
      powerW: 250,
      standing: { state: 'training' },
    });
    const resumed = decided({ plan: plan([0, 0]), override: { kind: 'resume', untilMs: null } });
    expect(resumed.standing.reason).toBe('resumed-by-owner');
    const paused = decided({ plan: plan([200, 200]), override: { kind: 'pause', untilMs: null } });
    expect(paused.standing.reason).toBe('paused-by-owner');
  });
});

describe('the counterfactual intensity of grid power in a home with a battery', () => {
  const home = {
    battery: batteryOf(5_000, 5_000, 5_000, 0.81),
    reserveWh: 0,
    exportLimitW: Number.POSITIVE_INFINITY,
    importLimitW: Number.POSITIVE_INFINITY,
  };
  const hours = (count: number, value: number): number[] => Array.from({ length: count }, () => value);
  /** No solar power, a 500 W household load, and a higher grid intensity in the evening than at noon. */
  const forecast: SiteForecast = {
    pvW: { low: series(hours(48, 0)), mid: series(hours(48, 0)), high: series(hours(48, 0)) },
    loadW: series(hours(48, 500)),
    intensityGPerKWh: series([...hours(6, 100), ...hours(42, 600)]),
  };
  const told = (site: Partial<SiteNow>) =>
    shareOf(siteOf(site), forecast, policyOf({ mode: 'always' }), NOW).intensityGPerKWh;

  it('is the intensity of the evening in which the depleted battery causes import', () => {
    // 4,500 Wh supply the household for nine hours, so energy used for training at noon is imported after that.
    expect(told({ home, batteryPercent: 100 })[0]).toBeCloseTo(600, 6);
  });

  it('is the grid intensity if the battery is empty, absent or has an unknown state of charge', () => {
    expect(told({ home, batteryPercent: 0 })[0]).toBeCloseTo(100, 6);
    expect(told({ home: { ...home, battery: NO_BATTERY }, batteryPercent: 0 })[0]).toBe(100);
    expect(told({ home })[0]).toBe(100);
    expect(told({})[0]).toBe(100);
  });
});
