import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { onTestFinished } from 'vitest';
import { runTotals } from '../../../src/coordinator/api/run-totals.ts';
import { readRunFile, writeRunFile } from '../../../src/coordinator/config/run-file.ts';
import type { RunRecord } from '../../../src/coordinator/core/events.ts';
import { runEnergy } from '../../../src/coordinator/features/energy/run-energy.ts';
import { EndedRuns } from '../../../src/coordinator/run/views/ended-runs.ts';
import { Downsampler } from '../../../src/coordinator/store/downsample.ts';
import { SqlRunStore } from '../../../src/coordinator/store/sql-store.ts';
import { openSqlite } from '../../../src/coordinator/store/sqlite.ts';
import { NO_PROGRESS, type Progress } from '../../../src/exchange/protocol/messages.ts';
import type { Job } from '../../../src/exchange/protocol/run-file/run-file.ts';
import { hostApi } from '../../../src/host/api/api.ts';
import type { ApiOptions } from '../../../src/host/api/context.ts';
import { Grants, type GrantTerms } from '../../../src/host/auth/grants.ts';

/** Test fixtures: the folder of a ten-minute run with two islands, and the API that serves it. */

export const T = 1_700_000_000;
export const WALL_S = 600;
const ISLANDS = ['attic', 'cellar'];

export interface ShownOptions {
  /** Whether the database has the run-level series. Otherwise only `metrics.jsonl` has the history. */
  readonly stored: boolean;
  readonly summary: boolean;
}

export function newRuns(): string {
  const runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-api-'));
  onTestFinished(() => rmSync(runs, { recursive: true, force: true }));
  return runs;
}

export async function writeRun(runs: string, name: string, { stored, summary }: ShownOptions): Promise<string> {
  const folder = path.join(runs, name);
  mkdirSync(folder);
  writeFileSync(path.join(runs, `${name}.yaml`), 'data: texts.txt\nstop: { steps: 600 }\nislands: 2\n');
  const { job } = readRunFile(path.join(runs, `${name}.yaml`));
  writeFileSync(path.join(folder, 'run.yaml'), writeRunFile(job));
  writeFileSync(path.join(folder, 'run.admin'), `${'a'.repeat(30)}-${name}`);
  writeFileSync(
    path.join(folder, 'costs.json'),
    JSON.stringify({ startedAt: new Date(1000 * T).toISOString(), cpuS: 0 }),
  );

  history ??= historyOf(job);
  const { metrics, records, buckets } = history;
  writeFileSync(path.join(folder, 'metrics.jsonl'), metrics);
  if (stored) {
    const store = await SqlRunStore.open(openSqlite(path.join(folder, 'run.sqlite')), name);
    await store.keep({ records, buckets });
    await store.close();
  }
  if (summary) writeFileSync(path.join(folder, 'summary.json'), JSON.stringify(summaryOf(name)));
  return folder;
}

/** The same for every run, so it is computed once. */
let history: ReturnType<typeof historyOf> | undefined;

