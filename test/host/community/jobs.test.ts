import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import type { HostedJob, Invited, IssuedToken, JobList, TenantAccount } from '../../../src/api/schemas/community.ts';
import { Budgets, transferOf } from '../../../src/host/community/budgets.ts';
import { openDatabase } from '../../../src/host/community/database.ts';
import type { JobRecord } from '../../../src/host/community/job-record.ts';
import { JobStore } from '../../../src/host/community/job-store.ts';
import { MarketHost } from '../../../src/market/server/market-host.ts';
import { keyOf, World } from '../../market/world.ts';
import { Caller, type CommunityServer, runFile, startCommunity, TEXT } from './server.ts';

/** Accounts and the queue, without a provider. */

const balanceOf = async (tenant: Caller): Promise<readonly unknown[]> => {
  const { availableMicro, reservedMicro } = await tenant.ask<TenantAccount>('GET', '/v1/tenant');
  return [availableMicro, reservedMicro];
};
const isQueued = ({ state }: HostedJob): boolean => state === 'queued';

describe('a community server', () => {
  let server: CommunityServer;
  let alice: Caller;
  beforeAll(async () => {
    server = await startCommunity();
    alice = await server.invite('alice', { credits: '10', quotas: { jobs: 3, storageBytes: 30_000 } });
    await alice.upload('text.txt', TEXT);
  });
  afterAll(() => server.close());

  it('signs a browser in with a link that works once, and refuses revoked tokens and suspended tenants', async () => {
    const { link } = await server.operator.ask<Invited>('POST', '/v1/tenants', { name: 'bob' });
    const nobody = new Caller(server.url, '');
    const code = link.split('#open=')[1];
    const opened = await nobody.fetch('POST', '/v1/session', { code });
    expect(await opened.json()).toMatchObject({ role: 'tenant', name: 'bob', maySubmit: true });
    expect((await nobody.fetch('POST', '/v1/login', { code })).status).toBe(401);
    const headers = { cookie: opened.headers.getSetCookie()[0]!.split(';')[0]!, 'content-type': 'application/json' };
    const made = await fetch(`${server.url}/v1/tenant/tokens`, { method: 'POST', headers, body: '{"name":"ci"}' });
    const { id, token } = (await made.json()) as IssuedToken;
    const bob = new Caller(server.url, token);
    await server.operator.ask('PATCH', '/v1/tenants/bob', { isSuspended: true });
    await expect(bob.ask('GET', '/v1/jobs')).rejects.toThrow(/^403 .*suspended/);
    await server.operator.ask('PATCH', '/v1/tenants/bob', { isSuspended: false });
    await bob.ask('DELETE', `/v1/tenant/tokens/${id}`);
    expect((await bob.fetch('GET', '/v1/jobs')).status).toBe(401);
  });

  it('refuses a bad request with its reason, and keeps neither a job nor credits', async () => {
    await expect(alice.submit({ budget: undefined })).rejects.toThrow(/^400 .*no budget/);
    await expect(alice.submit({ budget: '11' })).rejects.toThrow(/^409 .*needs 11 credits, and you have 10/);
    await expect(alice.submit({ deadlineS: 1 })).rejects.toThrow(/^400 .*not within the next 90 days/);
    await expect(alice.submit({ file: 'data: [' })).rejects.toThrow(/^400 .*HELIO-1001/);
    await expect(alice.upload('more.txt', TEXT)).rejects.toThrow(/^400 .*all uploads may have/);
    // On a busy machine, the error of a missing file arrives in the job instead of the response.
    const late = await alice
      .submit({ file: runFile(20, { data: 'absent.txt' }) })
      .then(
        async ({ id }) => JSON.stringify([await alice.until(id), await alice.ask('DELETE', `/v1/jobs/${id}`)]),
        String,
      );
    expect(late).toMatch(/absent.txt.*matches nothing among your uploads/);
    expect(late).not.toContain(path.basename(server.folder));
    expect((await alice.ask<JobList>('GET', '/v1/jobs')).jobs).toEqual([]);
    expect(await balanceOf(alice)).toEqual([10e6, 0]);
  });

  it('keeps queued jobs and their budgets through a restart, starts no run for them, and refunds them', async () => {
    const [first, again] = await Promise.all([
      alice.submit({ key: 'k', budget: '4' }),
      alice.submit({ key: 'k', budget: '4' }),
    ]);
    expect(again.id).toBe(first.id);
    const outcomes = await Promise.allSettled([alice.submit({ budget: '4' }), alice.submit({ budget: '4' })]);
    const [second, ...others] = outcomes.flatMap((each) => (each.status === 'fulfilled' ? [each.value] : []));
    expect(others).toEqual([]);
    const third = await alice.submit();
    await expect(alice.submit()).rejects.toThrow(/quota of 3 jobs/);
    await alice.until(third.id, isQueued);
    await expect(alice.ask('DELETE', '/v1/files?path=text.txt')).rejects.toThrow(/^409 .*reads text.txt/);
    await expect(alice.ask('DELETE', `/v1/jobs/${first.id}`)).rejects.toThrow(/^409 .*has not ended/);

    await server.restart();
    await expect.poll(() => balanceOf(alice).catch(String)).toEqual([1e6, 9e6]);
    await alice.until(first.id, ({ status }) => status.reason === 'no-offers');
    expect(await server.operator.ask('GET', '/v1/runs')).toEqual([]);
    const page = await alice.ask<JobList>('GET', `/v1/jobs?limit=1&after=${third.id}`);
    expect(page).toMatchObject({ jobs: [{ id: second!.id }], hasMore: true });

    await alice.ask('POST', `/v1/jobs/${first.id}/cancel`, {});
    await server.operator.ask('POST', `/v1/jobs/${second!.id}/cancel`, {});
    await alice.ask('POST', `/v1/jobs/${third.id}/extend`, { deadlineS: Date.now() / 1000 + 5, budget: '1' });
    for (const { id } of [first, second!])
      expect(await alice.until(id)).toMatchObject({ state: 'cancelled', hasModel: false });
    expect(await alice.until(third.id)).toMatchObject({
      state: 'stopped',
      status: { reason: 'deadline' },
      budgetMicro: 2e6,
    });
    expect(await balanceOf(alice)).toEqual([10e6, 0]);
    expect(server.faults).toEqual([]);
  });
});

