/**
 * The run file's `reportTo`. `collector.ts` appends to a history in memory, and one `follower.ts` each copies it to
 * `scalars.jsonl`, to an event file (`event-file.ts`) and to MLflow (`mlflow.ts`). The run waits for none of them.
 */
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { tryOptionalOutput } from '../../../util/optional-output.ts';
import { runTotals, type Totals } from '../../api/run-totals.ts';
import type { RunRecord } from '../../core/events.ts';
import { has } from '../../core/persistent-map.ts';
import { countTraining } from '../../core/schedule/schedule.ts';
import { type RunState, runStepOf } from '../../core/state.ts';
import { assignedWorkOf } from '../../core/work/work-ledger.ts';
import type { Summary } from '../../report/summary.ts';
import { nameIn } from '../../run-folder/run-identity.ts';
import { type RunProbe, ScalarCollector } from './collector.ts';
import { encodeEvents, eventFileName } from './event-file.ts';
import { Follower, type Outcome, type Tracker } from './follower.ts';
import { countRollbacks, encodeEntry, HISTORY_FILE, latestSettings, readHistory } from './history.ts';
import { encodeHistory, HistoryFile } from './history-file.ts';
import { MlflowTracker } from './mlflow.ts';
import { MlflowClient } from './mlflow-client.ts';
import { trackedSettings } from './settings.ts';

export interface TrackerOptions {
  readonly job: Job;
  readonly folder: string;
  /** The run's name with its random suffix. */
  readonly run: string;
  /** Whether this is a tenant's job, which is logged only in its own folder. */
  readonly isJob?: boolean | undefined;
  /** The state at the start of the session, and the records that were replayed to reach it. */
  readonly state: RunState;
  readonly records: readonly RunRecord[];
  readonly say: (sentence: string) => void;
  readonly environment?: NodeJS.ProcessEnv;
}

export interface Trackers {
  /** Starts logging, once the coordinator runs. */
  watch(state: () => RunState, totals: () => Totals): void;
  take(record: RunRecord): void;
  /** Waits for the session's end, and then briefly for the trackers. @returns `over`, unchanged */
  closeAfter(over: Promise<Summary | undefined>): Promise<Summary | undefined>;
}

const CLOSE_TIMEOUT_MS = 10_000;
/** The next session sends what is missing, and its islands are waiting for it. */
const HAND_OVER_TIMEOUT_MS = 1_000;

/** Checks a new run's trackers, without contacting them. @throws HelioError HELIO-1006 */
export function checkTrackers({ reportTo }: Job, environment: NodeJS.ProcessEnv = process.env): void {
  if (reportTo?.includes('mlflow')) new MlflowClient(environment);
}

/** @returns undefined if the run has no trackers, or its history cannot be read */
export async function openTrackers(options: TrackerOptions): Promise<Trackers | undefined> {
  const { job, folder, say } = options;
  if (!job.reportTo?.length) return undefined;
  const entries = await tryOptionalOutput('the metrics for reportTo', say, () => readHistory(folder, say));
  if (entries === undefined) return undefined;
  const nowS = (): number => Date.now() / 1000;
  // The previous process may have been killed before it logged a rollback.
  for (const { toStep } of options.state.rollbacks?.slice(countRollbacks(entries)) ?? [])
    entries.push({ kind: 'rollback', atS: nowS(), step: toStep });
  const settings = trackedSettings(job);
  if (!isDeepStrictEqual(settings, latestSettings(entries))) {
    // TensorBoard takes a step that goes backward for a restart.
    const step = entries.findLast(({ kind }) => kind === 'settings')?.step ?? -1;
    entries.push({ kind: 'settings', atS: nowS(), step: Math.max(step + 1, runStepOf(options.state)), settings });
  }
  const trackers = await trackersOf(options, eventFileName(entries));
  let live: { readonly collector: ScalarCollector; readonly followers: readonly Follower[] } | undefined;

  const close = async (outcome: Outcome | undefined, summary?: Summary): Promise<void> => {
    const finalLoss = outcome === 'finished' ? summary?.validationLoss.after : undefined;
    if (summary !== undefined) live?.collector.finish(summary.steps, finalLoss, nowS());
    const timeoutMs = outcome === undefined ? HAND_OVER_TIMEOUT_MS : CLOSE_TIMEOUT_MS;
    await Promise.all(live?.followers.map((follower) => follower.close(outcome, timeoutMs)) ?? []);
  };
  return {
    watch(state, totals) {
      const collector = new ScalarCollector(job, probeOf(state, totals), entries);
      for (const record of options.records)
        if (record.kind === 'evaluation' && record.runStep <= runStepOf(options.state)) collector.take(record, nowS());
      live = { collector, followers: trackers.map((tracker) => new Follower(tracker, entries, say)) };
    },
    take: (record) => live?.collector.take(record, nowS()),
    async closeAfter(over) {
      await over.then(
        (summary) => close(summary?.status, summary),
        () => close('failed'),
      );
      return over;
    },
  };
}

async function trackersOf(options: TrackerOptions, eventFile: string): Promise<readonly Tracker[]> {
  const { job, folder, run, isJob = false, say } = options;
  const environment = isJob ? {} : (options.environment ?? process.env);
  const trackers: Tracker[] = [new HistoryFile(path.join(folder, HISTORY_FILE), encodeEntry)];
  if (job.reportTo!.includes('tensorboard')) {
    const shared = environment.TENSORBOARD_LOGGING_DIR;
    const logFolder = shared ? path.resolve(shared, run) : path.join(folder, 'tensorboard');
    trackers.push(new HistoryFile(path.join(logFolder, eventFile), encodeEvents));
  }
  if (job.reportTo!.includes('mlflow') && !isJob) {
    // A resumed run continues without the variables.
    const client = await tryOptionalOutput('the MLflow run', say, () => new MlflowClient(environment));
    if (client !== undefined) trackers.push(new MlflowTracker(client, { name: nameIn(run), identity: run }));
  }
  return trackers;
}

const probeOf = (state: () => RunState, totals: () => Totals): RunProbe => ({
  step: () => runStepOf(state()),
  soleRoundEnd(island) {
    const now = state();
    const isAlone = countTraining(now) === 1 && has(now.islands.training, island);
    if (!isAlone || (assignedWorkOf(now, island)?.scheduleStride ?? 1) !== 1) return undefined;
    return Math.min(...now.fragments.flatMap(({ isMomentum, nextStep }) => (isMomentum ? [] : nextStep)));
  },
  totals() {
    const { tokens, training, energyWh, attributionalG } = runTotals(totals());
    return { tokens: tokens![4], islands: training![4], energyWh: energyWh![4], emissionsG: attributionalG![4] };
  },
});

/** A run's event file, from its history. @returns undefined if the run has no `reportTo` */
export async function eventFileOf(
  folder: string,
): Promise<{ readonly name: string; readonly bytes: Uint8Array<ArrayBuffer> } | undefined> {
  const entries = await readHistory(folder);
  if (entries.length === 0) return undefined;
  return { name: eventFileName(entries), bytes: await encodeHistory(entries, encodeEvents) };
}
