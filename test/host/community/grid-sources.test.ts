/** The operator's grid sources: a real server and providers' clients, against local stand-ins of the services. */
import { globSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { OfferedEmissions } from '../../../src/coordinator/run/market/offer-emissions.ts';
import { watchGrid } from '../../../src/energy/provider/inputs/grid-data.ts';
import { siteSchema } from '../../../src/energy/site/site-schema.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { readGridSources } from '../../../src/host/community/grid-sources.ts';
import { takeSnapshot } from '../../../src/host/community/snapshot.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { json, localService } from '../../energy/sources/local-service.ts';
import { startMidas } from '../../energy/sources/midas-stand-in.ts';
import { startCommunity } from './server.ts';

const service = localService();
const PASSWORD = 'the-operators-password';
const TOKEN = 'the-session-token';
const HOMES = {
  berlin: { latitudeDeg: 52.4711, longitudeDeg: 13.3907 },
  munich: { latitudeDeg: 48.14, longitudeDeg: 11.58 },
  paris: { latitudeDeg: 48.86, longitudeDeg: 2.35 },
  sacramento: { latitudeDeg: 38.58, longitudeDeg: -121.49 },
  tokyo: { latitudeDeg: 35.69, longitudeDeg: 139.69 },
};

function fileWith(sources: unknown): string {
  writeFileSync(path.join(service.folder, 'key.txt'), `${PASSWORD}\n`);
  writeFileSync(path.join(service.folder, 'grid.yaml'), JSON.stringify({ sources }));
  return path.join(service.folder, 'grid.yaml');
}
const wattTime = () => ({ kind: 'watttime', baseUrl: service.baseUrl, user: 'coop', token: { file: 'key.txt' } });

/** The endpoints and parameters are those of WattTime/watttime-python-client. The plan lacks Japan. */
function serveWattTime(): void {
  service.reply = (request, response) => {
    const { pathname, searchParams } = new URL(request.url!, 'http://stand-in');
    const expected = pathname === '/login' ? `Basic ${btoa(`coop:${PASSWORD}`)}` : `Bearer ${TOKEN}`;
    if (request.headers.authorization !== expected) return void response.writeHead(401).end();
    if (pathname === '/login') return json({ token: TOKEN })(request, response);
    const longitude = Number(searchParams.get('longitude'));
    if (pathname === '/v3/region-from-loc')
      return json({ region: longitude > 100 ? 'JP_TK' : longitude > 7 ? 'DE' : 'FR' })(request, response);
    const region = searchParams.get('region')!;
    const value = { DE: 2_000, FR: 1_000 }[region];
    if (value === undefined) return void response.writeHead(403).end();
    const firstMs = Date.now() - (Date.now() % 300_000);
    const data = Array.from({ length: 288 }, (_, i) => ({ point_time: new Date(firstMs + i * 300_000), value }));
    json({ data, meta: { region, units: 'lbs_co2_per_mwh' } })(request, response);
  };
}

async function serverWith(sources: unknown[], providers: 'open' | 'approved' = 'open') {
  const gridSources = sources.length === 0 ? [] : readGridSources(fileWith(sources), [], {});
  const logged: string[] = [];
  const server = await startCommunity(
    { gridSources, providers },
    { emit: (_, line) => void logged.push(JSON.stringify(line)) },
  );
  onTestFinished(() => server.close());
  const traffic: unknown[] = [];
  let homes = 0;
  async function offerOf(location: object, grid: object = {}) {
    const [site, said] = [siteSchema.parse({ location, grid }), [] as string[]];
    const folder = path.join(server.folder, `home-${homes++}`);
    const client = await MarketClient.open(server.url, await newIdentity());
    const offered = new OfferedEmissions(
      folder,
      (sentence) => said.push(sentence),
      async (place) => {
        const answer = await client.gridRates(place);
        traffic.push(place, answer);
        return answer;
      },
    );
    await offered.fresh(site);
    const emissions = offered.at(site, Date.now());
    offered.close();
    return { ...emissions, said, site, folder };
  }
  return { server, logged, traffic, offerOf };
}

it("gives each home its own region's rates, and keeps the key", async () => {
  serveWattTime();
  const midas = await startMidas((_, region) => (region === 'SMUD' ? 123 : 999));
  const { server, logged, traffic, offerOf } = await serverWith([{ kind: 'midas', baseUrl: midas.url }, wattTime()]);

  const berlin = await offerOf(HOMES.berlin);
  // 2,000 lb/MWh.
  expect(berlin).toMatchObject({
    signal: 'marginal',
    basis: 'marginal',
    nowGPerKWh: 907,
    grid: 'WattTime DE, marginal',
  });
  expect(berlin.said).toEqual([expect.stringMatching(/the server supplies the grid rates for .*, DE \(WattTime DE/)]);
  expect(await offerOf(HOMES.munich)).toMatchObject({ nowGPerKWh: 907 });
  expect(await offerOf(HOMES.paris)).toMatchObject({ nowGPerKWh: 454 });
  expect(await offerOf(HOMES.berlin, { zone: 'FR' })).toMatchObject({ nowGPerKWh: 454 });
  expect(await offerOf(HOMES.sacramento)).toMatchObject({ nowGPerKWh: 123 });
  const tokyo = await offerOf(HOMES.tokyo);
  expect(tokyo).toMatchObject({ basis: 'none', said: [expect.stringMatching(/no grid rates for .*, JP: its source/)] });
  expect(logged.join('\n')).toContain('no access to the region JP_TK');

  // An island's energy log uses the rates. The owner's policy does not.
  const grid = await watchGrid(berlin.site, berlin.folder, () => {});
  grid.close();
  expect([grid.marginal(Date.now())?.gPerKWh, grid.intensityGPerKWh(Date.now())]).toEqual([907.2, 475]);

  await takeSnapshot(server.runs, path.join(server.folder, 'backups'));
  const files = globSync(['**/*', '**/.*/**/*'], { cwd: server.folder }).map((file) => path.join(server.folder, file));
  expect(files.join()).toMatch(/sqlite/);
  const written = files.filter((file) => statSync(file).isFile()).map((file) => readFileSync(file, 'latin1'));
  const all = [...written, JSON.stringify([traffic, logged])].join();
  for (const secret of [PASSWORD, btoa(`coop:${PASSWORD}`), TOKEN]) expect(all.includes(secret)).toBe(false);
  expect(JSON.stringify(traffic)).not.toContain('52.4711');
});

it("asks Electricity Maps for a home's zone, and keeps an owner's own figure", async () => {
  service.reply = (request, response) =>
    json({ zone: 'DE', carbonIntensity: 300, datetime: new Date(Date.now() - (Date.now() % 3_600_000)) })(
      request,
      response,
    );
  const { offerOf } = await serverWith([
    { kind: 'electricity-maps', baseUrl: service.baseUrl, token: { file: 'key.txt' } },
  ]);
  expect(await offerOf(HOMES.munich)).toMatchObject({ signal: 'average', basis: 'average', nowGPerKWh: 300 });
  expect(service.asked[0]).toBe('/v3/carbon-intensity/latest?lat=48.14&lon=11.58');
  expect(await offerOf(HOMES.munich, { intensity: { kind: 'constant', gPerKWh: 20 } })).toMatchObject({
    nowGPerKWh: 20,
  });
});

it('tells a server without a source no place, and an unapproved machine no rates', async () => {
  const plain = await serverWith([]);
  expect(await plain.offerOf(HOMES.berlin)).toMatchObject({ basis: 'none', said: [] });
  expect(plain.traffic).toEqual([{}, { hasSource: false }]);
  const closed = await serverWith([wattTime()], 'approved');
  expect((await closed.offerOf(HOMES.berlin)).said.join()).toContain('the operator has not approved this machine');
  expect(service.asked).toEqual([]);
});

it('refuses a file that would leak or lacks its key, or names one region for all homes', () => {
  const read =
    (source: object, exposed: string[] = []) =>
    () =>
      readGridSources(fileWith([source]), exposed, {});
  expect(read(wattTime(), [service.folder])).toThrow(/key of watttime is in .*backups copy or tenants can read/);
  mkdirSync(`${service.folder}/runs`);
  expect(read(wattTime(), [`${service.folder}/runs`])).not.toThrow();
  expect(read({ ...wattTime(), token: { env: 'UNSET' } })).toThrow(/no token in the variable UNSET/);
  expect(read({ ...wattTime(), zone: 'DE' })).toThrow(/zone/);
  expect(read({ ...wattTime(), token: PASSWORD })).toThrow(
    expect.objectContaining({ message: expect.not.stringContaining(PASSWORD) }),
  );
});