function historyOf(job: Job) {
  const lines: object[] = [];
  const records: { atS: number; record: RunRecord }[] = [];
  const downsampler = new Downsampler();
  const add = (sinceS: number, record: RunRecord): void => {
    lines.push({ ...record, atS: sinceS });
    records.push({ atS: T + sinceS, record });
  };
  add(0, { kind: 'phase', phase: 'training', reason: 'all islands are there' });
  for (const island of ISLANDS) add(0, { kind: 'island', island, status: 'training', reason: 'new' });
  add(0, { kind: 'phase', phase: 'paused', reason: 'too few islands are there' });
  add(0, { kind: 'phase', phase: 'training', reason: 'enough are there again' });
  for (let s = 1; s <= WALL_S; s++) {
    const islands = ISLANDS.map((island, i) => ({ island, progress: progressAt(s, i) }));
    for (const { island, progress } of islands) {
      const bytes = { sentBytes: 1_000 * s, receivedBytes: 2_000 * s };
      lines.push({ kind: 'progress', island, progress, ...bytes, atS: s });
      downsampler.add(island, { ...progress, ...bytes }, T + s);
    }
    if (s % 60 === 0) {
      const contributions = ISLANDS.map((island) => ({ island, round: s / 60, steps: 60, tokens: 6_000, weight: 1 }));
      add(s, { kind: 'merge', fragment: 0, version: s / 60, runStep: s, contributions, missing: [] });
      add(s, { kind: 'evaluation', label: 'during', runStep: s, loss: 5 - s / 300, tokens: 100 });
      downsampler.add('', { validationLoss: 5 - s / 300 }, T + s);
    }
    const workers = islands.map(({ progress }) => ({ status: 'training' as const, progress, past: null }));
    const energy = runEnergy({ islands: workers, coordinatorCpuS: 0, networkBytes: 0 }, job.energy);
    const runStep = s - (s % 60);
    downsampler.addPoints('', runTotals({ islands: workers, runStep, energy, sentBytes: 2_000 * s, wallS: s }), T + s);
  }
  add(WALL_S, { kind: 'left-out', island: 'cellar', fragment: 0, reason: '<script>alert(1)</script> came too late' });
  downsampler.closeFinest();
  const metrics = `${lines.map((line) => JSON.stringify(line)).join('\n')}\n`;
  return { metrics, records, buckets: downsampler.take(1e6) };
}

const progressAt = (s: number, island: number): Progress => ({
  ...NO_PROGRESS,
  step: s,
  tokens: 100 * s,
  loss: 5 - s / 300 + island,
  tokensPerS: 100,
  computeS: 0.9 * s,
  waitS: 0.1 * s,
  cpuS: 3.6 * s,
});

function summaryOf(name: string) {
  const detail = { steps: WALL_S, tokens: 60_000, computeS: 540, waitS: 60, exchangeS: 0, evaluateS: 0, cpuS: 2_160 };
  return {
    name,
    status: 'finished',
    reason: 'the stop rule is met',
    startedAt: new Date(1000 * T).toISOString(),
    islands: 2,
    parameters: 1_000,
    steps: WALL_S,
    merges: 10,
    tokens: 120_000,
    wallS: WALL_S,
    validationLoss: { before: 5, after: 3 },
    accuracy: null,
    bytesPerIsland: 1_800_000,
    bytesPerIslandDataParallel: 9e9,
    samples: null,
    islandDetails: ISLANDS.map((island) => ({ island, ...detail, sentBytes: 600_000, receivedBytes: 1_200_000 })),
  };
}

type Asked = Omit<RequestInit, 'headers'> & { readonly headers?: Record<string, string> };

/** The API for a runs directory, called in-process. */
export function apiOver(runs: string, change: Partial<ApiOptions> = {}) {
  const faults: unknown[] = [];
  const grants = new Grants(runs);
  const ended = new EndedRuns(runs);
  const { app, close, sendFinal } = hostApi({
    version: '0.0.0',
    runs: ended,
    folder: runs,
    grants,
    known: { hosts: [], origins: [] },
    secure: false,
    isPublic: false,
    pages: path.join(runs, 'no-pages'),
    onFault: (error) => faults.push(error),
    ...change,
  });
  onTestFinished(async () => {
    close();
    await ended.close();
  });
  const ask = (at: string, init: Asked = {}) =>
    Promise.resolve(app.request(`http://localhost${at}`, { ...init, headers: { host: 'localhost', ...init.headers } }));
  const tokenOf = (terms: Partial<GrantTerms>): string =>
    grants.make({ kind: 'token', name: 'a test', role: 'viewer', run: null, island: null, forS: 60, ...terms }).secret;
  const as = (role: GrantTerms['role'], terms: Partial<GrantTerms> = {}) => {
    const authorization = `Bearer ${tokenOf({ role, ...terms })}`;
    return (at: string, init: Asked = {}) => ask(at, { ...init, headers: { authorization, ...init.headers } });
  };
  const post = (body: unknown, headers: Record<string, string> = {}) => ({
    method: 'POST',
    body: typeof body === 'string' ? body : JSON.stringify(body),
    headers: { 'content-type': 'application/json', ...headers },
  });
  return { app, ask, as, tokenOf, post, grants, faults, sendFinal, close };
}
