/** From a site's sources to its offer, the scheduler's decision and the quote, for each kind of signal. */
import { expect, it } from 'vitest';
import { WAITING_TEXT } from '../../../src/api/schemas/quote-text.ts';
import { offerOf } from '../../../src/coordinator/run/market/machine-offer.ts';
import { emissionsOf } from '../../../src/coordinator/run/market/offer-emissions.ts';
import { forecastToday } from '../../../src/energy/provider/setup/day-forecast.ts';
import { seriesOf } from '../../../src/energy/series.ts';
import { siteSchema } from '../../../src/energy/site/site-schema.ts';
import type { IntensityFigures } from '../../../src/energy/sources/index.ts';
import { quoteEmissions } from '../../../src/host/community/deadline-quote.ts';
import { JobPlacer } from '../../../src/host/community/job-placer.ts';
import { type JobRecord, NO_PROGRESS } from '../../../src/host/community/job-record.ts';
import { waitingBasisOf } from '../../../src/host/community/offer-signal.ts';
import { DEFAULT_QUOTAS, type Tenant } from '../../../src/host/community/tenants.ts';
import { pricesSchema } from '../../../src/market/core/matching/pricing.ts';
import { offerSchema } from '../../../src/market/core/model/terms.ts';
import { BEGIN_S, keyOf, OFFER, WANTS, World } from '../../market/world.ts';

const HOUR_S = 3_600;
const PLACEABLE = { minIslands: 1, maxIslands: 1, handsOver: true, handOverBytes: 0, baseBytes: 0 };
/** Two hours of work. */
const TOKENS = 7.2e6;
/** On the equator, where it is midnight at `BEGIN_S`. */
const LOCATION = { latitudeDeg: 0, longitudeDeg: 180 - ((180 + (15 * BEGIN_S) / HOUR_S) % 360) };
const SOLAR = { arrays: [{ peakW: 8_000, tiltDeg: 0, azimuthDeg: 180 }] };

/** `night` in the first six hours of each day, and `day` after that. */
const series = (night: number, day: number, quality: 'modelled' | 'assumed' = 'modelled') =>
  seriesOf(
    1000 * BEGIN_S,
    1000 * HOUR_S,
    Array.from({ length: 49 }, (_, hour) => (hour % 24 < 6 ? night : day)),
    { quality, method: 'a test' },
  );

function scheduled(
  figures: IntensityFigures,
  price?: ReturnType<typeof series>,
  solar?: typeof SOLAR,
  meters = [{ template: 'evcc' }],
) {
  const site = siteSchema.parse({ location: LOCATION, solar, meters, policy: { mode: 'always' } });
  const offer = offerSchema.parse({
    ...OFFER,
    islands: 1,
    emissions: emissionsOf(site, figures, 1000 * BEGIN_S, price),
  });
  const [world, placer] = [new World(), new JobPlacer()];
  world.do('A', { kind: 'offer', offer });
  const job = {
    ...{ id: 'a', tenant: 'a', account: keyOf('a'), stage: 'queued', createdMs: 1000 * BEGIN_S, budgetMicro: null },
    ...{ deadlineS: BEGIN_S + 72 * HOUR_S, hasDeadline: true, placeable: PLACEABLE, progress: NO_PROGRESS },
    plan: { order: WANTS, tokens: TOKENS, steps: 1_000, base: null, parameters: 1, placeable: PLACEABLE },
  } as unknown as JobRecord;
  const tenants = [{ id: 'a', quotas: DEFAULT_QUOTAS, isSuspended: false, usage: { flop: 0, atS: 0 } } as Tenant];
  const state = { jobs: [job], tenants, room: 8 };
  const placement = placer.place(world.market, state, world.nowS).placements.get('a')!;
  const prospect = placer.forecast(world.market, state, ['a'], world.nowS);
  const waitsFor = waitingBasisOf([{ terms: offer }]);
  const { forecast, figures: quote } = quoteEmissions(prospect, TOKENS, waitsFor, PLACEABLE, job.deadlineS, world.nowS);
  const perKWh = (g: number | null | undefined): number | undefined =>
    g == null ? undefined : Math.round((1000 * g) / forecast!.energyWh);
  return {
    waitsFor,
    waits: placement.islands.length === 0,
    what: placement.what,
    method: quote.emissionsMethod,
    gPerKWh: perKWh(quote.gCO2e),
    atOnceGPerKWh: perKWh(quote.emissions?.oneMachineGCO2e),
  };
}

