import { globSync, writeFileSync } from 'node:fs';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { HostedJob, TenantAccount } from '../../src/api-schemas/community.ts';
import { RunHost } from '../../src/host/host.ts';
import { findingsIn } from '../../src/run/verification/findings-file.ts';
import { Caller, startProvider } from '../host/community/server.ts';
import { hostOptions } from '../host/host-options.ts';
import { unpack } from './release-data.ts';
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

async function restart(commit: string) {
  const data = unpack<Expected>(commit, 'community.tar.gz');
  const { folder, at, text, expected } = data;
  for (const file of globSync('runs/*/secrets.json', { cwd: folder }))
    writeFileSync(at(file), text(file).replace(FOLDER_PLACEHOLDER, folder));
  continueAt(expected.stoppedAtMs + DOWNTIME_MS);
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
  onTestFinished(() => host.close());
  await host.resumeAll();
  // The server has another port now.
  const login = { ...JSON.parse(text('tenant/login.json')), url: `http://127.0.0.1:${host.address.listens.port}` };
  writeFileSync(at('tenant/login.json'), JSON.stringify(login));
  const stored = (name: string): HostedJob => expected.jobs.find((job) => job.name === name)!;
  return { ...data, faults, stored, tenant: new Caller(login.url, login.token) };
}

describe.each(RELEASES.filter(({ hasCommunity }) => hasCommunity))('a community of $version', ({ commit }) => {
  it('keeps its login, its account, and its ended job with log, model and step checks', async () => {
    const { at, text, json, tenant, stored, expected } = await restart(commit);
    const { id, name, availableMicro, quotas, usage } = expected.account;
    const { account } = await json(['login'], { home: 'tenant' });
    expect(account).toMatchObject({ id, name, availableMicro, quotas, usage: { storageBytes: usage.storageBytes } });
    // The release had no such quotas, and ran a full fine-tune of an 8 B model, which needs 96 GB, on a large server.
    expect(Math.min(account.quotas.memoryBytes, account.quotas.resultBytes)).toBeGreaterThan(1e13);

    const { status: _, ...ended } = stored('ended');
    expect(await tenant.job(ended.id)).toMatchObject(ended);
    expect(await tenant.ask('GET', `/v1/jobs/${ended.id}/events`)).toMatchObject(expected.events);
    const model = await tenant.fetch('GET', `/v1/runs/${ended.id}/checkpoints/final/hf`);
    expect([model.status, (await model.bytes()).length > 0]).toEqual([200, true]);
    expect(findingsIn(at(`runs/${ended.id}`))).toMatchObject(JSON.parse(text(`runs/${ended.id}/checks.json`)));
  });

  it('finishes its running and queued jobs, and still verifies their steps', async () => {
    const { folder, at, tenant, stored, faults, expected } = await restart(commit);
    const findings = () => Object.values(findingsIn(at(`runs/${stored('running').id}`)).islands);
    const mergedTokens = findings()[0]!.account!.mergedTokens;
    expect(mergedTokens).toBeGreaterThan(0);
    const provider = await startProvider(tenant.url, folder, { islands: 3 });
    onTestFinished(() => provider.stop());

    for (const { id, steps, deadlineS, budgetMicro } of ['running', 'queued'].map(stored))
      expect(await tenant.until(id)).toMatchObject({ state: 'succeeded', step: steps, steps, deadlineS, budgetMicro });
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
  });
});
