import { describe, expect, it } from 'vitest';
import { SimulatedHome } from '../../../src/api/simulate/homes/home.ts';
import { MeterSet } from '../../../src/energy/meters/index.ts';
import { decide, newMemory, shareOf } from '../../../src/energy/policy/index.ts';
import { MeasuredSite } from '../../../src/energy/provider/inputs/measured-site.ts';
import { expectedSlots } from '../../../src/energy/provider/setup/day-forecast.ts';
import { type Slot, simulateSite } from '../../../src/energy/provider/setup/simulate-site.ts';
import { HOUR_MS } from '../../../src/energy/series.ts';
import { GridEstimate } from '../../../src/energy/site/grid-estimate.ts';
import { loadForecast } from '../../../src/energy/site/home.ts';
import { type Site, type SiteFile, siteSchema } from '../../../src/energy/site/site-schema.ts';
import { assumedWeather, modelledPvW, plantOf, pvForecast } from '../../../src/energy/site/solar.ts';

/** Homes in Munich without a meter. The truth is a simulated home whose sun and load differ from the site file's. */

const DAY_MS = 24 * HOUR_MS;
const [JANUARY, MARCH, JUNE] = [Date.UTC(2027, 0, 2), Date.UTC(2027, 2, 20), Date.UTC(2027, 5, 20)];
const batteryOf = (capacityWh: number) => ({ capacityWh, chargeW: 5_000, dischargeW: 5_000 });

const siteWith = (change: Partial<SiteFile> = {}): Site =>
  siteSchema.parse({
    location: { latitudeDeg: 48.14, longitudeDeg: 11.58 },
    solar: { arrays: [{ peakW: 8_400, tiltDeg: 30, azimuthDeg: 180 }] },
    battery: batteryOf(10_000),
    machine: { trainW: 450 },
    ...change,
    // The margin has its own tests. These show what remains without it.
    policy: { unmeteredMarginPercent: 0, ...change.policy },
  });

const spansOf = (site: Site, dayMs: number) => simulateSite(site, dayMs, dayMs + DAY_MS).spans;

/** The import that training at 450 W in `span` adds until the next noon, as a share of the training energy. */
function trueShare(
  site: Site,
  span: { fromMs: number; untilMs: number },
  cloudFactor: number,
  averageW: number,
): number {
  const dayMs = span.fromMs - (span.fromMs % DAY_MS);
  // An inverter serves every load, the machine's too, before it charges the battery.
  const actual: Site = {
    ...site,
    household: { averageW },
    policy: { ...site.policy, mode: 'always', batteryFirst: false },
  };
  const importWh = (powerW: number): number => {
    let sum = 0;
    const around = { weatherAt: assumedWeather(site, cloudFactor), intensityGPerKWh: () => 0 };
    const home = new SimulatedHome(actual, dayMs - DAY_MS, around, ({ flows }) => {
      sum += flows.gridToLoadWh + flows.gridToComputeWh;
    });
    home.advance(span.fromMs, 0);
    home.advance(span.untilMs, powerW);
    home.advance(dayMs + 1.5 * DAY_MS, 0);
    return sum;
  };
  return (importWh(450) - importWh(0)) / ((450 * (span.untilMs - span.fromMs)) / HOUR_MS);
}

describe('the default margin of a home without a meter', () => {
  const homeWith = (unmeteredMarginPercent: number | undefined) =>
    siteWith({ battery: undefined, policy: { unmeteredMarginPercent } });

  it('keeps the grid share under 10 % on a day that is duller and busier than assumed', () => {
    const [careful, bold] = [undefined, 0].map((margin) => {
      const site = homeWith(margin);
      return trueShare(site, spansOf(site, JUNE)[0]!, 0.45, 900);
    });
    expect(careful).toBeLessThan(0.1);
    expect(bold).toBeGreaterThan(0.1);
  });

  it('does not apply with a grid meter', () => {
    const metered = (site: Site) =>
      spansOf({ ...site, meters: siteWith({ meters: [{ template: 'evcc' }] }).meters }, JUNE);
    expect(metered(homeWith(undefined))).toEqual(metered(homeWith(0)));
  });
});

