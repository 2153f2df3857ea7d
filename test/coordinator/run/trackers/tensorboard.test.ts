/** Event files, as TensorBoard's own reader sees them. */
import { readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { parse, stringify } from 'yaml';
import type { HostedJob } from '../../../../src/api/schemas/community.ts';
import type { Summary } from '../../../../src/coordinator/report/summary.ts';
import { encodeEvents } from '../../../../src/coordinator/run/trackers/event-file.ts';
import { Follower } from '../../../../src/coordinator/run/trackers/follower.ts';
import type { Entry } from '../../../../src/coordinator/run/trackers/history.ts';
import { HistoryFile } from '../../../../src/coordinator/run/trackers/history-file.ts';
import { streamMetrics } from '../../../../src/coordinator/run-folder/metrics-file.ts';
import { resumeInOneProcess, runWarm, scratch, tinyRun } from '../../../e2e/command.ts';
import { provideInProcess } from '../../../host/community/in-process-provider.ts';
import { runFile, startCommunity, TEXT } from '../../../host/community/server.ts';
import { readEvents, TENSORBOARD } from './read-events.ts';

const folder = scratch();
afterAll(() => rmSync(folder, { recursive: true, force: true }));
const withBoard = it.skipIf(TENSORBOARD === undefined);

const SETTINGS: Entry = { kind: 'settings', atS: 1, step: 0, settings: { seed: '7', name: 'größe' } };
const lossAt = (step: number, loss: number): Entry => ({ kind: 'scalars', atS: 1, step, values: { loss } });

withBoard('completes a torn file, and discards the points after a rollback', async () => {
  const file = path.join(folder, 'torn/events.out.tfevents.1.heliotrope');
  const entries = [SETTINGS, lossAt(1, 4), lossAt(2, 3), lossAt(3, 2), lossAt(4, 1)];
  await new HistoryFile(file, encodeEvents).sync(entries);
  truncateSync(file, statSync(file).size - 7);
  await new HistoryFile(file, encodeEvents).sync([...entries, { kind: 'rollback', atS: 1, step: 2 }, lossAt(3, 2.5)]);
  const board = await readEvents(path.dirname(file));
  expect(board.scalars['train/loss']!.join(' ')).toBe('1,4 2,3 3,2.5');
  expect(board).toMatchObject({ hparams: { seed: 7, name: 'größe' }, text: expect.stringContaining('name: größe') });
});

it('warns once about a file that cannot be written, and catches up', async () => {
  const [obstacle, entries, notices] = [path.join(folder, 'blocked'), [SETTINGS], [] as string[]];
  writeFileSync(obstacle, '');
  const file = new HistoryFile(path.join(obstacle, 'events'), encodeEvents);
  let attempts = 0;
  const sync = (all: readonly Entry[]) => file.sync(all).finally(() => attempts++);
  const follower = new Follower({ name: file.name, sync }, entries, (notice) => notices.push(notice));
  await expect.poll(() => attempts).toBeGreaterThan(1);
  entries.push(lossAt(1, 4));
  rmSync(obstacle);
  await follower.close('finished', 600_000);
  expect(readFileSync(file.name)).toEqual(Buffer.concat(entries.map(encodeEvents)));
  expect(notices).toEqual([expect.stringContaining(`cannot log to ${file.name}`)]);
});

it('gives up on a tracker that never answers', async () => {
  const notices: string[] = [];
  const hanging = { name: 'it', sync: () => new Promise<void>(() => {}) };
  await new Follower(hanging, [SETTINGS], (notice) => notices.push(notice)).close('finished', 10);
  expect(notices).toEqual([expect.stringContaining('lacks the end')]);
});

withBoard('logs a run of two islands through an outage of MLflow and a resume', async () => {
  const logins = new Set<string | undefined>();
  const down = createServer((request, response) => {
    logins.add(request.headers.authorization);
    response.writeHead(503).end();
  }).listen(0, '127.0.0.1');
  onTestFinished(() => void down.close());
  await new Promise((resolve) => down.once('listening', resolve));
  const uri = `http://127.0.0.1:${(down.address() as AddressInfo).port}`;
  const inner = { rate: 0.02, warmUpSteps: 40, schedule: 'constant' };
  const more = { islands: 2, inner, stop: { steps: 20 }, reportTo: ['tensorboard', 'mlflow'] };
  const environment = { MLFLOW_TRACKING_URI: uri, MLFLOW_TRACKING_TOKEN: 'open-sesame' };
  const trained = await runWarm(
    ['train', tinyRun(folder, 'logged', more), '--engine', 'embedded'],
    folder,
    environment,
  );
  expect(trained.status, trained.stderr).toBe(0);
  expect(trained.stderr.match(/cannot log to MLflow/g)).toHaveLength(1);
  expect([...logins]).toEqual(['Bearer open-sesame']);

  const run = path.join(folder, 'runs/logged');
  const stored = path.join(run, 'run.yaml');
  writeFileSync(stored, stringify({ ...parse(readFileSync(stored, 'utf8')), stop: { steps: 40 } }));
  const resumed = await resumeInOneProcess('logged', folder);
  expect(resumed.status, resumed.stderr).toBe(0);

  const { scalars, hparams } = await readEvents(path.join(run, 'tensorboard'));
  const steps = [10, 20, 30, 40];
  // Linear warm-up, as in transformers' `get_constant_schedule_with_warmup`.
  expect(scalars['train/learning_rate']).toEqual(steps.map((step) => [step, expect.closeTo((0.02 * step) / 40, 7)]));
  for (const name of ['loss', 'grad_norm', 'train_tokens_per_second', 'energy_wh'])
    expect(scalars[`train/${name}`]!.flatMap(([step, value]) => (value > 0 ? step : []))).toEqual(steps);
  expect(scalars['train/num_tokens']).toEqual(steps.map((step) => [step, step * 2 * 4 * 64]));
  const evaluations = new Map<number, number>();
  for await (const record of streamMetrics(run, ['evaluation']))
    if (record.kind === 'evaluation' && !evaluations.has(record.runStep))
      evaluations.set(record.runStep, Math.fround(record.loss));
  expect(scalars['eval/loss']).toEqual([...evaluations]);
  const summary: Summary = JSON.parse(readFileSync(path.join(run, 'summary.json'), 'utf8'));
  expect(scalars['eval/final_loss']!.at(-1)).toEqual([40, Math.fround(summary.validationLoss.after!)]);
  expect(hparams).toMatchObject({ 'inner.learningRate': 0.02, batchSize: 4 });
  for (const file of readdirSync(run, { recursive: true, withFileTypes: true }).filter((each) => each.isFile()))
    expect(readFileSync(path.join(file.parentPath, file.name)).includes('open-sesame'), file.name).toBe(false);
});

withBoard("gives a tenant its job's event file, and refuses MLflow", async () => {
  const server = await startCommunity();
  onTestFinished(() => server.close());
  const [alice, bob] = [await server.invite('alice'), await server.invite('bob')];
  await alice.upload('text.txt', TEXT);
  const file = runFile(20, { reportTo: 'mlflow' });
  const parameters = { reportTo: ['none', 'mlflow'] };
  const swept = { name: 'a', file: runFile(20, { sweep: { parameters } }), budget: '1' };
  await expect(alice.submit({ file })).rejects.toThrow('cannot make the host contact');
  // A sweep's later trials are checked in the background.
  const sweep = await alice.ask<{ id: string; trials: HostedJob[] }>('POST', '/v1/sweeps', swept);
  expect(JSON.stringify((await alice.until(sweep.trials[1]!.id)).error)).toContain('cannot make the host contact');
  await alice.ask('POST', `/v1/sweeps/${sweep.id}/cancel`, {});
  await expect(server.operator.ask('POST', '/v1/runs', { name: 'a', file })).rejects.toThrow('cannot make the host');

  onTestFinished(await provideInProcess(server.url, server.folder));
  const { id } = await alice.until((await alice.submit({ file: runFile(20, { reportTo: 'tensorboard' }) })).id);
  expect((await bob.fetch('GET', `/v1/runs/${id}/tensorboard`)).status).toBe(404);
  const response = await alice.fetch('GET', `/v1/runs/${id}/tensorboard`);
  writeFileSync(path.join(folder, 'job.tfevents'), await response.bytes());
  const board = await readEvents(path.join(folder, 'job.tfevents'));
  expect(board.scalars['train/loss']!.at(-1)![0]).toBe(20);
  expect(board.text).not.toContain(server.folder);
  expect(server.faults).toEqual([]);
});
