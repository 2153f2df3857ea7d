import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { WebSocket } from 'ws';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { readWorkerLink } from '../../src/coordinator/run/merge-workers/link.ts';
import { WorkerPool } from '../../src/coordinator/run/merge-workers/pool.ts';
import { WORKER_PATH } from '../../src/coordinator/run/merge-workers/protocol.ts';
import { runMergeWorker } from '../../src/coordinator/run/merge-workers/worker.ts';
import { HostPort } from '../../src/host/listener/port.ts';
import { inMemory } from '../../src/ml/tensor/tensor-source.ts';
import { freePort } from '../services/ports.ts';
import { startPostgres } from '../services/postgres.ts';
import { HAS_S3, type S3Server, startS3 } from '../services/s3.ts';
import { initialOf, OUTER, replay, SLICE_ELEMENTS } from '../shared/replay.ts';
import { syntheticIsland, uploadModel } from '../shared/synthetic-island.ts';
import { IS_SOAK } from '../soak.ts';
import { type Running, runWarm, scratch, start } from './command.ts';

/** `serve --merge-workers` and `worker` as processes, with SeaweedFS. `npm run bench clusters` adds PostgreSQL. */

const ELEMENTS = 4.5 * SLICE_ELEMENTS;
const MERGES = 8;
const MODEL = new Map([
  [
    'weight',
    inMemory(
      [ELEMENTS],
      new Float32Array(ELEMENTS).map((_, i) => initialOf(i)),
    ),
  ],
]);

let s3: S3Server;

function runIn(folder: string, outer: object = {}): string[] {
  const job = {
    ...{ name: 'large', model: { architecture: 'external' }, islands: 2, outer: { ...OUTER, ...outer } },
    ...{ stop: { steps: MERGES * OUTER.innerSteps }, checkpoints: { everyMerges: 3 } },
  };
  writeFileSync(path.join(folder, 'run.yaml'), JSON.stringify(job));
  return ['serve', 'run.yaml', '--port', '0', '--no-lan', '--merge-workers', '2'];
}

async function printed(host: Running, pattern: RegExp): Promise<string> {
  await host.said(pattern);
  return pattern.exec(host.stderr())![1]!;
}
const WORKER_LINK = /heliotrope worker '(.*)'/;
const INVITATION = /HELIOTROPE_INVITATION='(.*)'/;