const CONSTANT = { averageG: series(475, 475, 'assumed') };

it('waits for a low marginal rate, which also applies to exportable solar power', () => {
  expect(scheduled({ marginalG: series(400, 100) }, undefined, SOLAR)).toMatchObject({
    ...{ waitsFor: 'marginal', waits: true },
    ...{ method: 'marginal', gPerKWh: 100, atOnceGPerKWh: 400 },
  });
});

it('waits for a low average intensity, and prefers it to a price', () => {
  expect(scheduled({ averageG: series(400, 100) }, series(0.1, 0.5))).toMatchObject({
    ...{ waitsFor: 'average', waits: true },
    ...{ method: 'location-based', gPerKWh: 100, atOnceGPerKWh: 400 },
  });
});

it.each([
  [0.4, 0.1],
  [4_000, 1_000],
  [-0.01, -0.2],
])('waits for a price to fall from %f to %f, and does not report that as lower emissions', (night, day) => {
  const result = scheduled(CONSTANT, series(night, day));
  expect(result).toMatchObject({ waitsFor: 'price', waits: true, gPerKWh: 475, atOnceGPerKWh: 475 });
  expect(result.what).toMatch(/^(?!.*gCO2e).*electricity prices/);
});

it.each([
  ['solar', CONSTANT, 475],
  ['average', { averageG: series(300, 300) }, 300],
])('waits for solar surplus with the basis %s', (waitsFor, figures, atOnceGPerKWh) => {
  expect(scheduled(figures, undefined, SOLAR)).toMatchObject({
    ...{ waitsFor, waits: true },
    ...{ method: 'location-based', gPerKWh: 41, atOnceGPerKWh },
  });
});

it("waits for the sun of a home without a meter, and quotes the forecast's error", () => {
  expect(scheduled(CONSTANT, undefined, SOLAR, [])).toMatchObject({
    ...{ waitsFor: 'solar', waits: true },
    gPerKWh: expect.toSatisfy((rate) => rate > 50 && rate < 300),
  });
});

it("offers the intensity that follows from the grid share on an unmetered home's page", () => {
  const location = { latitudeDeg: 48, longitudeDeg: 0, timeZone: 'UTC' };
  const site = siteSchema.parse({ location, solar: SOLAR, policy: { mode: 'sun', unmeteredMarginPercent: 0 } });
  const midnightMs = Date.UTC(2027, 2, 20);
  const { mid } = forecastToday(site, midnightMs)!.gridShare as { readonly mid: number };
  const machine = { tokensPerS: 1, accelerator: null, region: null, uplinkMbitPerS: null, attributes: {} };
  const { windows } = offerOf(site, { ...machine, prices: pricesSchema.parse({}) }, midnightMs)!;
  expect(mid).toBeGreaterThan(0.1);
  // A window leaves out the half hours at its edges with little training.
  expect(Math.abs(windows[0]!.gPerKWh - (41 * (1 - mid) + 475 * mid))).toBeLessThan(10);
});

it.each([
  ['a constant and a flat tariff', CONSTANT, series(0.3, 0.3)],
  ['a source that is down', {}, undefined],
])('starts at once with %s, and says that waiting buys nothing', (_, figures, price) => {
  expect(scheduled(figures, price)).toEqual({
    ...{ waitsFor: 'none', waits: false, what: expect.stringContaining(WAITING_TEXT.none) },
    ...{ method: 'location-based', gPerKWh: 475, atOnceGPerKWh: undefined },
  });
});
