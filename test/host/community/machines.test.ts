import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import type { TenantAccount } from '../../../src/api/schemas/community.ts';
import type { InvitedMachine, JobMachines, MachineList } from '../../../src/api/schemas/machines.ts';
import type { Sweep } from '../../../src/api/schemas/sweeps.ts';
import { rentFor } from '../../../src/cli/market/rent.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { readLink } from '../../../src/exchange/protocol/invitation.ts';
import type { CommunitySettings } from '../../../src/host/community/community.ts';
import { RunHost } from '../../../src/host/host.ts';
import { machineCodeIn } from '../../../src/market/agents/machine-link.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { takePart } from '../../coordinator/run/model-upload/scripted-island.ts';
import { startWarm } from '../../e2e/command.ts';
import { OFFER, WANTS } from '../../market/world.ts';
import { hostOptions } from '../host-options.ts';
import { type IdleMachine, idleMachine } from './idle-machine.ts';
import { type CommunityServer, runFile, startCommunity, TEXT } from './server.ts';

const MACHINES = '/v1/operator/machines';
const PATIENT = { timeout: 300_000, interval: 100 };

async function start(settings: Partial<CommunitySettings>, notices: string[] = []): Promise<CommunityServer> {
  const server = await startCommunity(settings, {
    emit: (_, line) => void (line.kind === 'notice' && notices.push(line.sentence)),
  });
  onTestFinished(() => server.close());
  return server;
}

/** Joins with the invitation of a machine's lease. Unlike a provider's island, it stays when the lease ends. */
async function joinAs({ id: name, invitations }: IdleMachine) {
  const link = await vi.waitUntil(() => invitations[0], PATIENT);
  const identity = await newIdentity();
  const { promise, resolve, reject } = Promise.withResolvers<{ path: string; token: string }>();
  const ended = takePart(link, { name, identity, onWelcome: ({ data }) => data.kind === 'delivered' && resolve(data) });
  void ended.then(({ end }) => reject(new Error(JSON.stringify(end))), reject);
  const { path, token } = await promise;
  const dataStatus = async (): Promise<number> => {
    const url = `http://${readLink(link).addresses[0]}${path}/training`;
    return (await fetch(url, { headers: { authorization: `Bearer ${token}` } })).status;
  };
  await expect.poll(dataStatus, PATIENT).toBe(200);
  return {
    ended,
    async expectNoAccess(): Promise<void> {
      expect(await dataStatus()).toBe(401);
      for (const island of [{ name, identity }, { name: 'another' }])
        expect((await takePart(link, island)).end).toMatchObject({ what: expect.stringContaining('revoked') });
    },
  };
}

it('stays open without a choice and says so, and keeps a choice through a restart', async () => {
  const notices: string[] = [];
  const server = await start({}, notices);
  const alice = await server.invite('alice');
  const notice = async (): Promise<string> => (await alice.ask<TenantAccount>('GET', '/v1/tenant')).notice;
  expect(await notice()).toContain('This server is open');
  await server.restart();
  await expect(alice.ask('PATCH', '/v1/operator/enrollment', { providers: 'approved' })).rejects.toThrow(/^403/);
  await server.operator.ask('PATCH', '/v1/operator/enrollment', { providers: 'approved' });
  await server.restart();
  expect(notices.filter((sentence) => sentence.includes('This server is open'))).toHaveLength(2);
  expect(await notice()).toContain('Only machines that the operator has approved');
});

it('explains the wait to providers, and refuses unclear names and unknown groups', async () => {
  const server = await start({ providers: 'approved' });
  const { operator } = server;
  const current = await idleMachine(server, {}, 'mistyped');
  await expect
    .poll(() => current.said.join(), PATIENT)
    .toMatch(new RegExp(`does not know this invitation.*approves it.*${current.id}`));
  const second = await MarketClient.open(server.url, await newIdentity());
  await second.send({ kind: 'offer', offer: OFFER });
  expect(await second.offers()).toEqual([]);

  const approve = (named: string, groups?: string[]) =>
    operator.ask('PATCH', `${MACHINES}/${named}`, { state: 'approved', groups });
  await expect(approve('home')).rejects.toThrow(new RegExp(`2 machines are called.*${current.id}`));
  await expect(approve('attic')).rejects.toThrow(/^404/);
  await expect(approve(current.id, ['lab'])).rejects.toThrow(/no machine group/);
  await expect(operator.ask('POST', '/v1/operator/machine-groups', { name: 'Approved' })).rejects.toThrow(/reserved/);
  await approve(second.identity.publicKey);
  expect(await second.offers()).toMatchObject([{ provider: second.identity.publicKey }]);

  const cli = async (...args: string[]): Promise<string> =>
    (await startWarm(['community', ...args, '--runs', server.runs], server.folder).done).stdout;
  await cli('groups', 'add', 'Room 1/2');
  await expect(operator.ask('POST', '/v1/operator/machine-groups', { name: 'room 1/2' })).rejects.toThrow(
    /already has/,
  );
  const approved = await cli('machines', 'approve', current.id, '--name', 'Büro', '--group', 'Room 1/2');
  expect(approved).toMatch(/Büro: approved; .*groups: Room 1\/2/);
  expect(await cli('machines', 'set', 'Büro', '--no-group')).toMatch(/of memory\n$/);
});

