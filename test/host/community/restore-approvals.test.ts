import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { InvitedMachine, MachineList } from '../../../src/api-schemas/machines.ts';
import { backUpHost, restoreHost } from '../../../src/host/backup/single-host.ts';
import { machineCodeIn } from '../../../src/market/agents/machine-link.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { newIdentity } from '../../../src/protocol/identity.ts';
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