it('moves a budget once if the process dies right after the transfer, even after days of downtime', async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-budgets-'));
  let nowS = 1_800_000_000;
  const database = await openDatabase(folder, undefined);
  const market = await MarketHost.open({ folder, store: undefined, onFault: expect.unreachable, nowS: () => nowS });
  onTestFinished(async () => {
    await Promise.all([database.close(), market.close()]);
    rmSync(folder, { recursive: true });
  });
  const store = new JobStore(database.ask);
  const budgets = new Budgets(market, store);
  const [payer, account] = [keyOf('T'), keyOf('J')];
  const job = {
    id: 'j',
    tenant: 't',
    stage: 'validating',
    createdMs: 0,
    payer,
    account,
    fundedMicro: 0,
    ...transferOf({ id: 'j' }, 3),
  } as JobRecord;
  await budgets.grant(payer, 10, 'a grant');
  await store.add(job, '', null);
  const dying = { update: () => Promise.reject(new Error('killed')) } as unknown as JobStore;
  await expect(new Budgets(market, dying).complete(job)).rejects.toThrow('killed');
  nowS += 3 * 86_400;
  // Old transfers are pruned every 600 ticks.
  for (let tick = 0; tick < 600; tick++) await market.pass();
  expect(await budgets.complete((await store.find('j'))!)).toMatchObject({ fundedMicro: 3, pendingTransfer: null });
  expect([await budgets.available(payer), await budgets.available(account)]).toEqual([7, 3]);
});

it.each(['ended', 'deleted'])('counts the withheld payment of a job that has %s as reserved', async (stage) => {
  const world = new World();
  world.fund('J', 20);
  const { deployment, order } = world.deploy('J');
  const lease = world.lease('J', 'P', order);
  world.pass(300);
  world.work('P', lease, 100_000);
  world.do('J', { kind: 'object', payment: `${lease}.1`, check: 'replay', evidence: 'the steps differ' });
  world.do('J', { kind: 'close-deployment', deployment, because: 'run-is-over' });
  // 100,000 tokens cost 1,000 micro-credits. The job has refunded the rest of its budget.
  world.do(null, { kind: 'transfer', from: keyOf('J'), to: keyOf('T'), amountMicro: 20e6 - 1_000, reference: 'rest' });
  const job = {
    stage,
    account: keyOf('J'),
    budgetMicro: 20e6,
    fundedMicro: 1_000,
    pendingTransfer: null,
    settleAtS: 0,
  };
  const budgets = new Budgets({ look: async (read) => read(world.market) }, { inStages: async () => [job] });
  expect(await budgets.reserved('t')).toBe(1_000);
  world.do('P', { kind: 'dispute', payment: `${lease}.1`, answer: 'the machine was replaced' });
  world.do(null, { kind: 'decide', payment: `${lease}.1`, paid: true });
  expect(await budgets.reserved('t')).toBe(0);
});
