/** What publishing costs a run: merge time with 1,000 viewers, and writing a checkpoint for download. */

import { fork, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { hostOptions } from '../../src/api/host-options.ts';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { type Checkpointed, saveParameters } from '../../src/coordinator/run/checkpoints/run-checkpoint.ts';
import { Snapshots } from '../../src/coordinator/run/checkpoints/snapshots.ts';
import { openRun } from '../../src/coordinator/run/lifecycle/open-run.ts';
import { prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { FileBlobs } from '../../src/coordinator/store/file-blobs.ts';
import { RunHost } from '../../src/host/host.ts';
import { orUndefined } from '../../src/util/attempt.ts';
import { compact } from '../../src/util/format.ts';
import { type Figure, median } from '../common/figures.ts';
import type { BenchOptions } from '../common/sections.ts';
import type { ViewerCounts } from './viewers-process.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const TEXT = { data: path.join(ROOT, 'data/austen/persuasion.txt'), tokenizer: { vocabularySize: 512 } };
const VIEWERS = 1_000;
const WINDOW_MS = 5_000;

async function inScratch<T>(work: (folder: string) => Promise<T>): Promise<T> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-public-'));
  return work(folder).finally(() => rmSync(folder, { recursive: true, force: true }));
}

export const viewers = ({ short }: BenchOptions): Promise<readonly Figure[]> =>
  inScratch((folder) => withViewers(folder, short ? 5 : 30));

/** A real host with TLS and one island that merges after every step. Windows with and without viewers alternate. */
async function withViewers(folder: string, pairs: number): Promise<readonly Figure[]> {
  const [file, runs] = [path.join(folder, 'open.yaml'), path.join(folder, 'runs')];
  const keys = {
    ...{ ...TEXT, model: { layers: 5, width: 128, heads: 4 }, islands: 1, batch: 2, context: 64 },
    outer: { strategy: 'diloco', schedule: 'fixed', innerSteps: 1 },
    stop: { steps: 1_000_000, divergence: false },
    ...{ evaluation: { everyMerges: 20, tokens: 128 }, checkpoints: { everyMerges: 1_000_000 } },
    publish: { page: {} },
  };
  writeFileSync(file, JSON.stringify(keys));
  const opened = await openRun({ kind: 'file', file, runs });
  const environment = { ...process.env, HELIOTROPE_HOME: path.join(folder, 'home') };
  const host = await RunHost.open({
    ...hostOptions(
      { lan: false, heartbeatTimeout: 60, storeTimeout: 60 },
      { host: '127.0.0.1', port: 0 },
      { runs, environment },
    ),
    ...{ folder: opened.folder, dataRoots: [], isLasting: false, tls: { tls: 'self-signed' }, emit: () => {} },
  });
  const { stage } = await host.begin(opened);
  if (stage.kind !== 'live') throw new Error(`The run is ${stage.kind}.`);
  const { invitation, served, server } = stage.life;
  const join = ['join', invitation, '--threads', '1', '--engine', 'embedded', '--device', 'cpu'];
  const island = spawn(process.execPath, [path.join(ROOT, 'src/cli/main.ts'), ...join], {
    env: environment,
    stdio: 'ignore',
  });
  const url = `https://${served.addresses[0]}/v1/public/open`;
  const crowd = fork(path.join(import.meta.dirname, 'viewers-process.ts'), [url, String(VIEWERS)]);
  const watch = async (isWatching: boolean): Promise<ViewerCounts> => {
    crowd.send(isWatching);
    return (await once(crowd, 'message'))[0] as ViewerCounts;
  };
  const totals = async () => {
    const { values } = await server.metrics.merges.get();
    const of = (end: string): number => values.find(({ metricName }) => metricName?.endsWith(end))?.value ?? 0;
    return { seconds: of('_sum'), merges: of('_count') };
  };
  const measure = async (isWatching: boolean) => {
    await watch(isWatching);
    const before = await totals();
    await sleep(WINDOW_MS);
    const after = await totals();
    const merges = after.merges - before.merges;
    if (merges === 0) throw new Error('The island has stopped merging.');
    return { mergeMs: (1000 * (after.seconds - before.seconds)) / merges, roundMs: WINDOW_MS / merges };
  };
  try {
    while ((await totals()).merges < 10 && island.exitCode === null) await sleep(100);
    const windows: (readonly Awaited<ReturnType<typeof measure>>[])[] = [];
    for (let i = 0; i < pairs; i++) windows.push([await measure(false), await measure(true)] as const);
    // Without merges, the host's CPU time is that of the viewers alone, whatever else the machine does.
    island.kill('SIGKILL');
    const before = { ...(await watch(true)), cpu: process.cpuUsage() };
    await sleep(WINDOW_MS);
    const { answered, failed } = await watch(false);
    const { user, system } = process.cpuUsage(before.cpu);
    const requestMs = (user + system) / 1000 / (answered - before.answered);
    const ratio = (all: typeof windows, key: 'mergeMs' | 'roundMs') => ({
      value: median(all.map(([none, some]) => some![key] / none![key])),
      times: [1, 0].map((side) => median(all.map((pair) => pair[side]![key])).toFixed(1)).join(' ms against '),
    });
    const [merge, round] = [ratio(windows, 'mergeMs'), ratio(windows, 'roundMs')];
    const requests = `${answered} requests over TLS answered, ${failed} failed`;
    return [
      {
        ...{ id: 'public.merge-time', value: merge.value, unit: '×', target: '≤ 1.1' },
        met: merge.value <= 1.1 && failed === 0,
        note: `${VIEWERS} viewers over none: ${merge.times} ms; ${requests}`,
      },
      {
        ...{ id: 'public.round-time', value: round.value, unit: '×', target: null, met: null },
        note: `${round.times} ms for a step and its merge; the viewers and the island share the host's CPUs`,
      },
      {
        ...{ id: 'public.request-cpu', value: requestMs, unit: 'ms', target: null, met: null },
        note: "the host's CPU time per request, with a full TLS handshake",
      },
    ];
  } finally {
    for (const child of [crowd, island]) child.kill('SIGKILL');
    await host.close();
  }
}

export const snapshot = ({ short }: BenchOptions): Promise<readonly Figure[]> =>
  inScratch((folder) => writeSnapshot(folder, short ? 12 : 80));

/** The weights are constant: their values do not affect the time or the memory. */
async function writeSnapshot(root: string, layers: number): Promise<readonly Figure[]> {
  const keys = { ...TEXT, model: { layers, width: 1_024, heads: 16 } };
  const prepared = await prepareRun(resolveRunFile(JSON.stringify(keys), 'large.yaml', root), root);
  const folder = path.join(root, 'large');
  mkdirSync(folder);
  const blobs = new FileBlobs(path.join(folder, 'blobs'));
  const { fragments } = prepared;
  const state: Checkpointed = {
    fragments,
    steps: async () => [],
    elements: async (_, fragment) => fragments[fragment]!.tensors.reduce((sum, { elements }) => sum + elements, 0),
    read: async (_, __, begin, end) => new Float32Array(end - begin).fill(0.5),
  };
  const named = await saveParameters(blobs, state);
  const snapshots = new Snapshots({ folder, prepared, blobs });
  let peakBytes = 0;
  const watching = setInterval(() => {
    peakBytes = Math.max(peakBytes, orUndefined(childPeakBytes) ?? 0);
  }, 50);
  const delay = monitorEventLoopDelay();
  delay.enable();
  const beganMs = performance.now();
  const held = await snapshots
    .hold('1', async () => ({ blobs: named, facts: undefined }))
    .finally(() => clearInterval(watching));
  delay.disable();
  const note = `${compact(prepared.parameterCount)} parameters, written in ${((performance.now() - beganMs) / 1000).toFixed(0)} s`;
  held.release();
  await snapshots.close();
  if (peakBytes === 0) throw new Error("The writer's memory could not be read from /proc.");
  return [
    { id: 'snapshot.memory', value: peakBytes / 1e6, unit: 'MB', target: '≤ 600', met: peakBytes <= 6e8, note },
    {
      ...{ id: 'snapshot.host-delay', value: delay.max / 1e6, unit: 'ms', target: '≤ 250', met: delay.max <= 250e6 },
      note: "the longest delay of the host's event loop meanwhile",
    },
  ];
}

function childPeakBytes(): number {
  const children = readFileSync(`/proc/self/task/${process.pid}/children`, 'utf8').trim().split(' ');
  const status = readFileSync(`/proc/${children.at(-1)}/status`, 'utf8');
  return 1024 * Number(/^VmHWM:\s*(\d+)/m.exec(status)![1]);
}
