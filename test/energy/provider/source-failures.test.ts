import path from 'node:path';
import { expect, it } from 'vitest';
import { overviewLines } from '../../../src/cli/provide/overview-text.ts';
import { watchGrid } from '../../../src/energy/provider/inputs/grid-data.ts';
import { OverviewReader } from '../../../src/energy/provider-page/overview.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';
import { readSourceFailures } from '../../../src/energy/sources/source-failures.ts';
import { json, localService, NOW } from '../sources/local-service.ts';

const service = localService();
const MINUTE_MS = 60_000;

it('shows in the status that MIDAS is unreachable, until no process asks it any more', async () => {
  service.reply = (request) => request.socket.destroy();
  const site = parseSite(
    `location: { latitudeDeg: 38, longitudeDeg: -122 }
policy: { mode: always }
grid: { intensity: { kind: midas, region: PGE, baseUrl: "${service.baseUrl}" } }`,
    'site.yaml',
  );
  (await watchGrid(site, service.folder, () => {})).close();
  const overview = new OverviewReader(site, service.folder).read({ status: undefined }, Date.now());
  expect(overviewLines(overview)).toContainEqual(expect.stringMatching(/^Warning: +MIDAS at \S+ cannot be reached/));
  expect(readSourceFailures(path.join(service.folder, 'sources'), Date.now() + 10 * MINUTE_MS)).toEqual([]);
});

it('keeps a failure through the backoff, and drops it when the service answers', async () => {
  service.reply = (_, response) => response.writeHead(503, { 'retry-after': '3600' }).end();
  const sources = service.open({ intensity: { kind: 'gb-carbon-intensity', baseUrl: service.baseUrl } });
  const failuresAfter = async (minutes: number): Promise<readonly string[]> => {
    service.nowMs = NOW + minutes * MINUTE_MS;
    await sources.intensity(service.nowMs, service.nowMs + 30 * MINUTE_MS);
    return readSourceFailures(service.folder, service.nowMs);
  };
  for (const minutes of [0, 30]) expect(await failuresAfter(minutes)).toEqual([expect.stringContaining('HTTP 503')]);
  expect(service.asked).toHaveLength(1);
  service.reply = json({ data: [{ from: '2026-03-10T13:00Z', intensity: { forecast: 100 } }] });
  await failuresAfter(59);
  expect(await failuresAfter(60)).toEqual([]);
});
