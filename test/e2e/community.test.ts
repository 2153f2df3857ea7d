import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { findPostgres } from '../../scripts/install/postgres.mjs';
import type { HostedJob, TenantAccount } from '../../src/api/schemas/community.ts';
import type { Run } from '../../src/api/schemas/runs.ts';
import { tryToJoin } from '../coordinator/run/model-upload/scripted-island.ts';
import { Caller, invite, operatorOf, runFile, startProvider, TEXT } from '../host/community/server.ts';
import { freePort } from '../services/ports.ts';
import { startPostgres } from '../services/postgres.ts';
import { HAS_S3, startS3 } from '../services/s3.ts';
import { IS_SOAK } from '../soak.ts';
import { run, runWarm, scratch, start } from './command.ts';

/** `heliotrope community serve` in processes that are killed while a job trains. */

const LONG_RUN = runFile(1_000_000, { outer: { innerSteps: 100 } });

async function serve(
  folder: string,
  name: string,
  port: number,
  options: readonly string[] = [],
  env: NodeJS.ProcessEnv = {},
) {
  const runs = path.join(folder, name);
  const server = start(
    ['community', 'serve', '--providers', 'open', '--runs', runs, '--port', String(port), ...options],
    folder,
    {
      ...env,
      HELIOTROPE_HOME: path.join(folder, `${name}-home`),
    },
  );
  const kill = (): Promise<unknown> => {
    server.child.kill('SIGKILL');
    return server.done;
  };
  onTestFinished(async ({ task }) => {
    await kill();
    if (task.result?.state === 'fail') console.error(server.stderr());
  });
  await server.said('market address');
  return { runs, url: `http://127.0.0.1:${port}`, kill, stderr: server.stderr };
}

function newFolder(): string {
  const folder = scratch();
  onTestFinished(() => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }));
  return folder;
}

/** Waits for 200 steps beyond those of `before`. */
async function progress(tenant: Caller, before: HostedJob): Promise<HostedJob> {
  const { step } = await tenant.until(before.id, ({ state }) => state === 'running');
  const job = await tenant.until(before.id, (now) => now.step >= Math.max(step, before.step) + 200);
  expect(job.endedAtS, JSON.stringify(job)).toBeNull();
  return job;
}

async function cancel(tenant: Caller, id: string): Promise<HostedJob> {
  await tenant.ask('POST', `/v1/jobs/${id}/cancel`, {});
  const job = await tenant.until(id);
  expect(job).toMatchObject({ state: 'cancelled', hasModel: true });
  expect((await tenant.fetch('GET', `/v1/runs/${id}/checkpoints/final/hf`)).status).toBe(200);
  return job;
}

it.runIf(IS_SOAK)(
  '[soak] continues a free job after its server is killed, and fails a bad job alone',
  async () => {
    const [folder, port] = [newFolder(), await freePort()];
    const first = await serve(folder, 'runs', port, ['--free']);
    const invited = await run(['community', 'invite', 'alice', '--shares', '2', '--json'], folder);
    expect(JSON.parse(invited.stdout).tenant).toMatchObject({ availableMicro: null, quotas: { shares: 2 } });
    const alice = await invite(operatorOf(first.runs, first.url), 'alice', {});
    await alice.upload('text.txt', TEXT);
    await alice.upload('gone.txt', TEXT);
    const bad = await alice.submit({ file: runFile(20, { data: 'gone.txt' }), budget: undefined });
    const good = await alice.submit({ file: LONG_RUN, budget: undefined });
    await alice.until(bad.id, ({ state }) => state === 'queued');
    rmSync(path.join(first.runs, '.community/uploads', bad.id.split('-')[1]!, 'gone.txt'));
    const provider = await startProvider(first.url, folder);
    expect(await alice.until(bad.id)).toMatchObject({ state: 'failed', error: { code: 'HELIO-1007' } });
    const before = await progress(alice, good);
    await first.kill();
    await serve(folder, 'runs', port, ['--free']);
    await progress(alice, before);
    expect(await cancel(alice, good.id)).toMatchObject({ budgetMicro: null, spentMicro: 0 });
    expect((await run(['community', 'jobs'], folder)).stdout).toMatch(/alice +cancelled.*alice +failed/s);
    await provider.stop();
  },
  900_000,
);