it("applies a restriction to a sweep's trials and to a job of the OpenAI API", async () => {
  const alice = await (await start({})).invite('alice');
  await alice.upload('text.txt', TEXT);
  const file = runFile(20, { market: { restrictTo: 'approved' }, sweep: { parameters: { seed: [1, 2] } } });
  for (const { id } of (await alice.ask<Sweep>('POST', '/v1/sweeps', { name: 'seeds', file, budget: '1' })).trials) {
    await alice.until(id, ({ state }) => state === 'queued');
    expect(await alice.ask('GET', `/v1/jobs/${id}/machines`)).toMatchObject({ restrictTo: 'approved', machines: [] });
  }
  const body = new FormData();
  body.set('purpose', 'fine-tune');
  body.set('file', new File(['{"prompt": "a", "completion": "b"}\n'], 'chats.jsonl'));
  const headers = { authorization: `Bearer ${alice.token}` };
  const upload = await fetch(`${alice.url}/openai/v1/files`, { method: 'POST', headers, body });
  expect(upload.headers.get('heliotrope-notice')).toContain('This server is open');
  const { id } = (await upload.json()) as { id: string };
  const request = { model: './base', training_file: id, metadata: { budget: '1', restrict_to: 'attic' } };
  await expect(alice.ask('POST', '/openai/v1/fine_tuning/jobs', request)).rejects.toThrow(
    /attic.*no such machine group/,
  );
}, 900_000);

it("ends a machine's access to a restricted job at once, also while the job is stopped", async () => {
  const server = await start({ providers: 'open' });
  const { operator } = server;
  const alice = await server.invite('alice');
  await alice.upload('text.txt', TEXT);
  const file = runFile(20, { market: { restrictTo: 'lab' } });
  await expect(alice.submit({ file })).rejects.toThrow(/no such machine group.*Use one of: approved/);
  await operator.ask('POST', '/v1/operator/machine-groups', { name: 'lab' });
  const invited = async (name: string): Promise<IdleMachine> => {
    const request = { name, groups: ['lab'] };
    const { link } = await operator.ask<InvitedMachine>('POST', '/v1/operator/machine-invitations', request);
    return idleMachine(server, {}, machineCodeIn(link));
  };
  const cheapest = await idleMachine(server, { perHourMicro: 1 });
  const { id } = await alice.submit({ file });
  const first = await joinAs(await invited('first'));
  await expect(operator.ask('DELETE', '/v1/operator/machine-groups?name=lab', {})).rejects.toThrow(/1 unfinished job/);
  const { machines } = await operator.ask<MachineList>('GET', MACHINES);
  expect(machines).toMatchObject([{ work: [] }, { name: 'first', work: [{ job: id, tenant: 'alice' }] }]);

  await operator.ask('PATCH', `${MACHINES}/first`, { state: 'suspended' });
  await first.expectNoAccess();
  await first.ended;

  const second = await joinAs(await invited('second'));
  await alice.ask('POST', `/v1/jobs/${id}/cancel`, {});
  await alice.until(id);
  await operator.ask('DELETE', `${MACHINES}/second`, {});
  const third = await invited('third');
  await alice.ask('POST', `/v1/jobs/${id}/extend`, { budget: '1' });
  await vi.waitUntil(() => server.host.hosted(id)?.stage.kind === 'live', { ...PATIENT, interval: 1 });
  await second.expectNoAccess();
  await joinAs(third);

  expect(cheapest.invitations).toEqual([]);
  const held = await alice.ask<JobMachines>('GET', `/v1/jobs/${id}/machines`);
  expect(held).toMatchObject({ restrictTo: 'lab', isComplete: true });
  expect(held.machines.map(({ name, state, untilS }) => [name, state, untilS === null]).sort()).toEqual([
    ['first', 'suspended', false],
    ['second', 'removed', false],
    ['third', 'approved', true],
  ]);
}, 900_000);

it("ends a machine's access to a run on a tenant's own host when the operator requires approval", async () => {
  const server = await start({});
  const runs = join(server.folder, 'own-runs');
  writeFileSync(join(server.folder, 'text.txt'), TEXT);
  const own = await RunHost.open(hostOptions(runs, { dataRoots: [server.folder], waitsForIslands: true }));
  onTestFinished(() => own.close());
  await own.submit({ name: 'own', file: runFile(), from: server.folder });
  const client = await MarketClient.open(server.url, await newIdentity());
  const command = { kind: 'top-up', account: client.identity.publicKey, amountMicro: 1e6, reference: 'cash' };
  await server.operator.ask('POST', '/v1/market/operator/commands', { id: 'cash', command });
  const stop = new AbortController();
  const said: string[] = [];
  const renting = rentFor(join(runs, 'own'), WANTS, {
    ...{ client, budgetMicro: 1e6, accepts: true, stands: true, signal: stop.signal },
    say: (sentence) => said.push(sentence),
  });
  onTestFinished(async () => {
    stop.abort();
    await renting;
  });
  const island = await joinAs(await idleMachine(server));
  expect(said.join()).toContain('This server is open');
  await server.operator.ask('PATCH', '/v1/operator/enrollment', { providers: 'approved' });
  await island.ended;
  await island.expectNoAccess();
}, 900_000);
