import { execFileSync } from 'node:child_process';
import { appendFileSync, existsSync, mkdtempSync, readdirSync, rmSync, statfsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { JobList } from '../../../src/api/schemas/community.ts';
import { orUndefined } from '../../../src/util/attempt.ts';
import { mayMount } from '../../may-mount.ts';
import { invite, operatorOf, runFile, startCommunity, startProvider, TEXT } from './server.ts';

it.skipIf(!mayMount())(
  'lets people sign in, read, download, cancel and delete on a full disk',
  async () => {
    const [disk, home] = ['disk', 'home'].map((name) => mkdtempSync(path.join(tmpdir(), `heliotrope-${name}-`))) as [
      string,
      string,
    ];
    // Uploads leave a gigabyte free, so the disk shrinks after them.
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=2g', 'tmpfs', disk]);
    onTestFinished(() => {
      execFileSync('umount', ['-l', disk]);
      for (const folder of [disk, home]) rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
    });
    const server = await startCommunity({}, {}, disk);
    onTestFinished(() => server.close());
    const alice = await server.invite('alice', { credits: '1000', quotas: { running: 1 } });
    for (const name of ['text.txt', 'old.txt']) await alice.upload(name, TEXT);
    execFileSync('mount', ['-o', 'remount,size=96m', disk]);
    const provider = await startProvider(server.url, home);
    onTestFinished(() => provider.stop());
    const ended = await alice.until((await alice.submit({ budget: '100' })).id);
    expect(ended.state).toBe('succeeded');
    const running = await alice.submit({ file: runFile(100_000, { outer: { innerSteps: 100 } }), budget: '400' });
    const queued = await alice.submit({ budget: '100' });
    await alice.until(running.id, ({ step }) => step > 0);

    const filler = path.join(disk, 'filler');
    /** Another program takes every free byte before each request. */
    const whenFull = <T>(request: () => Promise<T>): Promise<T> => {
      while (statfsSync(disk).bavail > 0) orUndefined(() => appendFileSync(filler, Buffer.alloc(2 ** 22)));
      return request();
    };
    const readiness = async (): Promise<unknown> => {
      const response = await fetch(`${server.url}/readyz`);
      return [response.status, await response.text()];
    };
    expect(await whenFull(readiness)).toEqual([503, 'the disk is full\n']);
    const operator = await whenFull(async () => operatorOf(server.runs, server.url));
    const again = await whenFull(() => invite(operator, 'alice', {}));
    expect(await whenFull(() => operator.ask('GET', '/v1/operator/disk'))).toMatchObject({ state: 'full' });
    expect((await whenFull(() => again.ask<JobList>('GET', '/v1/jobs'))).jobs).toHaveLength(3);

    const seen = [await whenFull(() => alice.submit().then(JSON.stringify, String))];
    expect(seen[0]).toContain("The server's disk is full.");
    seen.push(await whenFull(() => alice.upload('new.txt', TEXT).then(String, String)));
    expect(seen[1]).toContain('was not stored');
    await whenFull(() => operator.ask('POST', `/v1/jobs/${queued.id}/cancel`, {}));
    expect(await alice.until(queued.id)).toMatchObject({ state: 'cancelled', spentMicro: 0 });
    await whenFull(() => alice.ask('POST', `/v1/jobs/${running.id}/cancel`, {}));
    await expect
      .poll(async () => (await whenFull(() => alice.job(running.id))).state, { interval: 250 })
      .toBe('cancelled');

    await server.restart(() => whenFull(async () => {}));
    for (const at of [
      'tenant',
      'runs',
      ...[ended, running].flatMap(({ id }) => [`jobs/${id}`, `jobs/${id}/events`, `runs/${id}`]),
    ])
      seen.push(JSON.stringify(await whenFull(() => alice.ask('GET', `/v1/${at}`))));
    expect(seen.join('\n')).not.toMatch(new RegExp(`${disk}|Free some|--data-root|--runs`));
    for (const format of ['hf', 'gguf-q8_0']) {
      const model = await whenFull(() => alice.fetch('GET', `/v1/runs/${ended.id}/checkpoints/final/${format}`));
      expect([model.status, (await model.bytes()).length > 5_000]).toEqual([200, true]);
    }
    await whenFull(() => alice.ask('DELETE', '/v1/files?path=old.txt'));
    for (const { id } of [ended, running]) {
      await whenFull(() => alice.ask('DELETE', `/v1/jobs/${id}`));
      await expect.poll(() => existsSync(path.join(server.runs, id))).toBe(false);
    }

    // Even without the reserve, and after a refused write to the ledger, people can read.
    rmSync(path.join(server.runs, '.reserve'), { recursive: true });
    const grant = (): Promise<Response> => operator.fetch('PATCH', '/v1/tenants/alice', { credits: '1' });
    await expect.poll(async () => (await whenFull(grant)).status, { interval: 30 }).toBe(500);
    for (const at of ['tenant', 'jobs']) await whenFull(() => alice.ask('GET', `/v1/${at}`));

    rmSync(filler);
    expect(await readiness()).toEqual([200, 'ready\n']);
    await expect.poll(() => readdirSync(path.join(server.runs, '.reserve'))).toHaveLength(64);
  },
  600_000,
);