it.runIf(IS_SOAK && findPostgres() !== undefined && HAS_S3)(
  '[soak] moves the market, the uploads, a job and its budget to the other host when the primary is killed',
  async () => {
    const folder = newFolder();
    const [database, blobs] = [(await startPostgres())!, await startS3()];
    onTestFinished(async () => void (await Promise.all([database.stop(), blobs.stop()])));
    const shared = ['--store', database.url, '--blobs', 's3://runs/community'];
    const primary = await serve(folder, 'a', await freePort(), shared, blobs.environment);
    const other = await serve(folder, 'b', await freePort(), shared, blobs.environment);
    expect(primary.stderr()).toContain('This host is the primary');
    const operator = operatorOf(other.runs, other.url);
    const isReady = (): Promise<void> =>
      expect
        .poll(async () => (await operator.fetch('GET', '/v1/jobs')).status, { timeout: 200_000, interval: 500 })
        .toBe(200);
    await isReady();
    const alice = await invite(operator, 'alice', { credits: '1000' });
    await alice.upload('text.txt', TEXT);
    const provider = await startProvider(other.url, folder);
    const before = await progress(alice, await alice.submit({ file: LONG_RUN, budget: '400' }));
    expect(primary.stderr()).toContain(before.id);

    await primary.kill();
    await isReady();
    expect(await (await alice.fetch('GET', '/v1/files/content?path=text.txt')).text()).toBe(TEXT);
    await progress(alice, before);
    expect((await alice.ask<TenantAccount>('GET', '/v1/tenant')).availableMicro).toBe(600e6);
    const job = await cancel(alice, before.id);
    const { leases } = await provider.client.mine();
    // Every merge of 100 steps is paid once. The round that the cancellation interrupts is not merged.
    const { merges } = await alice.ask<Run>('GET', `/v1/runs/${job.id}`);
    expect(leases.reduce((sum, { tokens }) => sum + tokens, 0)).toBe(merges * 100 * 32);
    expect(leases.reduce((sum, { billedMicro }) => sum + billedMicro, 0)).toBe(job.spentMicro);
    expect((await alice.ask<TenantAccount>('GET', '/v1/tenant')).availableMicro).toBe(1000e6 - job.spentMicro);
    await alice.ask('DELETE', `/v1/jobs/${job.id}`);
    await expect.poll(() => operator.ask('GET', '/v1/runs')).toEqual([]);
    await provider.stop();
  },
  900_000,
);

it.runIf(IS_SOAK && findPostgres() !== undefined && HAS_S3)(
  '[soak] keeps the operator signed in and a class list imported when the primary is killed',
  async () => {
    const folder = newFolder();
    const [database, blobs] = [(await startPostgres())!, await startS3()];
    onTestFinished(async () => void (await Promise.all([database.stop(), blobs.stop()])));
    const shared = ['--store', database.url, '--blobs', 's3://runs/community'];
    const primary = await serve(folder, 'a', await freePort(), shared, blobs.environment);
    const other = await serve(folder, 'b', await freePort(), shared, blobs.environment);
    const operator = operatorOf(primary.runs, primary.url);
    const password = { password: 'five quite random words' };
    await operator.ask('POST', '/v1/password', password);
    const signedIn = await operator.fetch('POST', '/v1/session/password', password);
    // Behind one public name, the cookie would have one name on both hosts.
    const cookie = signedIn.headers.get('set-cookie')!.split(';')[0]!.replace(/\d+/, new URL(other.url).port);
    const browse = async (method: string, at: string, body: object): Promise<unknown> =>
      (
        await fetch(other.url + at, {
          method,
          headers: { cookie, 'content-type': 'application/json' },
          body: JSON.stringify(body),
        })
      ).json();
    const list = { base64: Buffer.from("Name,Credits\nZoë O'Neil,200").toString('base64') };
    const importAndCorrect = async (): Promise<void> => {
      await expect
        .poll(() => browse('POST', '/v1/operator/people/import', list), { timeout: 200_000, interval: 500 })
        .toMatchObject({ rows: [{ name: 'zoe-oneil' }] });
      expect(await browse('PATCH', '/v1/tenants/zoe-oneil', { removeCredits: '180', key: 'typo' })).toMatchObject({
        availableMicro: 20e6,
      });
    };
    await importAndCorrect();
    await primary.kill();
    await importAndCorrect();
  },
  900_000,
);

