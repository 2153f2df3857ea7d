import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { EndedRuns } from '../../src/coordinator/run/views/ended-runs.ts';
import type { Runs } from '../../src/coordinator/run/views/run-source.ts';
import { removeRunFolder } from '../../src/coordinator/run-folder/run-secrets.ts';
import type { Cluster } from '../../src/host/failover/cluster.ts';
import { RunHost } from '../../src/host/host.ts';
import { apiOver, newRuns, writeRun } from './api/fixtures.ts';
import { hostOptions } from './host-options.ts';

/** Requests about a run that another request or host removes meanwhile. */

const NOT_FOUND = { code: 'HELIO-1005', what: 'There is no run sun.' };

describe('a run that is removed', () => {
  it.each([true, false])('while its folder is opened is not found (stored history: %s)', async (stored) => {
    const runs = newRuns();
    const folder = await writeRun(runs, 'sun', { stored, summary: true });
    const finding = new EndedRuns(runs).find('sun');
    removeRunFolder(folder);
    expect(await finding).toBeUndefined();
  });

  it.each(['file', 'curve', 'events', 'timeline', 'checkpoints', 'checkpoints/final/hf'])(
    'while /%s is read gives 404, and no fault is logged',
    async (route) => {
      const runs = newRuns();
      const folder = await writeRun(runs, 'sun', { stored: true, summary: true });
      const ended = new EndedRuns(runs);
      const find: Runs['find'] = (run) => ended.find(run).finally(() => removeRunFolder(folder));
      const { as, faults } = apiOver(runs, { runs: { find } as Runs });
      const response = await as('operator')(`/v1/runs/sun/${route}`);
      expect([response.status, faults]).toEqual([404, []]);
      expect(await response.json()).toMatchObject({ code: NOT_FOUND.code, detail: NOT_FOUND.what });
    },
  );
});

const FILE = 'data: { table: rows.csv, target: y }\nmodel: { architecture: mlp, hidden: [4] }\nbatch: 4\nislands: 1\n';

/** A host with the paused run `sun`. Its database finishes a removal when the test resolves `removed`. */
async function pausedRun() {
  const runs = newRuns();
  const rows = Array.from({ length: 100 }, (_, i) => `${i / 7},${i < 50 ? 'low' : 'high'}`);
  writeFileSync(path.join(runs, 'rows.csv'), ['x,y', ...rows].join('\n'));
  const [removing, removed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const nothing = (): undefined => undefined;
  const cluster = {
    ...{ held: new Map(), peers: [], whyNotReady: null, options: { runs } },
    ...{ given: nothing, tellPlace: nothing, hear: nothing, end: nothing, shareCertificate: nothing },
    add: async () => undefined,
    fetch: async () => false,
    lines: async () => [],
    remove: () => {
      removing.resolve();
      return removed.promise;
    },
  } as unknown as Cluster;
  const host = await RunHost.open(hostOptions(runs, { dataRoots: [runs], cluster }));
  onTestFinished(() => host.close());
  await host.submit({ file: FILE, name: 'sun' });
  await (await host.find('sun'))!.act({ kind: 'pause' });
  return { host, folder: path.join(runs, 'sun'), found: (await host.find('sun'))!, removing, removed };
}

describe('a command on a run that was found earlier', () => {
  it('is refused while the run is being removed, and a submission of that name waits', async () => {
    const { host, found, removing, removed } = await pausedRun();
    const removal = found.act({ kind: 'remove' });
    await removing.promise;
    const submission = host.submit({ file: FILE, name: 'sun' });
    for (const kind of ['resume', 'stop', 'remove'] as const)
      await expect(found.act({ kind })).rejects.toMatchObject(NOT_FOUND);
    expect([await host.find('sun'), await host.list()]).toEqual([undefined, []]);
    removed.resolve();
    await Promise.all([removal, submission]);
    expect(host.hosted('sun')?.stage.kind).toBe('live');
  });

  it('is refused once its folder is gone, without marking the run as failed', async () => {
    const { host, folder, found } = await pausedRun();
    removeRunFolder(folder);
    await expect(found.act({ kind: 'resume' })).rejects.toMatchObject(NOT_FOUND);
    expect(host.hosted('sun')?.stage.kind).toBe('paused');
  });

  it('neither removes nor restarts a run that is being resumed', async () => {
    const { host, folder, found, removed } = await pausedRun();
    removed.resolve();
    const [resume, ...others] = await Promise.allSettled(
      (['resume', 'remove', 'resume'] as const).map((kind) => found.act({ kind })),
    );
    expect(resume).toMatchObject({ status: 'fulfilled' });
    for (const other of others) expect(other).toMatchObject({ reason: { code: 'HELIO-1006' } });
    expect([existsSync(folder), host.hosted('sun')?.stage.kind]).toEqual([true, 'live']);
  });
});
