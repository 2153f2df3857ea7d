/** `reportTo` against a real `mlflow server` and a real `tensorboard`. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import { findMlflowPython } from '../../scripts/install/mlflow.mjs';
import { encodeEvents } from '../../src/coordinator/run/trackers/event-file.ts';
import { type Entry, keptScalars, readHistory } from '../../src/coordinator/run/trackers/history.ts';
import { HistoryFile } from '../../src/coordinator/run/trackers/history-file.ts';
import { MlflowTracker } from '../../src/coordinator/run/trackers/mlflow.ts';
import { MlflowClient } from '../../src/coordinator/run/trackers/mlflow-client.ts';
import { TENSORBOARD } from '../coordinator/run/trackers/read-events.ts';
import { run, scratch, start, tinyRun } from '../e2e/command.ts';
import { freePort, listening } from '../services/ports.ts';
import { SLOW_STEPS } from '../slow-steps.ts';

const MLFLOW = findMlflowPython();
const WAIT = { timeout: 600_000, interval: 500 };
const folder = scratch();
const [mlflowPort, boardPort] = [await freePort(), await freePort()];
const environment = { MLFLOW_TRACKING_URI: `http://127.0.0.1:${mlflowPort}`, MLFLOW_EXPERIMENT_NAME: 'sun & wind' };
const stops: (() => Promise<unknown>)[] = [];

afterAll(async () => {
  await Promise.all(stops.map((stop) => stop()));
  rmSync(folder, { recursive: true, force: true });
});

async function serve(python: string, args: string, port: number): Promise<void> {
  const env = { ...process.env, MLFLOW_DISABLE_TELEMETRY: 'true', MLFLOW_SERVER_ENABLE_JOB_EXECUTION: 'false' };
  const words = [...args.split(' '), '--host', '127.0.0.1', '--port', String(port)];
  // Both programs start further processes.
  const child = spawn(python, words, { cwd: folder, env, stdio: 'ignore', detached: true });
  const closed = once(child, 'close');
  stops.push(async () => child.exitCode === null && process.kill(-child.pid!, 'SIGKILL') && closed);
  await listening(port, WAIT.timeout);
}

type Pairs = { key: string; value: string }[];
type MlflowRun = { info: Record<'run_id' | 'run_name' | 'status', string>; data: Record<'params' | 'tags', Pairs> };

async function mlflow<T>(route: string, body?: object): Promise<T> {
  const post = body && { method: 'POST', body: JSON.stringify(body), headers: { 'content-type': 'application/json' } };
  return (await fetch(`${environment.MLFLOW_TRACKING_URI}/api/2.0/mlflow/${route}`, post)).json() as Promise<T>;
}

/** Newest first. */
async function mlflowRuns(name: string): Promise<MlflowRun[]> {
  const route = `experiments/get-by-name?experiment_name=${encodeURIComponent(environment.MLFLOW_EXPERIMENT_NAME)}`;
  const { experiment } = await mlflow<{ experiment?: { experiment_id: string } }>(route);
  const search = { experiment_ids: [experiment?.experiment_id], order_by: ['attributes.run_name DESC'] };
  const { runs = [] } = experiment ? await mlflow<{ runs?: MlflowRun[] }>('runs/search', search) : {};
  return runs.filter(({ info }) => info.run_name.startsWith(name));
}

async function mlflowCurve({ info }: MlflowRun, key: string): Promise<number[][]> {
  const route = `metrics/get-history?run_id=${info.run_id}&metric_key=${key}`;
  const { metrics = [] } = await mlflow<{ metrics?: { step: number; value: number }[] }>(route);
  return metrics.map(({ step, value }) => [step, value]).sort(([a], [b]) => a! - b!);
}

async function boardCurve(name: string, tag: string): Promise<number[][]> {
  const query = new URLSearchParams({ run: `${name}/tensorboard`, tag });
  const response = await fetch(`http://127.0.0.1:${boardPort}/data/plugin/scalars/scalars?${query}`);
  return response.ok ? ((await response.json()) as number[][]).map(([, step, value]) => [step!, value!]) : [];
}

