/** Reads descriptors and threads from /proc, so it needs Linux. */
import { globSync, mkdirSync, readdirSync, readFileSync, readlinkSync, rmSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import path from 'node:path';
import threads from 'node:worker_threads';
import { expect, it, onTestFinished, vi } from 'vitest';
import { orUndefined } from '../../../src/util/attempt.ts';
import { scratch } from '../../e2e/command.ts';
import { IS_SOAK } from '../../soak.ts';
import { CONVERSATIONS, writeTinyBase } from '../new-run/fixtures.ts';
import { provideInProcess } from './in-process-provider.ts';
import { startCommunity } from './server.ts';

const [ROUNDS, JOBS_PER_ROUND] = IS_SOAK ? [10, 5] : [1, 2];
const FILE = JSON.stringify({
  ...{ model: { base: 'tiny', lora: { rank: 1 } }, data: 'chats.jsonl', islands: 1, batchSize: 1 },
  ...{ stop: { steps: 1 }, evaluation: { tokens: 64 }, sample: { tokens: 1 } },
});

/** The server's first job creates these, and all others share them. */
const WRITTEN_ONCE = /runs\/(\.secrets|latest|\.host\/members\.json)$/;

const descriptorsOf = (pid: string): readonly string[] =>
  (orUndefined(() => readdirSync(`/proc/${pid}/fd`)) ?? []).flatMap(
    (fd) => orUndefined(() => readlinkSync(`/proc/${pid}/fd/${fd}`)) ?? [],
  );

/** The files in `folder` that this process and its children have open. */
function openFilesIn(folder: string): readonly string[] {
  const children = readFileSync(`/proc/self/task/${process.pid}/children`, 'utf8').split(' ').filter(Boolean);
  return ['self', ...children]
    .flatMap(descriptorsOf)
    .filter((file) => file.startsWith(folder))
    .sort();
}

/** The threads that start from now on and have not ended, also those of the tests' pool. test/setup.ts undoes this. */
function trackThreads(): ReadonlyMap<object, string> {
  const running = new Map<object, string>();
  threads.Worker = new Proxy(threads.Worker, {
    construct(Worker, given) {
      const worker: threads.Worker = Reflect.construct(Worker, given);
      running.set(worker, String(given[0]));
      return worker.once('exit', () => running.delete(worker));
    },
  });
  syncBuiltinESMExports();
  return running;
}

it(`keeps no descriptor, thread or file of ${ROUNDS * JOBS_PER_ROUND} fine-tunes`, async () => {
  const [folder, home] = [scratch(), scratch()];
  const temporary = path.join(folder, 'tmp');
  mkdirSync(temporary);
  vi.stubEnv('TMPDIR', temporary);
  const shared = path.join(folder, 'shared');
  writeTinyBase(path.join(shared, 'tiny'));
  const server = await startCommunity({ isFree: true }, { dataRoots: [shared] }, folder);
  const stop = await provideInProcess(server.url, home, { islands: JOBS_PER_ROUND });
  onTestFinished(async () => {
    await stop().finally(server.close);
    vi.unstubAllEnvs();
    for (const each of [folder, home]) rmSync(each, { recursive: true, force: true, maxRetries: 3 });
  });
  const alice = await server.invite('alice', { quotas: { running: JOBS_PER_ROUND } });
  await alice.upload('chats.jsonl', CONVERSATIONS);

  const running = trackThreads();
  const held = () => ({
    openFiles: openFilesIn(folder),
    threads: [...running.values()],
    files: globSync(['**', '**/.*/**'], { cwd: folder })
      .filter((file) => !WRITTEN_ONCE.test(file))
      .sort(),
  });
  const sockets = (): number => descriptorsOf('self').filter((target) => target.startsWith('socket:')).length;
  const [before, socketsBefore] = [held(), sockets()];

  const train = async (): Promise<void> => {
    const { id } = await alice.submit({ file: FILE, budget: undefined });
    expect(await alice.until(id)).toMatchObject({ state: 'succeeded', hasModel: true });
    await alice.ask('GET', `/v1/runs/${id}`);
    await alice.ask('DELETE', `/v1/jobs/${id}`, {});
  };
  for (let round = 0; round < ROUNDS; round++) await Promise.all(Array.from({ length: JOBS_PER_ROUND }, train));
  await expect.poll(held, { timeout: 30_000 }).toEqual(before);
  // Idle connections and the pipes of an idle reader remain, however many jobs have run.
  await expect.poll(sockets, { timeout: 30_000 }).toBeLessThan(socketsBefore + 20);
  expect(server.faults).toEqual([]);
}, 3_000_000);
