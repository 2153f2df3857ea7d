import { mkdtempSync, rmSync } from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { fallbackNotice, watchGrid } from '../../../src/energy/provider/inputs/grid-data.ts';
import { siteSchema } from '../../../src/energy/site/site-schema.ts';
import { startMidas } from '../sources/midas-stand-in.ts';

it('logs once when a fallback source takes over, and once when it ends', () => {
  const said: string[] = [];
  const notice = fallbackNotice('carbon intensity', (sentence) => said.push(sentence));
  const service = { quality: 'modelled', method: 'GB Carbon Intensity API, average' } as const;
  const constant = { quality: 'assumed', method: '200 g/kWh for all hours' } as const;
  notice(service);
  expect(said).toEqual([]);
  notice({ ...constant, insteadOf: 'it says 500' });
  notice({ ...constant, insteadOf: 'it says 503' });
  expect(said).toEqual(['carbon intensity: falling back to 200 g/kWh for all hours (assumed).']);
  notice(undefined);
  notice(service);
  expect(said.slice(1)).toEqual([
    'carbon intensity is not known.',
    'carbon intensity comes from GB Carbon Intensity API, average again.',
  ]);
});

it('a site logs the fallback when its source fails', async () => {
  const server = http.createServer((_, response) => response.writeHead(503).end());
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const folder = mkdtempSync(path.join(tmpdir(), 'grid-now-'));
  const said: string[] = [];
  const site = siteSchema.parse({
    location: { latitudeDeg: 51.5, longitudeDeg: -0.1 },
    grid: {
      intensity: {
        kind: 'gb-carbon-intensity',
        baseUrl: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
        fallback: [{ kind: 'constant', gPerKWh: 200 }],
      },
    },
  });
  const grid = await watchGrid(site, folder, (sentence) => said.push(sentence));
  grid.close();
  server.close();
  rmSync(folder, { recursive: true });
  expect(said.join('\n')).toMatch(/503[\s\S]*carbon intensity: falling back to 200 g\/kWh for all hours \(assumed\)\./);
});

it('has the live rate after waking, and retries if the network is not up yet', async () => {
  // As in a suspend, the wall clock advances and the timers do not.
  vi.useFakeTimers({ toFake: ['Date'], now: Date.parse('2026-07-01T18:01Z') });
  const midas = await startMidas((atMs) => (atMs <= Date.now() ? new Date(atMs).getUTCHours() : 400));
  const folder = mkdtempSync(path.join(tmpdir(), 'grid-now-'));
  const said: string[] = [];
  const site = siteSchema.parse({
    location: { latitudeDeg: 36.7, longitudeDeg: -119.8 },
    grid: { intensity: { kind: 'midas', region: 'PGE', baseUrl: midas.url } },
  });
  const grid = await watchGrid(site, folder, (sentence) => said.push(sentence));
  onTestFinished(() => {
    grid.close();
    vi.useRealTimers();
    rmSync(folder, { recursive: true });
  });
  const rateAt = async (time: string): Promise<number | undefined> => {
    vi.setSystemTime(Date.parse(`2026-07-01T${time}Z`));
    await grid.fresh();
    return grid.marginal(Date.now())?.gPerKWh;
  };
  expect([await rateAt('18:02'), await rateAt('19:36')]).toEqual([18, 19]);
  midas.isDown = true;
  expect(await rateAt('21:00')).toBe(400);
  midas.isDown = false;
  expect(await rateAt('21:01')).toBe(21);
  expect(midas.asked).toHaveLength(4);
  expect(said).toEqual([
    expect.stringContaining('HTTP 503'),
    expect.stringContaining('using the forecast of 2026-07-01T19:36'),
    'carbon intensity comes from MIDAS PGE, marginal again.',
  ]);
});
