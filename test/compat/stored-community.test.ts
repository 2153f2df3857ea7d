import { globSync, rmSync, writeFileSync } from 'node:fs';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { HostedJob, TenantAccount } from '../../src/api/schemas/community.ts';
import type { MachineList } from '../../src/api/schemas/machines.ts';
import { findingsIn } from '../../src/coordinator/run/verification/findings-file.ts';
import { RunHost } from '../../src/host/host.ts';
import { MarketHost, marketFolder } from '../../src/market/server/market-host.ts';
import { provideInProcess } from '../host/community/in-process-provider.ts';
import { Caller, invite, operatorOf } from '../host/community/server.ts';
import { hostOptions } from '../host/host-options.ts';
import { IS_SOAK } from '../soak.ts';
import { itTrains, unpack } from './release-data.ts';
import { FOLDER_PLACEHOLDER, RELEASES } from './releases.ts';

/** Opens what scripts/generate/write-release-community.ts wrote. Expected values are those that the release reported. */

interface Expected {
  readonly stoppedAtMs: number;
  readonly jobs: readonly HostedJob[];
  readonly account: TenantAccount;
  /** The log of the job `ended`. */
  readonly events: object;
  /** The quote of the job `queued-epochs`. */
  readonly quote: { readonly tokens: number; readonly islands: number };
  /** From 0.5.0 on: the operator's list, and the receipts of the job `running` that the backup holds. */
  readonly machines: MachineList;
  readonly receipts: readonly { readonly tokens: number }[];
}

const TOKENS_PER_STEP = 32;
const DOWNTIME_MS = 3_600_000;

/** Lets `Date.now` run on from a moment for the rest of the test, because the fixture's deadlines and token expire. */
function continueAt(atMs: number): void {
  const { now } = Date;
  const offsetMs = atMs - now();
  Date.now = () => now() + offsetMs;
  onTestFinished(() => {
    Date.now = now;
  });
}

/** @param isRestored starts from the backup, in place of the runs folder that the stopped server left */
async function restart(commit: string, isRestored = false) {
  const data = unpack<Expected>(commit, 'community.tar.gz');
  const { folder, at, text, expected } = data;
  continueAt(expected.stoppedAtMs + DOWNTIME_MS);
  if (isRestored) {
    rmSync(at('runs'), { recursive: true });
    await data.json(['community', 'restore', at('backup')]);
  }
  for (const file of globSync('runs/*/secrets.json', { cwd: folder }))
    writeFileSync(at(file), text(file).replace(FOLDER_PLACEHOLDER, folder));
  const faults: string[] = [];
  const host = await RunHost.open(
    hostOptions(at('runs'), {
      waitsForIslands: true,
      // One job asks for more islands than the provider has.
      gatherS: 1,
      community: { isFree: false, operator: null, maxJobs: 8 },
      emit: (_, line) => void (line.kind === 'fault' && faults.push(`${line.place}: ${line.what}`)),
    }),
  );
  let closed: Promise<void> | undefined;
  const close = (): Promise<void> => (closed ??= host.close());
  onTestFinished(close);
  await host.resumeAll();
  // The server has another port now.
  const login = { ...JSON.parse(text('tenant/login.json')), url: `http://127.0.0.1:${host.address.listens.port}` };
  const operator = operatorOf(at('runs'), login.url);
  if (isRestored) {
    // Without the replaced data, a restore revokes all tokens.
    expect((await new Caller(login.url, login.token).fetch('GET', '/v1/jobs')).status).toBe(401);
    login.token = (await invite(operator, expected.jobs[0]!.tenant, {})).token;
  }
  writeFileSync(at('tenant/login.json'), JSON.stringify(login));
  const stored = (name: string): HostedJob => expected.jobs.find((job) => job.name === name)!;
  const tenant = new Caller(login.url, login.token);
  return { ...data, close, faults, stored, tenant, operator };
}

