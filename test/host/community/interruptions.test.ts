import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readdirSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished, vi } from 'vitest';
import type { HostedJob, TenantAccount } from '../../../src/api/schemas/community.ts';
import { StepVerifier } from '../../../src/coordinator/run/verification/steps/step-verifier.ts';
import { issuedIn } from '../../../src/coordinator/run-folder/invitations-file.ts';
import { SqlRunStore } from '../../../src/coordinator/store/sql-store.ts';
import { JobStore } from '../../../src/host/community/job-store.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { Settlement } from '../../../src/market/agents/tenant/settlement.ts';
import { HelioError } from '../../../src/util/errors.ts';
import { mayMount } from '../../may-mount.ts';
import { auditMerges } from '../../shared/merge-audit.ts';
import { IS_SOAK } from '../../soak.ts';
import { runFile, startCommunity, startProvider, TEXT } from './server.ts';

/**
 * Interrupts a job that a real island trains, in each pair of job stage and run phase that can occur. The committed
 * merges say what must be paid. A power cut is a copy of both machines' folders, taken at that moment.
 */

const MOMENTS = [
  'validating',
  'queued',
  'running',
  'running, gathering',
  'running, measuring',
  'running, training',
  'running, merge committed',
  'running, paused',
  'running, concluding',
  'running, verifying',
  'running, finished',
  'running, interrupted',
  'running, failed',
  'running, releasing',
  'running, settling',
  'ending',
  'ended',
  'deleting',
] as const;
type Moment = (typeof MOMENTS)[number];
const FAULTS = ['a power cut', 'a restart', 'a cancellation', 'a full disk'] as const;
type Fault = (typeof FAULTS)[number] | 'a cancellation on a full disk' | 'a market outage';

const ALWAYS: readonly (readonly [Fault, Moment])[] = [
  ['a power cut', 'running, merge committed'],
  ['a power cut', 'running, verifying'],
  ['a restart', 'running, merge committed'],
  ['a restart', 'running, finished'],
  ['a cancellation', 'running, verifying'],
  ['a cancellation on a full disk', 'running, merge committed'],
  ['a market outage', 'running, settling'],
];
const OTHERS = FAULTS.flatMap((fault) => MOMENTS.map((moment) => [fault, moment] as const)).filter(
  (pair) => !ALWAYS.some((each) => `${each}` === `${pair}`),
);

const STEPS = 60;
const TOKENS = 32 * STEPS;
const CREDITS_MICRO = 10e6;
const DISK_BYTES = 8e9;
const FILLER_BYTES = 2 ** 21;
/** Longer than the intervals of the server's background work. */
const FULL_MS = 2_500;
const PATIENT = { timeout: 300_000, interval: 100 };

/** Calls `reach` at the moments that no line of output marks. The server waits for it there. */
function watchMoments(
  reach: (moment: string, job?: string, signal?: AbortSignal) => Promise<void>,
  onMerge: (tokens: number) => void,
): void {
  const [{ update }, { commitMerge }] = [JobStore.prototype, SqlRunStore.prototype];
  const [{ finish }, { send }] = [StepVerifier.prototype, MarketClient.prototype];
  onTestFinished(() => void vi.restoreAllMocks());
  vi.spyOn(JobStore.prototype, 'update').mockImplementation(async function (this: JobStore, ...args) {
    const job = await update.apply(this, args);
    void reach(job.stage, job.id);
    return job;
  });
  vi.spyOn(SqlRunStore.prototype, 'commitMerge').mockImplementation(async function (this: SqlRunStore, ...args) {
    await commitMerge.apply(this, args);
    for (const { tokens } of args[0].what!.contributions) onMerge(tokens);
    if (args[0].version === 2) await reach('running, merge committed');
  });
  vi.spyOn(StepVerifier.prototype, 'finish').mockImplementation(async function (this: StepVerifier, signal) {
    await reach('running, verifying', undefined, signal);
    return finish.call(this, signal);
  });
  vi.spyOn(MarketClient.prototype, 'send').mockImplementation(async function (this: MarketClient, command) {
    const id = await send.call(this, command);
    if (command.kind === 'close-deployment') await reach('running, releasing');
    return id;
  });
  const { submitMissingReceipts } = Settlement.prototype;
  vi.spyOn(Settlement.prototype, 'submitMissingReceipts').mockImplementation(async function (
    this: Settlement,
    ...args
  ) {
    await reach('running, settling');
    return submitMissingReceipts.apply(this, args);
  });
}

