/**
 * A local stand-in for MIDAS 2.0. It follows:
 * - california-energy-commission/MIDAS, README.md (sections 5.2 and 11) and appendix-f.md: the request, the eleven rate
 *   ids, the fields, the unit, and a 72-hour window from midnight Pacific time that is written in UTC;
 * - grid-coordination/midas-api-specs, CHANGELOG.md 2.0.0: the live service answers an unknown id with 404 and `detail`;
 * - grid-coordination/python-midas, src/midas/client.py: a client sends the same query, without a token.
 */
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { onTestFinished } from 'vitest';

export const STEP_MS = 300_000;

/** Appendix F's table: the last part of the rate id, and WattTime's balancing authority code. */
export const DOCUMENTED_REGIONS: Readonly<Record<string, string>> = {
  PACW: 'SGIP_PACW',
  SDGE: 'SGIP_CAISO_SDGE',
  PGE: 'SGIP_CAISO_PGE',
  P2: 'SGIP_BANC_P2',
  TID: 'SGIP_TID',
  SMUD: 'SGIP_BANC_SMUD',
  IID: 'SGIP_IID',
  NVENERGY: 'SGIP_NVENERGY',
  WALC: 'SGIP_WALC',
  SCE: 'SGIP_CAISO_SCE',
  LADWP: 'SGIP_LADWP',
};

function pacificMidnightMs(nowMs: number): number {
  const dateOf = (atMs: number): string =>
    new Date(atMs).toLocaleDateString('en-CA', { timeZone: 'America/Los_Angeles' });
  const summer = Date.parse(`${dateOf(nowMs)}T07:00Z`);
  return dateOf(summer) === dateOf(nowMs) ? summer : summer + 3_600_000;
}

/** g/kWh; undefined leaves the row out. */
export type RateAt = (atMs: number, region: string) => number | null | undefined;

export function midasResponse(region: string, nowMs: number, rateAt: RateAt) {
  const firstMs = pacificMidnightMs(nowMs);
  const rows = Array.from({ length: 864 }, (_, i) => firstMs + i * STEP_MS).flatMap((atMs) => {
    const [start, end] = [new Date(atMs).toISOString(), new Date(atMs + STEP_MS - 1_000).toISOString()];
    const [Value, day] = [rateAt(atMs, region), new Date(atMs).getUTCDay() || 7];
    if (Value === undefined) return [];
    return {
      ...{ ValueName: 'Realtime SGIP GHG Emission', DateStart: start.slice(0, 10), DateEnd: end.slice(0, 10) },
      ...{ DayStart: day, DayEnd: day, TimeStart: start.slice(11, 19), TimeEnd: end.slice(11, 19) },
      ...{ Unit: 'g/kWh CO2', Value },
    };
  });
  return {
    RateID: `USCA-SGIP-MOER-${region}`,
    SystemTime_UTC: new Date(nowMs).toISOString(),
    RateName: `${DOCUMENTED_REGIONS[region]} Realtime GHG Emissions`,
    RateType: 'Greenhouse Gas emissions',
    ...{ Sector: null, API_Url: 'https://sgipsignal.com', RatePlan_Url: null, EndUse: null },
    ...{ AltRateName1: null, AltRateName2: null, SignupCloseDate: null },
    SignalType: 'Greenhouse Gas Emissions',
    Description: 'Realtime WattTime SGIP Green House Gas (GHG) Emission Signals',
    ValueInformation: rows,
  };
}

export const midasReply =
  (nowMs: () => number, rateAt: RateAt) =>
  (request: http.IncomingMessage, response: http.ServerResponse): void => {
    const { pathname, searchParams } = new URL(request.url!.toLowerCase(), 'http://stand-in');
    const id = (searchParams.get('id') ?? '').toUpperCase();
    const region = id.replace('USCA-SGIP-MOER-', '');
    const send = (status: number, body: object): void =>
      void response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
    if (pathname !== '/api/valuedata') return send(404, { detail: 'Not Found' });
    if (searchParams.get('querytype') !== 'realtime') return send(400, { detail: 'Invalid QueryType' });
    if (region === id || !Object.hasOwn(DOCUMENTED_REGIONS, region))
      return send(404, { detail: `RIN not found: ${id}` });
    send(200, midasResponse(region, nowMs(), rateAt));
  };

/** Serves until the test ends. */
export async function startMidas(rateAt: RateAt, nowMs: () => number = Date.now) {
  const asked: string[] = [];
  const server = http.createServer((request, response) => {
    asked.push(request.url!);
    if (midas.isDown) response.writeHead(503).end();
    else midasReply(nowMs, rateAt)(request, response);
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  onTestFinished(() => {
    server.closeAllConnections();
    server.close();
  });
  const midas = { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, asked, isDown: false };
  return midas;
}
