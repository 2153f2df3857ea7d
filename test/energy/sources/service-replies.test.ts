/**
 * Replies with the field names that the services document, and that evcc (`electricitymaps-free`), Home Assistant
 * (aioelectricitymaps) and WattTime's v3 transition guide read. The values are made up.
 */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { policySchema } from '../../../src/energy/policy/policy-schema.ts';
import { HOUR_MS, valueAt } from '../../../src/energy/series.ts';
import type { Sources } from '../../../src/energy/sources/index.ts';
import { json, localService, NOW } from './local-service.ts';

const service = localService();
const MINUTE = 60_000;
const hourOf = (ms: number): number => Math.floor(ms / HOUR_MS) * HOUR_MS;
const iso = (ms: number): string => new Date(ms).toISOString();
/** Requests the same range as an island does. */
const read = (sources: Sources) => sources.intensity(hourOf(service.nowMs), hourOf(service.nowMs) + 48 * HOUR_MS);

describe('Electricity Maps', () => {
  const open = (change: object = {}): Sources =>
    service.open({
      zone: 'DE',
      intensity: { kind: 'electricity-maps', baseUrl: service.baseUrl, token: { env: 'TOKEN' }, ...change },
    });
  const latest = (atMs: number, carbonIntensity: number | null = 100) =>
    json({ zone: 'DE', carbonIntensity, datetime: iso(hourOf(atMs)), isEstimated: false });

  it.each([0, 20, 70])('`latest`, published %d minutes late, is known in every minute', async (lateMin) => {
    service.reply = (request, response) => latest(service.nowMs - lateMin * MINUTE)(request, response);
    const sources = open();
    const values = new Set<number>();
    for (service.nowMs = NOW + 3 * MINUTE; service.nowMs < NOW + 3 * HOUR_MS; service.nowMs += 5 * MINUTE) {
      const { averageG } = await read(sources);
      for (let minute = 0; minute < 5; minute++) values.add(valueAt(averageG!, service.nowMs + minute * MINUTE));
    }
    expect([[...values], service.said]).toEqual([[100], []]);
  });

  it('a held value is marked, is not used as a forecast, and expires two hours after its step', async () => {
    service.reply = latest(NOW);
    const sources = open();
    service.nowMs = NOW + 1.5 * HOUR_MS;
    const { averageG } = await read(sources);
    expect([...averageG!.values.slice(0, 2)]).toEqual([100, Number.NaN]);
    expect(averageG!.origin.method).toContain('the value of 12:00 UTC is held');
    service.nowMs = NOW + 3 * HOUR_MS;
    expect(await read(sources)).toEqual({});
    expect(service.said).toEqual([expect.stringContaining('stale')]);
  });

  it('a null value does not replace the last known one', async () => {
    const sources = open();
    service.reply = latest(NOW);
    await read(sources);
    service.nowMs += HOUR_MS;
    service.reply = latest(service.nowMs, null);
    const { averageG } = await read(sources);
    expect([valueAt(averageG!, service.nowMs), averageG!.origin.insteadOf]).toEqual([
      100,
      expect.stringMatching(/empty/),
    ]);
  });

  it('an observation replaces the forecast of its hour, and a forecast replaces a held value', async () => {
    const forecast = [0, 1].map((hour) => ({ carbonIntensity: 300, datetime: iso(NOW + hour * HOUR_MS) }));
    service.reply = (request, response) =>
      (request.url!.includes('forecast') ? json({ zone: 'DE', forecast }) : latest(NOW))(request, response);
    service.nowMs += 55 * MINUTE;
    const { averageG } = await read(open({ products: ['latest', 'forecast'] }));
    expect([...averageG!.values.slice(0, 2)]).toEqual([100, 300]);
  });

  it('a free Home Assistant key is used at its own endpoint, whose zone is checked', async () => {
    let countryCode = 'DE';
    service.reply = (request, response) => {
      if (request.url !== '/v3/home-assistant?zone=DE') return void response.writeHead(401).end();
      const data = { carbonIntensity: 386, fossilFuelPercentage: 43 };
      json({ status: 'ok', countryCode, data, units: { carbonIntensity: 'gCO2eq/kWh' } })(request, response);
    };
    const sources = open();
    expect(valueAt((await read(sources)).averageG!, NOW)).toBe(386);
    countryCode = 'FR';
    service.nowMs += 20 * MINUTE;
    await read(sources);
    expect(service.said).toEqual([expect.stringContaining('returned data for FR')]);
    expect(service.asked).toHaveLength(3);
  });
});

