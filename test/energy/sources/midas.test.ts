/** The sources of the expected requests and responses are named in midas-stand-in.ts. */
import { expect, it } from 'vitest';
import { MIDAS_REGIONS } from '../../../src/energy/grid/regions.ts';
import { HOUR_MS, valueAt } from '../../../src/energy/series.ts';
import { json, localService, NOW } from './local-service.ts';
import { DOCUMENTED_REGIONS, midasReply, midasResponse, type RateAt, STEP_MS } from './midas-stand-in.ts';

const service = localService();

function open(region = 'PGE', more: object = {}) {
  const sources = service.open({ intensity: { kind: 'midas', region, baseUrl: service.baseUrl, ...more } });
  return () => sources.intensity(service.nowMs, service.nowMs + 48 * HOUR_MS);
}
const serve = (rateAt: RateAt): void => {
  service.reply = midasReply(() => service.nowMs, rateAt);
};

it('asks for each documented region, without credentials', async () => {
  const regions = Object.keys(DOCUMENTED_REGIONS);
  expect([...MIDAS_REGIONS].sort()).toEqual(regions.toSorted());
  service.reply = (request, response) => {
    if (request.headers.authorization !== undefined) return void response.writeHead(401).end();
    midasReply(
      () => NOW,
      (_, region) => 100 + regions.indexOf(region),
    )(request, response);
  };
  for (const [i, region] of regions.entries()) expect(valueAt((await open(region)()).marginalG!, NOW)).toBe(100 + i);
  // The example of appendix G.
  expect(service.asked).toContain('/api/valuedata?ID=USCA-SGIP-MOER-SMUD&QueryType=realtime');
});

it('reads the times of a live response as UTC, and its values as g/kWh', async () => {
  // Times and values of grid-coordination/midas-api-specs, apis/value-data/examples/moer-realtime-sample.json.
  const row = (TimeStart: string, Value: number) => ({ DateStart: '2026-06-22', TimeStart, Unit: 'g/kWh CO2', Value });
  const ValueInformation = [row('07:10:00', 643.1940171576185), row('07:15:00', 633.5256452505812)];
  service.reply = json({ RateID: 'USCA-SGIP-MOER-PGE', ValueInformation });
  service.nowMs = Date.parse('2026-06-22T00:12-07:00');
  const { marginalG, averageG } = await open()();
  expect(averageG).toBeUndefined();
  expect(valueAt(marginalG!, Date.parse('2026-06-22T00:14:59-07:00'))).toBeCloseTo(643.194, 3);
  expect(valueAt(marginalG!, Date.parse('2026-06-22T00:15-07:00'))).toBeCloseTo(633.526, 3);
});

it('asks once in every five minutes of the clock, and then has the live rate instead of its forecast', async () => {
  serve((atMs) => (atMs <= service.nowMs ? 0 : 400));
  const read = open();
  service.nowMs = NOW + STEP_MS - 2_000;
  await read();
  service.nowMs += 1_000;
  expect(valueAt((await read()).marginalG!, NOW + STEP_MS)).toBe(400);
  service.nowMs += 1_000;
  expect(valueAt((await read()).marginalG!, NOW + STEP_MS)).toBe(0);
  expect(service.asked).toHaveLength(2);
});

it("shares a response between a home's processes", async () => {
  serve(() => 100);
  const readers = [open(), open()];
  for (const _ of [1, 2]) {
    for (const read of readers) await read();
    service.nowMs += STEP_MS;
  }
  expect(service.asked).toHaveLength(2);
});

it('fills a short gap, leaves a long one unknown, and says both', async () => {
  const special = new Map<number, number | null | undefined>([
    [0, null],
    [1, -99_999],
    ...[5, 6, 7, 8].map((step) => [step, undefined] as const),
  ]);
  serve((atMs) => {
    const step = (atMs - NOW) / STEP_MS;
    return special.has(step) ? special.get(step) : 300 + step;
  });
  const { values, origin } = (await open()()).marginalG!;
  const gap = Number.NaN;
  expect([...values.slice(0, 10)]).toEqual([299, 299, 302, 303, 304, gap, gap, gap, gap, 309]);
  expect(origin.method).toBe('MIDAS PGE, marginal; 6 five-minute values missing, 2 of them filled');
});

it('uses its last forecast for six hours of an outage, then the fallback, and recovers', async () => {
  serve(() => 250);
  const read = open('PGE', { fallback: [{ kind: 'constant', gPerKWh: 200 }] });
  await read();
  service.reply = (_, response) => void response.writeHead(503).end();
  service.nowMs += 2 * HOUR_MS;
  expect((await read()).marginalG!.origin.insteadOf).toMatch(/120 min old.*HTTP 503/);
  service.nowMs += 5 * HOUR_MS;
  expect(await read()).toEqual({ averageG: expect.objectContaining({ stepMs: HOUR_MS }) });
  expect(service.said).toEqual([expect.stringMatching(/MIDAS at .* returned HTTP 503/)]);
  serve(() => 50);
  service.nowMs += HOUR_MS;
  expect(valueAt((await read()).marginalG!, service.nowMs)).toBe(50);
});

const VALID = midasResponse('PGE', NOW, () => 0.4);
const inKg = VALID.ValueInformation.map((row) => ({ ...row, Unit: 'kg/kWh CO2' }));

it.each([
  ["version 1's unit", { ...VALID, ValueInformation: inKg }, /Unit.*g\/kWh CO2/],
  ['another region', midasResponse('SCE', NOW, () => 1), /MOER-SCE, but USCA-SGIP-MOER-PGE was requested/],
  ['rates that end before now', midasResponse('PGE', NOW, (atMs) => (atMs < NOW ? 1 : undefined)), /stale: it ends at/],
  ['no rates', { ...VALID, ValueInformation: [] }, /stale: it is empty/],
  ['only impossible rates', midasResponse('PGE', NOW, () => -4), /no valid value\. The service may/],
  ['rates of next week', midasResponse('PGE', NOW + 7 * 24 * HOUR_MS, () => 1), /begins at 2026-03-17.*system clock/],
])('refuses %s', async (_, response, message) => {
  service.reply = json(response);
  expect(await open()()).toEqual({});
  expect(service.said).toEqual([expect.stringMatching(message)]);
});

it.each([400, 404, 410])('explains status %i as an unknown rate', async (status) => {
  service.reply = (_, response) => void response.writeHead(status).end('{"detail": "RIN not found"}');
  await open()();
  expect(service.said.join()).toContain(`does not know the rate USCA-SGIP-MOER-PGE (HTTP ${status})`);
});
