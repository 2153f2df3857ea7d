import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Invited, IssuedToken } from '../../../src/api/schemas/community.ts';
import type { InvitedMachine, MachineList } from '../../../src/api/schemas/machines.ts';
import { secretFile } from '../../../src/coordinator/run-folder/run-secrets.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { readLink } from '../../../src/exchange/protocol/invitation.ts';
import { Grants } from '../../../src/host/auth/grants.ts';
import { backUpHost, restoreHost } from '../../../src/host/backup/single-host.ts';
import { revokeIfMarked } from '../../../src/host/community/after-restore.ts';
import { takeSnapshot } from '../../../src/host/community/snapshot.ts';
import { machineCodeIn } from '../../../src/market/agents/machine-link.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { tryToJoin } from '../../coordinator/run/model-upload/scripted-island.ts';
import { runWarm } from '../../e2e/command.ts';
import { OFFER } from '../../market/world.ts';

import { Caller, invite, operatorOf, runFile, startCommunity, TEXT } from './server.ts';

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

it.each(['are at hand', 'are gone', 'are those of a new server'])(
  'revives no removed access if the replaced data %s',
  async (replaced) => {
    const server = await startCommunity();
    onTestFinished(() => server.close());
    const { operator, runs, url } = server;
    const [alice, bob, carol] = [
      await server.invite('alice'),
      await server.invite('bob'),
      await server.invite('carol'),
    ];
    const dave = await server.invite('dave');
    const { link } = await operator.ask<Invited>('POST', '/v1/tenants', { name: 'erin' });
    const ci = operatorOf(runs, url);
    await operator.ask('POST', '/v1/password', { password: 'the leaked password' });
    const backup = path.join(server.folder, 'backup');
    await server.restart(() => backUpHost(runs, backup, () => Promise.reject(new Error('no server runs')), NEVER));

    const [visitor, code] = [new Caller(url, ''), link.split('#open=')[1]];
    const erin = new Caller(url, (await visitor.ask<IssuedToken>('POST', '/v1/login', { code })).token);
    await operator.ask('DELETE', '/v1/tenants/alice/tokens', {});
    await operator.ask('PATCH', '/v1/tenants/bob', { isSuspended: true });
    await operator.ask('DELETE', '/v1/tenants/carol', {});
    await operator.ask('POST', '/v1/password', { password: 'a new and secret password' });
    new Grants(runs).revoke(ci.token.split('_')[1]!);

    const isKept = replaced === 'are at hand';
    if (replaced === 'are those of a new server') await server.restart(() => rmSync(runs, { recursive: true }));
    await server.restart(async () => {
      if (replaced === 'are gone') rmSync(runs, { recursive: true });
      const { stdout } = await runWarm(['community', 'restore', 'backup', '--replace', '--runs', runs], server.folder);
      expect(stdout.match(/(?<=Suspended.*: ).*/g)).toEqual(isKept ? ['bob', 'carol'] : null);
      expect(stdout.includes('the password are revoked')).toBe(!isKept);
    });
    const requests = {
      ...Object.fromEntries(
        Object.entries({ alice, bob, carol, dave, erin, ci, operator }).map(([name, caller]) => [
          name,
          caller.fetch('GET', '/v1/jobs'),
        ]),
      ),
      link: visitor.fetch('POST', '/v1/login', { code }),
      oldPassword: visitor.fetch('POST', '/v1/session/password', { password: 'the leaked password' }),
      newPassword: visitor.fetch('POST', '/v1/session/password', { password: 'a new and secret password' }),
    };
    const working: string[] = [];
    for (const [name, response] of Object.entries(requests)) if ((await response).ok) working.push(name);
    expect(working).toEqual(isKept ? ['dave', 'erin', 'operator', 'newPassword'] : []);
    const invitedAgain = await invite(operatorOf(runs, url), 'dave', {});
    expect(await invitedAgain.ask('GET', '/v1/tenant')).toMatchObject({ availableMicro: 10e6 });
  },
  300_000,
);

it('revives no link to a run of the operator that was used after the backup', async () => {
  const shared = mkdtempSync(path.join(tmpdir(), 'heliotrope-shared-'));
  writeFileSync(path.join(shared, 'text.txt'), TEXT);
  const server = await startCommunity({}, { dataRoots: [shared] });
  onTestFinished(() => server.close().finally(() => rmSync(shared, { recursive: true })));
  const { operator, runs } = server;
  const newLink = async (): Promise<string> =>
    (await operator.ask<{ link: string }>('POST', '/v1/runs/own/invitations', { uses: 1 })).link;
  await operator.ask('POST', '/v1/runs', { name: 'own', file: runFile() });
  const link = await newLink();
  const backup = path.join(server.folder, 'backup');
  await backUpHost(runs, backup, () => takeSnapshot(runs, server.folder), NEVER);
  const later = await newLink();
  expect([await tryToJoin(link, 'ada'), await tryToJoin(later, 'bob')]).toEqual(['welcome', 'welcome']);

  await server.restart(() => restoreHost(backup, runs, true, NEVER));
  await expect.poll(() => server.host.hosted('own')?.stage.kind, { timeout: 120_000 }).toBe('live');
  for (const used of [link, later])
    expect(await tryToJoin(used, 'eve')).toMatchObject({ what: expect.stringContaining('revoked') });
  // A failover loses the records of the last seconds.
  const file = secretFile(path.join(runs, 'own'), 'invitations.jsonl');
  const replica = readFileSync(file);
  const fresh = await newLink();
  writeFileSync(file, replica);
  const showsOffer = async (each: string): Promise<boolean> => {
    const { addresses, invitation } = readLink(each);
    return (await fetch(`http://${addresses[0]}/v1/runs/own/offer`, { headers: { 'x-invitation': invitation! } })).ok;
  };
  expect(await Promise.all([link, later, fresh].map(showsOffer))).toEqual([false, false, true]);
  expect(await tryToJoin(fresh, 'ada')).toBe('welcome');

  const restart = async (meanwhile?: () => Promise<unknown>): Promise<void> => {
    await server.restart(meanwhile);
    await expect.poll(() => server.host.hosted('own')?.stage.kind, { timeout: 120_000 }).toBe('live');
  };
  const [kept, unused] = [await newLink(), await newLink()];
  const second = path.join(server.folder, 'second');
  await backUpHost(runs, second, () => takeSnapshot(runs, server.folder), NEVER);
  await restart();
  expect(await tryToJoin(kept, 'cy')).toBe('welcome');
  await restart(() => restoreHost(second, runs, true, NEVER));
  expect(await tryToJoin(unused, 'eve')).toMatchObject({ what: expect.stringContaining('revoked') });
  expect(await tryToJoin(await newLink(), 'dan')).toBe('welcome');
}, 300_000);

it("keeps a restored replica's mark until the revocations are replicated", async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-replica-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const statements: string[] = [];
  const ask = async (sql: string) => [{ name: statements.push(sql) }];
  const given = { copy: 'copy', host: 'host', term: 2 };
  const run = { given, folder, copyLogs: () => Promise.reject(new Error('no database')) };
  await expect(revokeIfMarked(ask, run)).rejects.toThrow('no database');
  expect(statements.join()).not.toContain('DELETE');
  await revokeIfMarked(ask, { ...run, copyLogs: async () => {} });
  expect(statements.at(-1)).toContain('DELETE');
});