it.runIf(IS_SOAK && findPostgres() !== undefined && HAS_S3)(
  '[soak] continues a job from a backup of PostgreSQL and S3, bills its tokens once, and revives no link',
  async () => {
    const [folder, port] = [newFolder(), await freePort()];
    const [old, empty, blobs] = [(await startPostgres())!, (await startPostgres())!, await startS3()];
    onTestFinished(async () => void (await Promise.all([old.stop(), empty.stop(), blobs.stop()])));
    const [from, to] = [old, empty].map(({ url }, i) => ['--store', url, '--blobs', `s3://runs/${i}`]);
    const community = (...args: string[]) => runWarm(['community', ...args], folder, blobs.environment);
    const data = ['--data-root', path.join(folder, 'shared')] as const;
    mkdirSync(data[1]);
    writeFileSync(path.join(data[1], 'own.txt'), TEXT);
    const first = await serve(folder, 'runs', port, [...from!, ...data], blobs.environment);
    const newLink = async (): Promise<string> => {
      const operator = operatorOf(first.runs, first.url);
      return (await operator.ask<{ link: string }>('POST', '/v1/runs/own/invitations', { uses: 1 })).link;
    };
    const own = { name: 'own', file: runFile(1_000_000, { data: 'own.txt' }) };
    await operatorOf(first.runs, first.url).ask('POST', '/v1/runs', own);
    const older = await newLink();
    const alice = await invite(operatorOf(first.runs, first.url), 'alice', { credits: '1000' });
    await alice.upload('text.txt', TEXT);
    const provider = await startProvider(first.url, folder);
    const job = await progress(alice, await alice.submit({ file: LONG_RUN, budget: '400' }));
    const password = { password: 'the leaked password' };
    const signIn = (): Promise<Response> => new Caller(first.url, '').fetch('POST', '/v1/session/password', password);
    await operatorOf(first.runs, first.url).ask('POST', '/v1/password', password);
    expect((await signIn()).status).toBe(200);
    expect(await community('backup', 'backup', ...from!)).toMatchObject({ status: 0, stderr: '' });
    const newer = await newLink();
    expect([await tryToJoin(older, 'ada'), await tryToJoin(newer, 'bob')]).toEqual(['welcome', 'welcome']);
    await progress(alice, job);
    await first.kill();
    expect((await community('backup', 'other')).stderr).toContain('give its --store and --blobs');
    rmSync(first.runs, { recursive: true });
    expect((await community('restore', 'backup', ...from!)).stderr).toContain('Create an empty database');
    expect(await community('restore', 'backup', ...to!)).toMatchObject({ status: 0, stderr: '' });
    const second = await serve(folder, 'runs', port, [...to!, ...data], blobs.environment);
    await expect.poll(async () => (await alice.fetch('GET', '/v1/jobs')).status, { timeout: 200_000 }).toBe(401);
    expect((await signIn()).status).toBe(401);
    const invited = await vi.waitFor(() => invite(operatorOf(second.runs, second.url), 'alice', {}), 200_000);
    await progress(invited, job);
    const newest = await vi.waitFor(newLink, 200_000);
    for (const link of [older, newer])
      expect(await tryToJoin(link, 'eve')).toMatchObject({ what: expect.stringContaining('revoked') });
    expect(await tryToJoin(newest, 'ada')).toBe('welcome');
    const { tokens, spentMicro } = await cancel(invited, job.id);
    const { leases, funds } = await provider.client.mine();
    expect([leases.reduce((sum, lease) => sum + lease.tokens, 0), funds.availableMicro]).toEqual([tokens, spentMicro]);
    await provider.stop();
  },
  900_000,
);
