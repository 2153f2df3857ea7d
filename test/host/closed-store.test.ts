import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Runs } from '../../src/coordinator/run/views/run-source.ts';
import { RunHost } from '../../src/host/host.ts';
import { apiOver, newRuns } from './api/fixtures.ts';
import { hostOptions } from './host-options.ts';

const FILE = [
  'data: { table: rows.csv, target: y }',
  'model: { architecture: mlp, hidden: [4] }',
  'batch: 4',
  'islands: 1',
  'publish: { page: { checkpoints: false } }',
].join('\n');
const ROUTES = ['quality', 'curve', 'energy', 'events', 'timeline', 'replay', 'checkpoints'];

it('asks to retry a request that found a live run just before its store closed, and logs no fault', async () => {
  const runs = newRuns();
  const rows = Array.from({ length: 100 }, (_, i) => `${i / 7},${i < 50 ? 'low' : 'high'}`);
  writeFileSync(path.join(runs, 'rows.csv'), ['x,y', ...rows].join('\n'));
  const host = await RunHost.open(hostOptions(runs, { dataRoots: [runs] }));
  onTestFinished(() => host.close());
  await host.submit({ file: FILE, name: 'sun' });
  const live = (await host.find('sun'))!;
  await live.act({ kind: 'pause' });

  let find: Runs['find'] = async () => live;
  const { ask, as, faults } = apiOver(runs, { runs: { find: (run) => find(run) } as Runs });
  const operator = as('operator');
  for (const route of ROUTES) {
    const response = await operator(`/v1/runs/sun/${route}`);
    expect([route, response.status, response.headers.get('retry-after')]).toEqual([route, 503, '1']);
  }
  expect((await ask('/v1/public/sun')).status).toBe(503);

  find = (run) => host.find(run);
  for (const route of ROUTES) expect([route, (await operator(`/v1/runs/sun/${route}`)).status]).toEqual([route, 200]);
  expect(faults).toEqual([]);
});