describe.each(RELEASES.filter(({ hasCommunity }) => hasCommunity))('a community of $version', (release) => {
  const { commit, hasBackups } = release;

  it('keeps its login, its account, and its ended job with log, model and step checks', async () => {
    const { at, text, json, tenant, stored, expected } = await restart(commit);
    const { id, name, availableMicro, quotas, usage } = expected.account;
    const { account } = await json(['login'], { home: 'tenant' });
    expect(account).toMatchObject({ id, name, availableMicro, quotas, usage: { storageBytes: usage.storageBytes } });
    // 0.4.0 had no such quotas, and ran a full fine-tune of an 8 B model, which needs 96 GB, on a large server.
    if (!hasBackups) expect(Math.min(account.quotas.memoryBytes, account.quotas.resultBytes)).toBeGreaterThan(1e13);

    const { status: _, ...ended } = stored('ended');
    expect(await tenant.job(ended.id)).toMatchObject(ended);
    expect(await tenant.ask('GET', `/v1/jobs/${ended.id}/events`)).toMatchObject(expected.events);
    const model = await tenant.fetch('GET', `/v1/runs/${ended.id}/checkpoints/final/hf`);
    expect([model.status, (await model.bytes()).length > 0]).toEqual([200, true]);
    expect(findingsIn(at(`runs/${ended.id}`))).toMatchObject(JSON.parse(text(`runs/${ended.id}/checks.json`)));
  });

  itTrains(
    release,
    'finishes its running and queued jobs, and still verifies their steps',
    async () => {
      const { folder, at, tenant, operator, stored, faults, expected } = await restart(commit);
      const findings = () => Object.values(findingsIn(at(`runs/${stored('running').id}`)).islands);
      const mergedTokens = findings()[0]!.account!.mergedTokens;
      expect(mergedTokens).toBeGreaterThan(0);
      // The test's provider is not the machine that the release approved.
      if (hasBackups) await operator.ask('PATCH', '/v1/operator/enrollment', { providers: 'open' });
      // From 0.5.0 on, a lease outlasts a restart. The soak waits until that machine's connection times out.
      if (hasBackups && !IS_SOAK)
        await operator.ask('PATCH', `/v1/operator/machines/${expected.machines.machines[0]!.id}`, {
          state: 'suspended',
        });
      onTestFinished(await provideInProcess(tenant.url, folder, { islands: 3 }));

      for (const { id, steps, deadlineS, budgetMicro } of ['running', 'queued'].map(stored))
        expect(await tenant.until(id)).toMatchObject({
          state: 'succeeded',
          step: steps,
          steps,
          deadlineS,
          budgetMicro,
        });
      expect((await tenant.job(stored('queued').id)).tokens).toBe(stored('queued').steps * TOKENS_PER_STEP);
      // The new island trains only the remaining steps. Changed settings or data would have ended the checks.
      expect(findings()).toMatchObject([
        { method: 'steps', refuted: null, account: { mergedTokens } },
        { method: 'steps', refuted: null, payableTokens: stored('running').steps * TOKENS_PER_STEP - mergedTokens },
      ]);

      // 0.4.0 trained only the shares of the islands that took part. Training the whole quote is a correction.
      const { state, tokens } = await tenant.until(stored('queued-epochs').id);
      expect(state).toBe('succeeded');
      expect(tokens).toBeGreaterThanOrEqual(expected.quote.tokens / expected.quote.islands);
      expect(tokens).toBeLessThan(1.25 * expected.quote.tokens);
      expect(faults).toEqual([]);
    },
    1,
  );
});

describe.each(RELEASES.filter(({ hasBackups }) => hasBackups))('the administration of $version', ({ commit }) => {
  it('keeps its approved machine, its groups and its open invitation', async () => {
    const { operator, expected } = await restart(commit);
    const { machines, ...settings } = expected.machines;
    expect(settings).toMatchObject({ providers: 'approved', groups: ['lab'], invitations: [{ name: 'barn' }] });
    expect(machines).toMatchObject([{ name: 'attic', state: 'approved', groups: ['lab'] }]);
    const { key, id, name, state, sinceS, groups, hardware } = machines[0]!;
    expect(await operator.ask('GET', '/v1/operator/machines')).toMatchObject({
      ...settings,
      machines: [{ key, id, name, state, sinceS, groups, hardware, isAdmitted: true }],
    });
  });

  it('has its backup restored, and its interrupted job settled from the stored receipts alone', async () => {
    const { at, text, json, close, tenant, operator, stored, faults, expected } = await restart(commit, true);
    const { status: _, ...ended } = stored('ended');
    expect(await tenant.job(ended.id)).toMatchObject(ended);
    expect((await tenant.fetch('GET', `/v1/runs/${ended.id}/checkpoints/final/hf`)).status).toBe(200);
    const { jobs } = await tenant.ask<{ jobs: HostedJob[] }>('GET', '/v1/jobs');
    expect(jobs.map(({ id }) => id)).toEqual(expected.jobs.map(({ id }) => id));
    // A restore withdraws approvals.
    expect(await operator.ask('GET', '/v1/operator/machines')).toMatchObject({
      providers: 'approved',
      machines: [{ key: expected.machines.machines[0]!.key, name: 'attic', groups: ['lab'], state: 'waiting' }],
    });

    const { id } = stored('running');
    expect(await json(['receipts', id])).toHaveLength(expected.receipts.length);
    await tenant.ask('POST', `/v1/jobs/${id}/cancel`, {});
    const { state, tokens, spentMicro } = await tenant.until(id);
    const mergedTokens = expected.receipts.reduce((sum, receipt) => sum + receipt.tokens, 0);
    expect({ state, tokens }).toEqual({ state: 'cancelled', tokens: mergedTokens });
    // The same machine trained both jobs at the same price. One merge is 6 % of the total.
    expect(spentMicro / mergedTokens / (ended.spentMicro / ended.tokens)).toBeCloseTo(1, 2);
    const [lease] = JSON.parse(text(`backup/files/${id}/rental.json`)).leases;
    expect(lease.confirmedTokens).toBeLessThan(mergedTokens);
    await close();
    const market = await MarketHost.open({ folder: marketFolder(at('runs')), onFault: expect.unreachable });
    const settled = await market.look(({ leases }) => leases.get(lease.id)).finally(() => market.close());
    expect(settled).toMatchObject({ tokens: mergedTokens, confirmedTokens: mergedTokens });
    expect(faults).toEqual([]);
  });
});
