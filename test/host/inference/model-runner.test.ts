import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { getPriority, setPriority, tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest';
import { type Job, ModelRunner } from '../../../src/host/inference/model-runner.ts';
import type { Progress } from '../../../src/host/inference/tasks.ts';
import { orUndefined } from '../../../src/util/attempt.ts';
import { isAlive } from '../../../src/util/processes.ts';
import { writeLanguageRuns } from './models.ts';

const runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-runner-'));
beforeAll(async () => void (await writeLanguageRuns(runs)));
afterAll(() => rmSync(runs, { recursive: true }));

function runnerWith(limits: ConstructorParameters<typeof ModelRunner>[0]): ModelRunner {
  const runner = new ModelRunner(limits);
  onTestFinished(() => runner.close());
  return runner;
}

let scratch = '';
function job(maxTokens: number, more: Partial<Job> = {}): Job {
  const folder = path.join(runs, 'text');
  const generation = { model: 'trained', prompt: 'The', maxTokens, temperature: 0, seed: 1 } as const;
  return {
    signal: new AbortController().signal,
    prepare: async (own) => {
      scratch = own;
      return { kind: 'generate', weights: { kind: 'final', key: folder, folder }, generation, threads: 1 };
    },
    ...more,
  };
}
/** Greedy decoding of this model never reaches an end token, so only a cancellation ends such a job. */
const ENDLESS = Number.POSITIVE_INFINITY;

it('runs tasks in turn in one low-priority process, with a bounded queue, and exits when idle', async () => {
  vi.stubEnv('HELIOTROPE_PRIORITY', '');
  onTestFinished(() => void vi.unstubAllEnvs());
  const runner = runnerWith({ maxTasks: 2, idleMs: 1 });
  const [first, second] = [new AbortController(), new AbortController()];
  const generating = Promise.withResolvers<void>();
  const report = ({ kind }: Progress): void => void (kind === 'text' && generating.resolve());
  const running = runner.run(job(ENDLESS, { signal: first.signal, report }));
  const waiting = runner.run(job(ENDLESS, { signal: second.signal }));
  expect(() => runner.run(job(1))).toThrow('busy with 2 requests');
  await expect.poll(() => runner.pid).toBeDefined();
  const pid = runner.pid!;
  expect(getPriority(pid)).toBeGreaterThanOrEqual(10);
  // Only root may raise a priority again. Beside the other tests, the process otherwise starts slowly.
  orUndefined(() => setPriority(pid, getPriority()));
  await generating.promise;

  // A client that leaves frees its place in the queue, or stops the running task.
  second.abort();
  await expect(waiting).rejects.toThrow('canceled');
  const seen: [Progress, number | undefined][] = [];
  const next = runner.run(job(2, { report: (progress) => seen.push([progress, runner.pid]) }));
  expect(seen).toEqual([[{ kind: 'status', status: 'queued' }, pid]]);
  first.abort();
  await Promise.all([running, next]);
  expect(seen.at(-1)).toEqual([{ kind: 'text', text: expect.any(String) }, pid]);
  await expect.poll(() => isAlive(pid) || existsSync(scratch)).toBe(false);
});

it('reports a process that has stalled or died, and starts another for the next task', async () => {
  const stalled = runnerWith({ stalledMs: 1 });
  await expect(stalled.run(job(ENDLESS))).rejects.toThrow('has stopped');
  const runner = runnerWith({});
  const dying = runner.run(job(ENDLESS));
  const next = runner.run(job(1));
  await expect.poll(() => runner.pid).toBeDefined();
  process.kill(runner.pid!, 'SIGKILL');
  await expect(dying).rejects.toThrow('has stopped');
  await next;
});

it("serves clients in turn, and lets none of them take another's places", async () => {
  const runner = runnerWith({ maxTasks: 1 });
  const served: string[] = [];
  const ask = (id: string): Promise<unknown> => {
    const prepare = (): Promise<never> => Promise.reject(new Error(`task ${served.push(id)} needs no model`));
    return runner.run(job(1, { client: { id, maxTasks: 3 }, prepare }));
  };
  const tasks = [...'aaabbc'].map(ask);
  expect(() => ask('a')).toThrow('your limit');
  await Promise.allSettled(tasks);
  expect(served.join('')).toBe('abcaba');
});