function copy(from: string, to: string): void {
  rmSync(to, { recursive: true, force: true });
  mkdirSync(from, { recursive: true });
  cpSync(from, to, { recursive: true, preserveTimestamps: true, filter: (file) => !file.endsWith('.reserve') });
}

async function interrupt(fault: Fault, moment: Moment): Promise<void> {
  const server = await startCommunity(
    {},
    {
      emit(_, line) {
        if (line.kind === 'serving') void reach('running, gathering');
        if (line.kind === 'record' && line.record.kind === 'phase') void reach(`running, ${line.record.phase}`);
        if (line.kind === 'error') void reach('running, failed');
      },
    },
  );
  const { folder, runs, url } = server;
  const leases = path.join(folder, 'leases');
  const resize = (bytes: number): unknown => execFileSync('mount', ['-o', `remount,size=${bytes}`, runs]);
  const hasSmallDisk = fault.endsWith('full disk');
  if (hasSmallDisk)
    await server.restart(() => {
      copy(runs, `${runs}-copy`);
      execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${DISK_BYTES}`, 'tmpfs', runs]);
      cpSync(`${runs}-copy`, runs, { recursive: true });
    });
  let provider = await startProvider(url, folder);
  onTestFinished(async () => {
    if (hasSmallDisk) resize(DISK_BYTES);
    await provider.stop();
    await server.close(() => hasSmallDisk && execFileSync('umount', ['-l', runs]));
  });
  const alice = await server.invite('alice');
  await alice.upload('text.txt', TEXT);

  let id = '';
  let mergedTokens = 0;
  /** Counted at the end of the run, because an island that returns after it is refused and started again. */
  let trainingProcesses = 0;
  const seen = new Set<string>();
  const { promise: interrupted, resolve } = Promise.withResolvers<unknown>();
  const signalIsland = (signal: NodeJS.Signals): unknown => provider.islands.at(-1)?.child.kill(signal);
  const cancel = (): Promise<Response> => alice.fetch('POST', `/v1/jobs/${id}/cancel`, {});
  const fill = (): void => {
    const { blocks, bfree, bsize } = statfsSync(runs);
    resize((blocks - bfree) * bsize + FILLER_BYTES);
    expect(() => writeFileSync(path.join(runs, '.filler'), Buffer.alloc(2 * FILLER_BYTES))).toThrow('ENOSPC');
  };
  const inject: Record<Fault, () => Promise<unknown>> = {
    async 'a power cut'() {
      signalIsland('SIGSTOP');
      for (const each of [runs, leases]) copy(each, `${each}-copy`);
      const copiedTokens = mergedTokens;
      // The provider starts its island again until it has stopped.
      const killer = setInterval(() => signalIsland('SIGKILL'), 50);
      await provider.stop().finally(() => clearInterval(killer));
      await server.restart(() => {
        mergedTokens = copiedTokens;
        for (const each of [runs, leases]) copy(`${each}-copy`, each);
      });
      provider = await startProvider(url, folder, {}, provider.client.identity);
    },
    'a restart': () => sleep(0).then(() => server.restart()),
    'a cancellation': cancel,
    async 'a full disk'() {
      fill();
      await sleep(FULL_MS);
      resize(DISK_BYTES);
    },
    async 'a cancellation on a full disk'() {
      fill();
      expect((await cancel()).status).toBe(200);
    },
    'a market outage': async () => {},
  };
  async function reach(now: string, job = id, signal?: AbortSignal): Promise<void> {
    id = job;
    if (seen.has(now)) return;
    seen.add(now);
    if (now === 'running, finished') trainingProcesses = provider.islands.length;
    if (now === 'running, merge committed') {
      if (moment === 'running, paused') signalIsland('SIGKILL');
      if (moment === 'running, interrupted') await cancel().then(() => server.host.hosted(id)!.stop());
      if (moment === 'running, failed') server.host.hosted(id)!.broke(new Error('a bug'));
    }
    if (now !== moment) return;
    resolve(inject[fault]());
    if (fault === 'a market outage') throw new HelioError('HELIO-4002', 'No market answers.', '');
    // These checks last until they are stopped, as those of a large model seem to.
    if (signal !== undefined && !hasSmallDisk) await vi.waitUntil(() => signal.aborted, PATIENT);
  }
  watchMoments(reach, (tokens) => {
    mergedTokens += tokens;
  });

  // The fault may cut off the response.
  await alice.submit({ file: runFile(STEPS) }).catch(() => {});
  if (moment !== 'deleting') await interrupted;
  const job: HostedJob = await alice.until(id);
  const { doubledRounds } = await auditMerges(path.join(runs, id), 1);
  expect([...issuedIn(path.join(runs, id)).values()].filter(({ uses }) => uses > 1)).toEqual([]);
  if (moment === 'deleting') {
    await alice.fetch('DELETE', `/v1/jobs/${id}`, {}).catch(() => {});
    await interrupted;
    await expect.poll(() => readdirSync(runs), PATIENT).not.toContain(id);
  }

  expect(statesAfter(fault, moment), JSON.stringify(job.status)).toContain(job.state);
  if (job.state === 'succeeded') expect(mergedTokens).toBe(TOKENS);
  const mine = await provider.client.mine();
  const sum = (key: 'tokens' | 'pendingMicro' | 'withheldMicro'): number =>
    mine.leases.reduce((all, lease) => all + (lease[key] ?? 0), 0);
  const { availableMicro, reservedMicro } = await alice.ask<TenantAccount>('GET', '/v1/tenant');
  expect({
    doubledRounds,
    openLeases: mine.leases.filter(({ standing }) => standing.state !== 'closed').length,
    billedTokens: sum('tokens'),
    pendingMicro: sum('pendingMicro'),
    paidMicro: mine.funds.availableMicro,
    reservedMicro,
    availableMicro,
  }).toEqual({
    doubledRounds: 0,
    openLeases: 0,
    billedTokens: mergedTokens,
    pendingMicro: 0,
    paidMicro: job.spentMicro,
    // An island that loses power cannot answer its open challenges.
    reservedMicro: sum('withheldMicro'),
    availableMicro: CREDITS_MICRO - job.spentMicro - sum('withheldMicro'),
  });
  // One process has trained under one lease, and so has kept its rounds, its answers and its energy log.
  if (fault === 'a restart' && job.state === 'succeeded' && moment !== 'running, paused')
    expect([mine.leases.length, trainingProcesses, sum('withheldMicro')]).toEqual([1, 1, 0]);
}

function statesAfter(fault: Fault, moment: Moment): readonly HostedJob['state'][] {
  if (moment === 'running, interrupted') return ['cancelled'];
  const isCancelled = fault.startsWith('a cancellation');
  // A run is resumed unless its failure was stored.
  if (moment === 'running, failed') return ['failed', isCancelled ? 'cancelled' : 'succeeded'];
  if (!isCancelled) return ['succeeded'];
  // A short run can finish before it learns of the cancellation.
  return moment === 'running, verifying' || fault !== 'a cancellation' ? ['cancelled'] : ['cancelled', 'succeeded'];
}

const canMount = mayMount();
for (const [fault, moment] of [...ALWAYS, ...OTHERS]) {
  const isSoak = OTHERS.some((pair) => `${pair}` === `${[fault, moment]}`);
  it.runIf((IS_SOAK || !isSoak) && (canMount || !fault.endsWith('full disk')))(
    `${isSoak ? '[soak] ' : ''}a job is paid exactly once after ${fault} at "${moment}"`,
    () => interrupt(fault, moment),
    900_000,
  );
}
