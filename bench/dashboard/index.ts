import { mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { readRunFile, writeRunFile } from '../../src/config/run-file.ts';
import { runTotals } from '../../src/coordinator/api/run-totals.ts';
import type { RunRecord } from '../../src/coordinator/core/events.ts';
import { withHost } from '../../src/coordinator/features/energy/run-energy.ts';
import {
  type Bucket,
  bucketOf,
  Downsampler,
  RESOLUTIONS,
  RUN_RESOLUTIONS,
} from '../../src/coordinator/store/downsample.ts';
import { MAX_BUCKETS, MAX_RECORDS } from '../../src/coordinator/store/series.ts';
import { SqlRunStore } from '../../src/coordinator/store/sql-store.ts';
import { openSqlite } from '../../src/coordinator/store/sqlite.ts';
import { NO_TOTALS } from '../../src/energy/accounting/index.ts';
import { hostApi } from '../../src/host/api/api.ts';
import { Grants } from '../../src/host/auth/grants.ts';
import { NO_PROGRESS } from '../../src/protocol/messages.ts';
import { EndedRuns } from '../../src/run/views/ended-runs.ts';
import { type Figure, median } from '../common/figures.ts';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { pages } from './pages.ts';
import { snapshot, viewers } from './public-run.ts';

/** Dashboard for a one-week run with 10,000 islands: disk usage, API latency and page performance. */

const T = 1_700_000_000 - (1_700_000_000 % 600);
const WEEK_S = 7 * 86_400;
const STEPS = 1_000_000;
const ISLANDS = 10_000;

const SECTIONS: readonly Section[] = [
  { id: 'week', figures: week },
  { id: 'viewers', figures: viewers },
  { id: 'snapshot', figures: snapshot },
];

export const dashboard = (options: BenchOptions): Promise<boolean> => runSections('dashboard', SECTIONS, options);

async function week({ short }: BenchOptions): Promise<readonly Figure[]> {
  const runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-week-'));
  try {
    return await measure(runs, short);
  } finally {
    rmSync(runs, { recursive: true, force: true });
  }
}

async function measure(runs: string, short: boolean): Promise<readonly Figure[]> {
  const folder = path.join(runs, 'week');
  mkdirSync(folder);
  writeFileSync(path.join(runs, 'week.yaml'), `data: a\nstop: { steps: ${STEPS} }\nislands: ${ISLANDS}\n`);
  writeFileSync(path.join(folder, 'run.yaml'), writeRunFile(readRunFile(path.join(runs, 'week.yaml')).job));
  // File size is proportional to the row count, so a short run extrapolates.
  const share = short ? 0.1 : 1;
  const bytes = (await writeWeek(path.join(folder, 'run.sqlite'), share)) / share;
  writeFileSync(path.join(folder, 'summary.json'), JSON.stringify(summary()));
  const size: Figure = {
    id: 'history.bytes',
    value: bytes / 1e9,
    unit: 'GB',
    target: '≤ 1.5',
    met: bytes <= 1.5e9,
    note: `one week, ${ISLANDS} islands, all retention limits reached${short ? '; extrapolated from a tenth of the rows' : ''}`,
  };
  return [size, ...(await apiLatency(runs)), ...(await pages(runs, short))];
}

/** Writes the rows retained after a week: the newest per island, and all for the run itself. @returns the file size */
async function writeWeek(file: string, share: number): Promise<number> {
  const store = await SqlRunStore.open(openSqlite(file), 'week');
  const endS = T + WEEK_S;
  const keep = async (buckets: readonly Bucket[]): Promise<void> => {
    for (let i = 0; i < buckets.length; i += 2_000)
      await store.keep({ records: [], buckets: buckets.slice(i, i + 2_000) });
  };
  for (const { resolutionS } of RESOLUTIONS) {
    const buckets = Math.min(WEEK_S / resolutionS, (share * MAX_BUCKETS) / ISLANDS);
    for (let bucketS = endS - buckets * resolutionS; bucketS < endS; bucketS += resolutionS)
      await keep(islandsAt(bucketS, resolutionS));
  }
  for (const { resolutionS, keptS } of RUN_RESOLUTIONS) {
    const own: Bucket[] = [];
    for (let bucketS = Math.max(T, bucketOf(endS - keptS, resolutionS)); bucketS < endS; bucketS += resolutionS)
      own.push({ island: '', resolutionS, bucketS, points: totalsAt(bucketS + resolutionS - T) });
    await keep(own);
  }
  for (let at = 0; at < share * MAX_RECORDS; at += 1_000)
    await store.keep({
      records: Array.from({ length: 1_000 }, (_, i) => ({ atS: T + 30 * (at + i), record: mergeAt(at + i) })),
      buckets: [],
    });
  await store.close();
  return statSync(file).size;
}

function islandsAt(bucketS: number, resolutionS: (typeof RESOLUTIONS)[number]['resolutionS']): readonly Bucket[] {
  const downsampler = new Downsampler();
  for (let island = 0; island < ISLANDS; island++)
    for (const s of [1, resolutionS - 1]) {
      const step = ((bucketS + s - T) / WEEK_S) * STEPS;
      const values = {
        ...NO_PROGRESS,
        step: Math.round(step),
        tokens: 1_024 * Math.round(step),
        loss: 3 + Math.sin(step + island),
        gradNorm: 1 + Math.cos(step * island),
        tokensPerS: 900 + 90 * Math.sin(step),
        computeS: 0.9 * (bucketS + s - T),
        waitS: 0.1 * (bucketS + s - T),
        cpuS: 3.7 * (bucketS + s - T),
        peakMemoryBytes: 512_345_678,
        sentBytes: 12_345 * Math.round(step),
        receivedBytes: 23_456 * Math.round(step),
      };
      downsampler.add(`island-${island}`, values, bucketS + (s % 10));
    }
  downsampler.closeFinest();
  return downsampler.take(Number.MAX_SAFE_INTEGER).map((bucket) => ({ ...bucket, bucketS, resolutionS }));
}

function totalsAt(sinceS: number) {
  const step = Math.round((sinceS / WEEK_S) * STEPS);
  const energy = withHost(
    {
      books: NO_TOTALS,
      outsideCpuS: 3.7 * sinceS * ISLANDS,
      storedDebtWh: 0,
      islands: ISLANDS,
      withBooks: 0,
      withEmbodied: 0,
    },
    { coordinatorCpuS: sinceS, networkBytes: 1e6 * sinceS },
    { wattsPerCore: 10, intensityGPerKWh: 475 },
  );
  const progress = {
    ...NO_PROGRESS,
    step,
    tokens: 1_024 * step * ISLANDS,
    loss: 3 + 1 / (1 + sinceS),
    tokensPerS: 9e6,
  };
  return runTotals({
    islands: [{ status: 'training', progress, past: null }],
    runStep: step,
    energy,
    sentBytes: 1e6 * sinceS,
    wallS: sinceS,
  });
}

const mergeAt = (i: number): RunRecord => ({
  kind: 'merge',
  fragment: 0,
  version: i + 1,
  runStep: 50 * i,
  contributions: Array.from({ length: 16 }, (_, island) => ({
    island: `island-${island}`,
    round: i,
    steps: 50,
    tokens: 51_200,
    weight: 1,
  })),
  missing: [],
});

function summary() {
  const detail = {
    steps: STEPS,
    tokens: 1_024 * STEPS,
    computeS: 0.9 * WEEK_S,
    waitS: 0.1 * WEEK_S,
    exchangeS: 0,
    evaluateS: 0,
    cpuS: WEEK_S,
    sentBytes: 1e9,
    receivedBytes: 2e9,
  };
  return {
    status: 'finished',
    reason: 'the stop rule is met',
    startedAt: new Date(1000 * T).toISOString(),
    islands: ISLANDS,
    parameters: 1e8,
    steps: STEPS,
    merges: 20_000,
    tokens: 1_024 * STEPS * ISLANDS,
    wallS: WEEK_S,
    validationLoss: { after: 3 },
    bytesPerIsland: 3e9,
    bytesPerIslandDataParallel: 8e14,
    islandDetails: Array.from({ length: ISLANDS }, (_, i) => ({ island: `island-${i}`, ...detail })),
  };
}

/** API latency: the first request, then the median of five. */
async function apiLatency(runs: string): Promise<readonly Figure[]> {
  const ended = new EndedRuns(runs);
  const faults: unknown[] = [];
  const { app, close } = hostApi({
    version: '0',
    runs: ended,
    folder: runs,
    grants: new Grants(runs),
    known: { hosts: [], origins: [] },
    secure: false,
    isPublic: true,
    pages: runs,
    onFault: (error) => faults.push(error),
  });
  const figures: Figure[] = [];
  const endpoints = {
    run: '',
    curve: '/curve?points=1000',
    energy: '/energy?points=1000',
    islands: '/islands?most=100&sort=tokens',
    places: '/places',
    timeline: '/timeline?most=50',
    events: '/events?most=100',
    search: '/events?search=island-9999',
  };
  for (const [name, at] of Object.entries(endpoints)) {
    const times: number[] = [];
    for (let i = 0; i < 6; i++) {
      const beganMs = performance.now();
      // Vary the query, because responses are cached for a second.
      const answer = await app.request(`http://localhost/v1/runs/week${at.replace('1000', String(1_000 - i))}`, {
        headers: { host: 'localhost' },
      });
      await answer.arrayBuffer();
      if (answer.status !== 200) throw faults[0] ?? new Error(`${at}: ${answer.status}`);
      times.push(performance.now() - beganMs);
    }
    const value = median(times.slice(1));
    figures.push({
      id: `answer.${name}`,
      value,
      unit: 'ms',
      target: '≤ 1000',
      met: value <= 1_000,
      note: `first request: ${Math.round(times[0]!)} ms`,
    });
  }
  close();
  await ended.close();
  return figures;
}
