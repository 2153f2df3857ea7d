import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Cluster } from '../../../src/host/failover/cluster.ts';
import { RunHost } from '../../../src/host/host.ts';
import { hostOptions } from '../host-options.ts';

/** A peer that no longer listens. */
const GONE = { host: 'a', name: 'process 1 on a', addresses: ['127.0.0.1:1'], fingerprint: null };

/** A host whose only peer was just killed. */
async function hostBeside(change: object) {
  const runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-gone-'));
  const cluster = {
    key: 'k',
    held: new Map(),
    peers: [],
    whyNotReady: null,
    whoHas: async () => undefined,
    isMoving: () => false,
    tellPlace: () => {},
    hear: () => {},
    end: async () => {},
    ...change,
  } as unknown as Cluster;
  const faults: unknown[] = [];
  const emit = (_: unknown, line: { readonly kind: string }) => void (line.kind === 'fault' && faults.push(line));
  const host = await RunHost.open(hostOptions(runs, { cluster, emit, isLasting: false }));
  onTestFinished(async () => {
    await host.close();
    rmSync(runs, { recursive: true, force: true });
  });
  const ask = (at: string) => fetch(`http://127.0.0.1:${host.address.listens.port}${at}`);
  return { ask, faults };
}

it.each([
  ['is not known to be gone', { whoHas: async () => GONE }],
  ['is gone, and no other has taken the run', { isMoving: () => true }],
])("tells an island to retry its data request, without logging a fault, when the run's host %s", async (_, change) => {
  const { ask, faults } = await hostBeside(change);
  const answer = await ask('/v1/runs/x-0123abcd/coordinator/data/rows');
  expect([answer.status, answer.headers.get('retry-after')]).toEqual([503, '1']);
  expect(await answer.json()).toEqual({ error: 'The run is moving to another host.' });
  expect(faults).toEqual([]);
});

it.each([
  ['is not known to be gone', { whoHas: async () => GONE }, /does not respond.*another takes over within seconds/],
  ['is gone', { isMoving: () => true }, /Another host should take over within seconds/],
])("tells an API client about the failover when the run's host %s", async (_, change, what) => {
  const { ask } = await hostBeside(change);
  const answer = await ask('/v1/runs/x');
  const { code, detail, remedy } = (await answer.json()) as Record<string, string>;
  expect([answer.status, code]).toEqual([503, 'HELIO-3005']);
  expect(`${detail} ${remedy}`).toMatch(what);
});
