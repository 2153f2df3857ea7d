import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Credential } from '../../../src/api-schemas/community.ts';
import type { InvitedMachine, MachineList } from '../../../src/api-schemas/machines.ts';
import { Grants } from '../../../src/host/auth/grants.ts';
import { backUpHost, restoreHost } from '../../../src/host/backup/single-host.ts';
import { machineCodeIn } from '../../../src/market/agents/machine-link.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { newIdentity } from '../../../src/protocol/identity.ts';
import { runWarm } from '../../e2e/command.ts';
import { OFFER } from '../../market/world.ts';
import { startCommunity } from './server.ts';

const NEVER = new AbortController().signal;

it('readmits no machine that was removed after the backup, by its key or by its invitation', async () => {
  const server = await startCommunity({ providers: 'approved' });
  onTestFinished(() => server.close());
  const { operator, runs } = server;
  const { link } = await operator.ask<InvitedMachine>('POST', '/v1/operator/machine-invitations', {
    name: 'lab',
    uses: 5,
  });
  const client = await MarketClient.open(server.url, await newIdentity());
  const enroll = (): Promise<string> => client.send({ kind: 'enroll', code: machineCodeIn(link)! });
  const isOnOffer = async (): Promise<boolean> => {
    await client.send({ kind: 'offer', offer: OFFER, showsAdmission: true });
    return (await client.look()).offers > 0;
  };
  await enroll();
  expect(await isOnOffer()).toBe(true);
  const backup = path.join(server.folder, 'backup');
  await server.restart(() => backUpHost(runs, backup, () => Promise.reject(new Error('no server runs')), NEVER));
  const { id } = (await operator.ask<MachineList>('GET', '/v1/operator/machines')).machines[0]!;
  await operator.fetch('DELETE', `/v1/operator/machines/${id}`, {});
  expect(await isOnOffer()).toBe(false);

  await server.restart(() => restoreHost(backup, runs, true, NEVER));
  await expect(enroll()).rejects.toThrow('revoked');
  expect(await isOnOffer()).toBe(false);
  await operator.ask('PATCH', `/v1/operator/machines/${id}`, { state: 'approved' });
  await server.restart();
  expect(await isOnOffer()).toBe(true);
}, 300_000);

it('names the people and tokens that have access again', async () => {
  const server = await startCommunity();
  onTestFinished(() => server.close());
  const { operator, runs } = server;
  const [alice] = [await server.invite('alice'), await server.invite('bob'), await server.invite('carol')];
  await server.invite('dave');
  const grants = new Grants(runs);
  const { grant } = grants.make({ kind: 'token', name: 'ci', role: 'operator', run: null, island: null, forS: 3_600 });
  const backup = path.join(server.folder, 'backup');
  await server.restart(() => backUpHost(runs, backup, () => Promise.reject(new Error('no server runs')), NEVER));
  const [token] = await alice.ask<Credential[]>('GET', '/v1/tenant/tokens');
  await alice.ask('DELETE', `/v1/tenant/tokens/${token!.id}`, {});
  await operator.ask('PATCH', '/v1/tenants/bob', { isSuspended: true });
  await operator.ask('DELETE', '/v1/tenants/carol', {});
  grants.revoke(grant.id);

  await server.restart(async () => {
    const { stdout } = await runWarm(['community', 'restore', 'backup', '--replace', '--runs', runs], server.folder);
    expect(stdout.match(/(?<=Has access again: ).*/g)).toEqual([
      `the token ${grant.id} (ci) of the host`,
      `the token ${token!.id} (${token!.name}) of alice`,
      'bob, who was removed or suspended',
      'carol, who was removed or suspended',
    ]);
  });
}, 300_000);
