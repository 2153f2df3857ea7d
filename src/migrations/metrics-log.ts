import { runTotals } from '../coordinator/api/run-totals.ts';
import type { RunRecord } from '../coordinator/core/events.ts';
import { totalProgress } from '../coordinator/core/membership/membership.ts';
import type { Island } from '../coordinator/core/state.ts';
import { withSiteResult } from '../coordinator/core/validation/site-quality.ts';
import { runEnergy } from '../coordinator/features/energy/run-energy.ts';
import { streamMetrics } from '../coordinator/run-folder/metrics-file.ts';
import { Downsampler } from '../coordinator/store/downsample.ts';
import type { RunStore } from '../coordinator/store/run-store.ts';
import type { StoredRecord } from '../coordinator/store/series.ts';
import { SqlRunStore } from '../coordinator/store/sql-store.ts';
import { openSqlite } from '../coordinator/store/sqlite.ts';
import { agreementPoints } from '../coordinator/store/telemetry.ts';
import type { Job } from '../exchange/protocol/run-file/run-file.ts';

/** The part of an island's state that can be rebuilt from its records. */
export interface ReplayedIsland extends Pick<Island, 'status' | 'progress' | 'past' | 'energy' | 'measured'> {
  readonly reason: string;
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

export interface Replayed {
  /** An in-memory store. */
  readonly history: Pick<RunStore, 'records' | 'series' | 'close'>;
  readonly islands: ReadonlyMap<string, ReplayedIsland>;
  readonly runStep: number;
  /** Over all islands, counted in the merges of the first fragment. */
  readonly mergedSteps: number;
  readonly merges: number;
  readonly phase: (RunRecord & { readonly kind: 'phase' }) | undefined;
  readonly validation: (RunRecord & { readonly kind: 'evaluation' }) | undefined;
  /** Wall time summed over all processes that hosted the run. */
  readonly wallS: number;
  /** Notices of lines that were skipped. */
  readonly damage: readonly string[];
}

export interface ReplayOptions {
  readonly folder: string;
  readonly job: Job;
  readonly startedAtS: number;
  readonly coordinatorCpuS: number;
  readonly isLocal: boolean;
}

const BATCH_SIZE = 2_000;
/** Approximate number of samples of the run's totals. Each sample iterates over all islands. */
const TOTALS_SAMPLES = 4_000;
/** Tolerance for records that are slightly out of order. */
const DISORDER_S = 5;

const NEW: ReplayedIsland = {
  status: 'joining',
  reason: '',
  progress: null,
  past: null,
  sentBytes: 0,
  receivedBytes: 0,
};

/** Rebuilds a run's history from `metrics.jsonl`, for runs of earlier versions or with a remote or locked database. */
export async function replayMetricsLog(options: ReplayOptions): Promise<Replayed> {
  const { folder, job, startedAtS, coordinatorCpuS, isLocal } = options;
  const store = await SqlRunStore.open(openSqlite(':memory:'), job.name);
  const downsampler = new Downsampler();
  const islands = new Map<string, ReplayedIsland>();
  const records: StoredRecord[] = [];
  let [runStep, merges, offsetS, wallS, sampledS] = [0, 0, 0, 0, Number.NEGATIVE_INFINITY];
  // By version, because a restarted host may repeat a merge.
  const merged = new Map<number, { readonly runStep: number; readonly steps: number }>();
  let phase: Replayed['phase'];
  let validation: Replayed['validation'];

  const sampleTotals = (): void => {
    sampledS = wallS;
    let [sentBytes, receivedBytes] = [0, 0];
    for (const island of islands.values()) {
      sentBytes += island.sentBytes;
      receivedBytes += island.receivedBytes;
    }
    const networkBytes = isLocal ? 0 : sentBytes + receivedBytes;
    const energy = runEnergy({ islands: islands.values(), coordinatorCpuS, networkBytes }, job.energy);
    const totals = runTotals({ islands: islands.values(), runStep, energy, sentBytes, wallS });
    downsampler.addPoints('', totals, startedAtS + wallS);
  };
  const flush = async (): Promise<void> => {
    await store.keep({ records: records.splice(0), buckets: downsampler.take(Number.MAX_SAFE_INTEGER) });
  };

  const damage: string[] = [];
  const logged = streamMetrics(folder, undefined, (notice) => damage.push(notice));
  for await (const { atS: sinceS, sentBytes, receivedBytes, ...record } of logged) {
    // Each host process's clock starts at zero.
    if (sinceS + offsetS + DISORDER_S < wallS) offsetS = wallS;
    wallS = Math.max(wallS, sinceS + offsetS);
    const atS = startedAtS + wallS;
    if ('island' in record) {
      const island = withRecord(islands.get(record.island) ?? NEW, record);
      islands.set(record.island, {
        ...island,
        sentBytes: sentBytes ?? island.sentBytes,
        receivedBytes: receivedBytes ?? island.receivedBytes,
      });
    }
    if (record.kind === 'progress') {
      const bytes = sentBytes === undefined ? {} : { sentBytes, receivedBytes: receivedBytes ?? 0 };
      downsampler.add(record.island, { ...record.progress, ...bytes }, atS);
    } else {
      records.push({ atS, record });
      if (record.kind === 'phase') phase = record;
      if (record.kind === 'merge') {
        merges++;
        runStep = Math.max(runStep, record.runStep);
        const steps = (record.contributions ?? []).reduce((sum, each) => sum + (each.steps ?? 0), 0);
        if (record.fragment === 0) merged.set(record.version, { runStep: record.runStep, steps });
      }
      if (record.kind === 'rollback') {
        [runStep, validation] = [record.toStep, undefined];
        for (const [version, merge] of merged) if (merge.runStep > runStep) merged.delete(version);
      }
      if (record.kind === 'agreement') downsampler.add('', agreementPoints(record), atS);
      if (record.kind === 'evaluation') {
        validation = record;
        for (const site of record.sites ?? []) {
          const island = islands.get(site.island) ?? NEW;
          islands.set(site.island, { ...island, measured: withSiteResult(island.measured, site, record.label) });
        }
        downsampler.add('', { validationLoss: record.loss }, atS);
      }
    }
    if (wallS - sampledS >= Math.max(1, wallS / TOTALS_SAMPLES)) sampleTotals();
    if (records.length >= BATCH_SIZE || downsampler.waiting >= BATCH_SIZE) await flush();
    downsampler.tick(atS);
  }
  sampleTotals();
  downsampler.closeFinest();
  await flush();
  const mergedSteps = [...merged.values()].reduce((sum, { steps }) => sum + steps, 0);
  return { history: store, islands, runStep, mergedSteps, merges, phase, validation, wallS, damage };
}

function withRecord(island: ReplayedIsland, record: RunRecord): ReplayedIsland {
  switch (record.kind) {
    case 'island':
      return { ...island, status: record.status, reason: record.reason };
    case 'energy':
      return { ...island, energy: { accounts: [{ account: 'all', totals: record.totals }] } };
    case 'progress': {
      // An island's counters restart at zero with each process.
      const hasRestarted = record.progress.tokens < (island.progress?.tokens ?? 0);
      return { ...island, progress: record.progress, past: hasRestarted ? totalProgress(island) : island.past };
    }
    default:
      return island;
  }
}