describe.skipIf(MLFLOW === undefined || TENSORBOARD === undefined)('real trackers', { timeout: 1_800_000 }, () => {
  it('show a run while it trains, catch up after an outage, and continue after a resume', async () => {
    const more = { islands: 1, stop: { steps: 'endless' }, reportTo: ['tensorboard', 'mlflow'] };
    const slow = { ...environment, ...SLOW_STEPS, MLFLOW_TAGS: '{"team": "nlp"}' };
    const first = start(['train', tinyRun(folder, 'live', more), '--engine', 'embedded'], folder, slow);
    await first.said('cannot log to MLflow');
    await serve(TENSORBOARD!, '-m tensorboard.main --logdir runs --reload_interval 1', boardPort);
    await serve(MLFLOW!, '-m mlflow server --workers 1 --backend-store-uri sqlite:///mlflow.db', mlflowPort);
    const shown = (await boardCurve('live', 'train/loss')).length;
    await expect.poll(async () => (await boardCurve('live', 'train/loss')).length, WAIT).toBeGreaterThan(shown + 2);
    await expect
      .poll(async () => (await mlflowCurve((await mlflowRuns('live'))[0]!, 'loss')).length, WAIT)
      .toBeTruthy();
    first.child.kill('SIGINT');
    await first.done;
    expect(await mlflowRuns('live')).toMatchObject([{ info: { status: 'KILLED' } }]);

    const stored = path.join(folder, 'runs/live/run.yaml');
    const steps = 10 * Math.ceil((await readHistory(path.dirname(stored))).at(-1)!.step / 10) + 30;
    writeFileSync(stored, stringify({ ...parse(readFileSync(stored, 'utf8')), stop: { steps } }));
    const resumed = await run(['train', '--resume', 'live', '--engine', 'embedded'], folder, environment);
    expect(resumed.stderr).not.toContain('MLflow');
    const runs = await mlflowRuns('live');
    expect(runs).toMatchObject([{ info: { status: 'FINISHED' } }]);
    expect(runs[0]!.data.params).toContainEqual({ key: 'inner.learningRate', value: '0.03' });
    expect(runs[0]!.data.tags).toContainEqual({ key: 'team', value: 'nlp' });
    expect(runs[0]!.data.tags.filter(({ key }) => key.startsWith('resumed.'))).toEqual([
      { key: 'resumed.stop.steps', value: String(steps) },
    ]);
    const scalars = keptScalars(await readHistory(path.dirname(stored)));
    const tags = { loss: 'train/loss', grad_norm: 'train/grad_norm', eval_loss: 'eval/loss' };
    for (const [name, tag] of Object.entries(tags)) {
      const curve = scalars.flatMap(({ step, values }) =>
        Object.hasOwn(values, name) ? [[step, values[name]!] as const] : [],
      );
      expect(curve.at(-1)![0]).toBe(steps);
      expect(await mlflowCurve(runs[0]!, name)).toEqual(curve);
      await expect.poll(() => boardCurve('live', tag), WAIT).toEqual(curve.map(([x, y]) => [x, Math.fround(y)]));
    }
  });

  it('show only the kept points after a rollback, also of a history that needs several requests', async () => {
    const lossAt = (step: number, loss: number): Entry => ({ kind: 'scalars', atS: 1e9, step, values: { loss } });
    const settings = Object.fromEntries(Array.from({ length: 150 }, (_, i) => [`key${i}`, String(i)]));
    const before: Entry[] = [
      { kind: 'settings', atS: 1e9, step: 0, settings },
      ...Array.from({ length: 1_100 }, (_, i) => lossAt(i + 1, 4)),
    ];
    const tracker = new MlflowTracker(new MlflowClient(environment), { name: 'undone', identity: 'undone-0' });
    const file = new HistoryFile(path.join(folder, 'runs/undone/tensorboard/events.out.tfevents.1'), encodeEvents);
    for (const entries of [before, [...before, { kind: 'rollback', atS: 1e9, step: 2 } as const, lossAt(3, 5)]]) {
      await tracker.sync(entries, undefined, new AbortController().signal);
      await file.sync(entries);
    }
    const [kept, discarded] = (await mlflowRuns('undone')) as [MlflowRun, MlflowRun];
    expect([kept.info.status, discarded.info.status, kept.data.params.length]).toEqual(['RUNNING', 'KILLED', 150]);
    expect(await mlflowCurve(discarded, 'loss')).toHaveLength(1_100);
    expect((await mlflowCurve(kept, 'loss')).join(' ')).toBe('1,4 2,4 3,5');
    await expect.poll(async () => (await boardCurve('undone', 'train/loss')).at(-1), WAIT).toEqual([3, 5]);
  });
});
