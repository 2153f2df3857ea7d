/** Submitted runs with real island, order and provider processes. Too slow for the default suite. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { loadOrCreateIdentity } from '../../src/coordinator/config/identity-file.ts';
import { Grants } from '../../src/host/auth/grants.ts';
import { RunHost } from '../../src/host/host.ts';
import { MarketClient } from '../../src/market/agents/market-client.ts';
import { ROOT, scratch, start } from '../e2e/command.ts';
import { ALWAYS } from '../e2e/on-market.ts';
import { hostOptions } from '../host/host-options.ts';

const WAIT = { timeout: 500_000, interval: 250 };
const fileOf = (steps: number | 'endless'): string =>
  `data: { table: iris/iris.csv, target: species }\nislands: 1\nstop: { steps: ${steps} }`;

function hostIn(folder: string): () => Promise<RunHost> {
  vi.stubEnv('HELIOTROPE_HOME', path.join(folder, 'tenant'));
  onTestFinished(() => void vi.unstubAllEnvs());
  const change = { dataRoots: [path.join(ROOT, 'data')], hasMarket: true, gatherS: 3_600 };
  return () => RunHost.open(hostOptions(path.join(folder, 'runs'), change));
}
const lineOf = async (host: RunHost) => (await host.list())[0]!;

it('restarts local islands with the host', async () => {
  const folder = scratch();
  const open = hostIn(folder);
  let host = await open();
  onTestFinished(() => host.close());
  await host.submit({ name: 'iris', file: fileOf('endless'), on: { kind: 'local' } });
  expect((await lineOf(host)).standing.fix).toBeNull();
  await expect.poll(async () => (await lineOf(host)).runStep, WAIT).toBeGreaterThan(0);
  await host.close();
  host = await open();
  await host.resumeAll();
  const { runStep } = await lineOf(host);
  await expect.poll(async () => (await lineOf(host)).runStep, WAIT).toBeGreaterThan(runStep);
  await (await host.find('iris'))!.act({ kind: 'stop' });
  await expect.poll(() => host.hosted('iris')!.stage.kind, WAIT).toBe('over');
  expect(existsSync(path.join(folder, 'runs/iris/model.safetensors'))).toBe(true);
}, 900_000);

it('rents an island, pays its provider, and refunds the rest of the budget', async () => {
  const folder = scratch();
  const host = await hostIn(folder)();
  onTestFinished(() => host.close());
  const clientOf = async (who: string) =>
    MarketClient.open(host.marketUrl, await loadOrCreateIdentity(path.join(folder, who, 'market.key')));
  const [tenant, provider] = [await clientOf('tenant'), await clientOf('provider')];
  const terms = { kind: 'token', name: 'test', role: 'operator', run: null, island: null, forS: 3_600 } as const;
  const command = { kind: 'top-up', account: tenant.identity.publicKey, amountMicro: 10e6, reference: 'cash' };
  await fetch(`${host.marketUrl}/v1/market/operator/commands`, {
    method: 'POST',
    headers: {
      authorization: `Bearer ${new Grants(path.join(folder, 'runs')).make(terms).secret}`,
      'content-type': 'application/json',
    },
    body: JSON.stringify({ id: 'cash', command }),
  });
  const offer = ['provide', '--market', host.marketUrl, '--threads', '1', '--price', '1', ...ALWAYS];
  const { child } = start(offer, folder, { HELIOTROPE_HOME: path.join(folder, 'provider') });
  onTestFinished(() => void child.kill('SIGKILL'));
  await host.submit({ name: 'iris', file: fileOf(20), on: { kind: 'market', budget: '5' } });
  await expect.poll(async () => (await lineOf(host)).state, WAIT).toBe('finished');
  await expect.poll(async () => (await tenant.mine()).funds.availableMicro, WAIT).toBeGreaterThan(5e6);
  expect((await provider.mine()).leases[0]!.billedMicro).toBeGreaterThan(0);
}, 900_000);