describe('a battery without a meter', () => {
  function decisionAt(site: Site, nowMs: number) {
    const [plant, weatherAt] = [plantOf(site)!, assumedWeather(site, 0.7)];
    const none = (): undefined => undefined;
    const now = new MeasuredSite(site, new MeterSet([]), {
      ...{ forecast: () => ({}), intensityGPerKWh: none, pricePerKWh: none, idleSinceMs: none },
      ...{ signals: () => [], override: () => null, dataThisMonthBytes: () => 0 },
      pvW: (atMs) => modelledPvW(plant, weatherAt, atMs),
    }).now(nowMs, 0);
    const pvW = pvForecast(plant, weatherAt, nowMs, 50, { quality: 'assumed', method: 'test' });
    const [forecast, policies] = [
      { pvW, loadW: loadForecast(site, nowMs, 50) },
      { policy: site.policy, timeZone: 'UTC' },
    ];
    const { standing } = decide(now, forecast, policies, newMemory(nowMs), nowMs);
    return { standing, offeredW: Math.max(...shareOf(now, forecast, policies, nowMs).sunW.mid) };
  }

  it('keeps a winter day that fills it only by the forecast, and promises no training', () => {
    const { standing, offeredW } = decisionAt(siteWith(), JANUARY + 13 * HOUR_MS);
    expect(standing.next).toEqual({
      what: expect.stringMatching(/battery has no meter and may need the rest/),
      atS: null,
    });
    expect(offeredW).toBe(0);
    const metered = siteWith({ meters: [{ template: 'evcc' }] });
    expect(trueShare(metered, spansOf(metered, JANUARY)[0]!, 0.5, 600)).toBeGreaterThan(0.8);
  });

  it('shares that day if a weather service predicts it, or without batteryFirst', () => {
    const large = { solar: { arrays: [{ peakW: 12_000, tiltDeg: 30, azimuthDeg: 180 }] } };
    const changes: Partial<SiteFile>[] = [{}, { weather: { kind: 'open-meteo' } }, { policy: { batteryFirst: false } }];
    const offered = changes.map((each) => decisionAt(siteWith({ ...large, ...each }), JANUARY + 9 * HOUR_MS).offeredW);
    expect(offered).toEqual([0, 450, 450]);
  });

  it.each([MARCH, JUNE])('ends training while the sun can still refill it (%d)', (dayMs) => {
    const site = siteWith();
    const [span] = spansOf(site, dayMs);
    const [asForecast] = spansOf(siteWith({ meters: [{ template: 'evcc' }] }), dayMs);
    expect(span!.untilMs - span!.fromMs).toBeGreaterThan(3 * HOUR_MS);
    expect(trueShare(site, span!, 0.65, 800)).toBeLessThan(0.02);
    expect(trueShare(site, asForecast!, 0.65, 800)).toBeGreaterThan(0.05);
  });

  it.each([MARCH, JUNE])('ends the day full although training starts earlier (%d)', (dayMs) => {
    const { slots } = simulateSite(siteWith(), dayMs, dayMs + DAY_MS);
    const training = slots.filter(({ trains }) => trains > 0);
    expect(training[0]!.batteryPercent).toBeGreaterThan(80);
    expect(training.at(-1)!.batteryPercent).toBeCloseTo(100);
  });

  it('lets a home train whose battery is too large to fill in one day', () => {
    expect(spansOf(siteWith({ battery: batteryOf(60_000) }), JUNE)).toHaveLength(1);
  });

  it('leaves the afternoon to training if the morning is quiet', () => {
    const endMs = (quietHours: { from: string; to: string }[]) =>
      spansOf(siteWith({ policy: { quietHours } }), JUNE)[0]!.untilMs;
    expect(endMs([{ from: '06:00', to: '14:00' }])).toBeGreaterThan(endMs([]));
  });
});

describe('the estimate of grid energy', () => {
  const estimateOf = (site: Site, fromMs: number, hours: number) =>
    new GridEstimate(site).gridWh(
      Array.from({ length: 4 * hours }, (_, i) => ({ fromMs: fromMs + (i * HOUR_MS) / 4, wh: 112.5 })),
    );

  it('is all of the energy at night, and none without training', () => {
    const site = siteWith({ battery: undefined });
    const all = expect.closeTo(900);
    expect(estimateOf(site, JUNE + 22 * HOUR_MS, 2)).toEqual({ low: all, mid: all, high: all });
    expect(estimateOf(site, JUNE, 0)).toEqual({ low: 0, mid: 0, high: 0 });
  });

  it('covers sunny and dull homes, and counts the charge that a battery lacks at night', () => {
    const [site, fromMs] = [siteWith(), MARCH + 11 * HOUR_MS];
    const { low, mid, high } = estimateOf(site, fromMs, 2);
    const trueWh = (cloudFactor: number, averageW: number): number =>
      900 * trueShare(site, { fromMs, untilMs: fromMs + 2 * HOUR_MS }, cloudFactor, averageW);
    // One day in three is overcast.
    const mixedWh = (2 * trueWh(0.8, 900) + trueWh(0.35, 900)) / 3;
    expect(low).toBeLessThan(mixedWh);
    expect(high).toBeGreaterThan(mixedWh);
    expect(Math.abs(mid - mixedWh) / 900).toBeLessThan(0.15);
  });
});

describe('a home whose meters do not show its surplus', () => {
  const host = 'meter.invalid';
  const [plug, inverter] = [
    { template: 'shelly-plug', host },
    { template: 'opendtu', host },
  ];
  const slotsOf = (meters: SiteFile['meters'], change: Partial<SiteFile> = { battery: undefined }) => {
    const site = siteWith({ ...change, meters });
    return expectedSlots(site, simulateSite(site, MARCH, MARCH + DAY_MS));
  };
  const gridWh = (slots: readonly Slot[]): number => slots.reduce((wh, slot) => wh + slot.computeWh - slot.sunWh, 0);

  it("offers the grid energy of the forecast's error, like a home without meters", () => {
    const unmetered = gridWh(slotsOf([]));
    for (const meter of [plug, inverter, { template: 'machine' }]) expect(gridWh(slotsOf([meter]))).toBe(unmetered);
    for (const meters of [[{ template: 'homewizard-p1', host }], [inverter, { ...plug, quantity: 'load-power' }]])
      expect(gridWh(slotsOf(meters))).toBeLessThan(unmetered / 10);
  });

  it('offers only the hours that its policy spares from the battery', () => {
    expect(slotsOf([plug], {})).toEqual(slotsOf([], {}));
    // Measured solar power needs no margin for a dull day.
    const trained = (meters: SiteFile['meters']) => spansOf(siteWith({ meters }), JANUARY).length;
    expect([trained([plug]), trained([inverter])]).toEqual([0, 1]);
  });
});