describe('WattTime', () => {
  const forecast = async (meta: object) => {
    const data = [
      { point_time: '2026-03-10T12:00+00:00', value: 1000 },
      { point_time: '2026-03-10T12:05:00+00:00', value: null },
    ];
    const answer = { data, meta: { region: 'CAISO_NORTH', units: 'lbs_co2_per_mwh', ...meta } };
    service.reply = (request, response) => json(request.url === '/login' ? { token: 't' } : answer)(request, response);
    const intensity = { kind: 'watttime', baseUrl: service.baseUrl, user: 'me', token: { env: 'TOKEN' } };
    return (await read(service.open({ zone: 'CAISO_NORTH', intensity }))).marginalG;
  };

  it('a null point is a gap, and a warning is shown with the figure', async () => {
    const series = await forecast({ warnings: [{ type: 'EXAMPLE', message: 'model\nis stale' }] });
    expect([...series!.values.slice(0, 2)]).toEqual([expect.closeTo(453.592, 3), Number.NaN]);
    expect(series!.origin.method).toBe('WattTime CAISO_NORTH, marginal; warning: model is stale');
  });

  it('average emissions, which have the same unit, are not taken for marginal ones', async () => {
    expect(await forecast({ signal_type: 'co2_aoer' })).toBeUndefined();
    expect(service.said).toEqual([expect.stringContaining('meta.signal_type')]);
  });
});

it('Open-Meteo: global irradiance is enough, and assumptions are reported', async () => {
  service.reply = json({
    hourly_units: { shortwave_radiation: 'W/m²', wind_speed_10m: 'undefined' },
    hourly: {
      time: [(NOW + HOUR_MS) / 1000],
      shortwave_radiation: [400],
      direct_normal_irradiance: [null],
      diffuse_radiation: [100],
      temperature_2m: [9],
      wind_speed_10m: [null],
    },
  });
  const sources = service.open({ weather: { kind: 'open-meteo', baseUrl: service.baseUrl } });
  const { at, origin } = await sources.weather(NOW, NOW + HOUR_MS);
  expect(at(NOW)).toEqual({ ghiWPerM2: 400, airC: 9, windMPerS: 2 });
  expect(origin.method).toContain('air or wind assumed in 1 steps');
});

describe('prices', () => {
  const fileTariff = (rows: object[], change: object = {}): Sources => {
    const file = path.join(service.folder, 'prices.json');
    writeFileSync(file, `\uFEFF${JSON.stringify(rows)}`);
    return service.open({ tariff: { kind: 'file', path: file, unit: 'kWh', ...change } });
  };
  const priceNow = async (sources: Sources) => valueAt((await sources.tariff(NOW, NOW + HOUR_MS))!.perKWh, NOW);

  it.each([
    ['KRW', 214.6],
    ['VND', 2_500],
    ['HUF', -40],
  ])('%s %d per kWh is a valid tariff and limit', async (currency, perKWh) => {
    expect(await priceNow(service.open({ tariff: { kind: 'constant', perKWh, currency } }))).toBe(perKWh);
    expect(await priceNow(fileTariff([{ time: iso(NOW), value: perKWh }], { currency }))).toBe(perKWh);
    expect(policySchema.parse({ maxPricePerKWh: perKWh }).maxPricePerKWh).toBe(perKWh);
    expect(service.said).toEqual([]);
  });

  it('euros per MWh in a file of kWh draw a warning', () => {
    fileTariff([{ time: iso(NOW), value: 120 }]);
    expect(service.said).toEqual([expect.stringContaining('120 EUR per kWh, which is implausible')]);
  });

  it.each([
    ['Price (EUR/kWh)', 'MWh', 'kWh'],
    ['price_per_mwh', 'kWh', 'MWh'],
  ])('the column %s draws a warning with unit %s', async (value, unit, named) => {
    const rows = [{ time: iso(NOW), [value]: 2 }];
    expect(await priceNow(fileTariff(rows, { value, unit: named }))).toBe(named === 'MWh' ? 0.002 : 2);
    expect(service.said).toEqual([]);
    expect(await priceNow(fileTariff(rows, { value, unit }))).toBe(unit === 'MWh' ? 0.002 : 2);
    expect(service.said).toEqual([expect.stringContaining(`set unit: ${named}`)]);
  });

  it('a JSON file without the named key is refused, instead of being all gaps', () => {
    expect(() => fileTariff([{ time: iso(NOW), price: 0.3 }])).toThrow(/has no key value; it has time, price/);
  });
});