describe.runIf(HAS_S3)('merge workers', () => {
  beforeAll(async () => {
    s3 = await startS3();
  });
  afterAll(() => s3.stop());

  it('lose no merge when one is killed, one hangs, and the coordinator is killed', async () => {
    const folder = scratch();
    const command = (...args: string[]): Running => start(args, folder, s3.environment);
    const status = async (): Promise<string> => (await runWarm(['status', 'large'], folder)).stdout;
    let host = command(...runIn(folder), '--blobs', 's3://runs/kills', '--heartbeat-timeout', '5');
    const [link, invitation] = [await printed(host, WORKER_LINK), await printed(host, INVITATION)];
    const [killed, frozen] = [command('worker', link), command('worker', link)];
    await Promise.all([killed.said('connected'), frozen.said('connected')]);
    await uploadModel(invitation, MODEL);

    const over = Promise.withResolvers<void>();
    const survivors = [frozen];
    const faults = new Map<number, () => Promise<void>>([
      [
        1,
        async () => {
          killed.child.kill('SIGKILL');
          await host.said('left: its connection closed (1 of 2 connected)');
          expect(await status()).toMatch(
            /1 of 2 merge workers connected.*\n.*left: its connection closed\n.*--role worker/,
          );
          const again = await runWarm(['invite', 'large', '--role', 'worker'], folder);
          survivors.push(command('worker', WORKER_LINK.exec(again.stdout)![1]!), command('worker', link));
          await host.said('connected (1 spare)');
        },
      ],
      [
        4,
        async () => {
          // The merge is sent to the frozen worker, which wakes up once the spare has its slices.
          frozen.child.kill('SIGSTOP');
          void host.said('it sent no heartbeat').then(() => frozen.child.kill('SIGCONT'), over.reject);
        },
      ],
      [
        6,
        async () => {
          host.child.kill('SIGKILL');
          await host.done;
          host = command('serve', '--resume', 'large', '--no-lan');
          void host.done.then(() => over.resolve());
        },
      ],
    ]);
    const injected = new Map<number, Promise<void> | undefined>();
    const beforeUpload = (version: number): Promise<void> | undefined => {
      if (!injected.has(version)) injected.set(version, faults.get(version)?.());
      return injected.get(version);
    };
    await Promise.all([0, 1].map((index) => syntheticIsland(invitation, { index, beforeUpload, until: over.promise })));
    await over.promise;

    const { status: exit, stderr } = await host.done;
    expect(exit, stderr).toBe(0);
    const replayed = await replay(path.join(folder, 'runs/large'), 2, []);
    expect(replayed).toMatchObject({ merges: MERGES, wrongMerges: 0, wrongSlices: 0 });
    for (const worker of survivors) expect(await worker.done).toMatchObject({ status: 0 });
  });

  it.runIf(IS_SOAK)('[soak] follow the run to a standby host that has none of its files', async ({ skip }) => {
    const database = (await startPostgres()) ?? skip('PostgreSQL is not installed');
    onTestFinished(() => database.stop());
    const [first, second] = [scratch(), scratch()];
    const shared = ['--standby', '--store', database.url, '--blobs', 's3://runs/failover'];
    const port = ['--port', String(await freePort())];
    const host = start([...runIn(first), ...shared, ...port], first, s3.environment);
    const [link, invitation] = [await printed(host, WORKER_LINK), await printed(host, INVITATION)];
    const workers = [0, 1].map(() => start(['worker', link], first, s3.environment));
    // Without --merge-workers: the run keeps its number.
    const standby = start([...runIn(second).slice(0, -2), ...shared, ...port], second, s3.environment);
    await Promise.all([standby.said('standing by'), ...workers.map((worker) => worker.said('connected'))]);
    await uploadModel(invitation, MODEL);

    // After a checkpoint and a further merge.
    const beforeUpload = (version: number): undefined => void (version === 4 && host.child.kill('SIGKILL'));
    const until = standby.done.then(() => {});
    await Promise.all([0, 1].map((index) => syntheticIsland(invitation, { index, beforeUpload, until })));

    const { status, stderr } = await standby.done;
    expect([status, stderr]).toEqual([0, expect.stringContaining('2 of 2 connected')]);
    const replayed = await replay(path.join(second, 'runs/large'), 2, []);
    expect(replayed).toMatchObject({ merges: MERGES, wrongMerges: 0, wrongSlices: 0 });
    for (const worker of workers) expect(await worker.done).toMatchObject({ status: 0 });
  });

  it('are refused with a reason, and their host stops while it waits for them', async () => {
    const folder = scratch();
    const host = start(
      [...runIn(folder), '--blobs', 's3://runs/refusals', '--tls', 'self-signed'],
      folder,
      s3.environment,
    );
    const [link, invitation] = [await printed(host, WORKER_LINK), await printed(host, INVITATION)];
    const work = async (text: string, change: NodeJS.ProcessEnv = {}): Promise<unknown> =>
      runMergeWorker({
        ...{ link: readWorkerLink(text), name: 'test', folder, reconnectS: 0, say: () => {} },
        ...{ environment: { ...s3.environment, ...change }, signal: new AbortController().signal },
      });
    await expect(work(invitation)).rejects.toThrow('This link invites an island');
    await expect(work(link.slice(0, -1))).rejects.toThrow('incomplete');
    await expect(work(link.replace(/worker=.*/, `worker=${'a'.repeat(43)}`))).rejects.toThrow('not that of the run');
    await expect(work(link.replace(/fingerprint=\w+/, `fingerprint=${'0'.repeat(64)}`))).rejects.toThrow('certificate');
    await expect(work(link, { AWS_SECRET_ACCESS_KEY: 'wrong' })).rejects.toThrow('Check AWS_SECRET_ACCESS_KEY');
    await host.said(/merge worker test left: .*403 SignatureDoesNotMatch/);

    const { addresses, secret } = readWorkerLink(link);
    const old = new WebSocket(`wss://${addresses[0]}${WORKER_PATH}`, { rejectUnauthorized: false });
    old.on('open', () => old.send(JSON.stringify({ secret, version: '0.0.1', name: 'old' })));
    const answer = await new Promise((resolve) => old.once('message', (data) => resolve(JSON.parse(String(data)))));
    expect(answer).toMatchObject({ kind: 'refused', what: expect.stringContaining('this worker has 0.0.1') });

    expect((await runWarm(['status', 'large'], folder)).stdout).toMatch(/^large: waiting for merge workers\n +0 of 2/);
    host.child.kill('SIGTERM');
    expect(await host.done).toMatchObject({ status: 0 });
  });

  it('leave with a reason if their share does not fit, or their bucket is not the host’s', async () => {
    for (const [name, value] of Object.entries(s3.environment)) vi.stubEnv(name, value);
    onTestFinished(() => void vi.unstubAllEnvs());
    const folder = scratch();
    const said: string[] = [];
    const say = (sentence: string): void => void said.push(sentence);
    const job = resolveJob(parseRunFile('model: { architecture: external }', 'run.yaml'), 'huge');
    const pool = new WorkerPool({ count: 1, folder, job, blobs: 's3://runs/huge', timeoutMs: 60_000, say });
    const port = await HostPort.open({
      ...{ host: '127.0.0.1', port: 0, announced: [], origins: [], tls: {}, folder, say, onFault: () => {} },
      ...{ front: async () => {}, absent: () => undefined },
    });
    onTestFinished(() => port.close());
    pool.listen(port);
    const work = (change: NodeJS.ProcessEnv): Promise<unknown> =>
      runMergeWorker({
        ...{ link: readWorkerLink(WORKER_LINK.exec(said.join('\n'))![1]!), name: 'small', folder, reconnectS: 0 },
        ...{ say: () => {}, environment: { ...s3.environment, ...change }, signal: new AbortController().signal },
      });
    // Two slices of the default size.
    const small = { trainedCount: 2 ** 23, fragments: [{ index: 0, tensors: [], elements: 2 ** 23 }] };
    const three = new WorkerPool({ count: 3, folder, job, blobs: 's3://runs/huge', timeoutMs: 60_000, say });
    expect(three.placesFor(small).count).toBe(2);
    expect(said.at(-1)).toContain('only 2 of 3 merge workers');
    const place = pool.placesFor({ trainedCount: 1e14 }).open(0, new AbortController().signal, () => {});
    // SeaweedFS takes the first segment of this endpoint's path as the bucket, so the probe gets another key.
    await expect(work({ AWS_ENDPOINT_URL: `${s3.environment.AWS_ENDPOINT_URL}/runs` })).rejects.toThrow('different S3');
    await expect(work({})).rejects.toThrow(/needs at least 400 TB of memory.*more --merge-workers/);
    await expect.poll(() => said.at(-1)).toMatch(/small left: .*400 TB/);
    pool.close(false);
    await expect(place).rejects.toThrow('stopped while it waited');
  });

  it.each([
    ['no bucket', [], {}, /Add --blobs/],
    ['a missing bucket', ['--blobs', 's3://elsewhere'], {}, /Create the bucket/],
    ['a rule that needs whole fragments', ['--blobs', 's3://runs'], { averaging: 'median' }, /whole fragments/],
  ])('are refused at the start with %s', async (_, flags, outer, remedy) => {
    const folder = scratch();
    const { status, stderr } = await runWarm([...runIn(folder, outer), ...flags], folder, s3.environment);
    expect([status === 0, stderr]).toEqual([false, expect.stringMatching(remedy)]);
    expect(existsSync(path.join(folder, 'runs/large'))).toBe(false);
  });
});
