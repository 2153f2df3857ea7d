import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { loadRun, storedJobOf } from '../coordinator/config/run-file.ts';
import type { ServeLine } from '../coordinator/report/records.ts';
import type { Summary } from '../coordinator/report/summary.ts';
import { AlreadyFinished } from '../coordinator/run/lifecycle/load-state.ts';
import { openRun, type RunOrigin, releaseRun } from '../coordinator/run/lifecycle/open-run.ts';
import type { RunHandle } from '../coordinator/run/lifecycle/run-handle.ts';
import { requireBucket, WorkerPool, type WorkerPoolOptions } from '../coordinator/run/merge-workers/pool.ts';
import { readWorkersStatus, removeWorkersStatus } from '../coordinator/run/merge-workers/status.ts';
import { keyWarnings } from '../coordinator/run/prepare/key-warnings.ts';
import { refuseIfHosted } from '../coordinator/run-folder/run-lock.ts';
import { blobStoreUrlOf } from '../coordinator/run-folder/stores.ts';
import { readStoredSummary } from '../coordinator/run-folder/summary-file.ts';
import { abbreviatedList, count, duration } from '../util/format.ts';
import { runArgument } from '../util/run-argument.ts';
import { RunHost, type RunHostOptions } from './host.ts';
import { requireFreePort } from './listener/port.ts';

export interface HostRunOptions extends Omit<RunHostOptions, 'emit' | 'folder' | 'dataRoots' | 'isLasting'> {
  /** The run file of a new run, or the folder of a run to resume. */
  readonly source: RunOrigin;
  readonly islands: number | undefined;
  /** The number of merge workers on other machines. Default: as in the run's last session, or none. */
  readonly mergeWorkers?: number | undefined;
  /** Whether `train` starts all islands on this machine. */
  readonly hasLocalIslands?: boolean | undefined;
  readonly emit: (line: ServeLine) => void;
  /** When aborted, the run stops with a checkpoint and its islands exit. */
  readonly stop: AbortSignal;
  /** When aborted, this process writes a report and exits. The islands wait for the run to be resumed. */
  readonly interrupt?: AbortSignal;
  /** When aborted, this process shuts down cleanly so that another process can resume the run. */
  readonly handOver?: AbortSignal;
  /** Called with the summary as soon as it is written, while sites may still be downloading the result. */
  readonly onSummary?: (summary: Summary) => void;
  /** How long the host keeps serving the result and the dashboard after the run has ended. */
  readonly lingerS?: number | undefined;
}

/** How long to wait for a federation site that announced a result download but is not downloading. */
const FETCH_IDLE_MS = 30_000;
const POLL_MS = 1_000;

/** Hosts a single run until it ends. @returns its summary, or undefined if the run was handed over */
export async function hostRun(options: HostRunOptions): Promise<Summary | undefined> {
  const { source, lingerS = 0 } = options;
  try {
    return await hostUntilOver(options);
  } catch (error) {
    if (!(error instanceof AlreadyFinished) || source.kind !== 'resume' || lingerS === 0) throw error;
    return serveFinished(source.folder, options);
  }
}

/** The certificate is stored in the run's folder, so that invitations stay valid when the run moves. */
const openHost = (folder: string, options: HostRunOptions): Promise<RunHost> =>
  RunHost.open({
    ...options,
    folder,
    dataRoots: [],
    isLasting: false,
    emit: (_, line) => line.kind !== 'error' && options.emit(line),
  });

/** Serves the result of a run that finished earlier, with the address and certificate of its invitations. */
async function serveFinished(folder: string, options: HostRunOptions): Promise<Summary> {
  const summary = readStoredSummary(folder)!;
  const host = await openHost(folder, options);
  try {
    options.onSummary?.(summary);
    await serveResult(host, folder, [], options);
    await host.sendFinal(path.basename(folder));
    return summary;
  } finally {
    await host.close();
  }
}

/** Opens the run, and warns of the keys of a new run's file that have no effect. */
async function openWithWarnings(
  { source, islands, hasLocalIslands, emit }: HostRunOptions,
  hasMergeWorkers: boolean,
): ReturnType<typeof openRun> {
  const origin = source.kind === 'file' ? { ...source, loaded: loadRun(source.loaded ?? source.file) } : source;
  const opened = await openRun(origin, islands, undefined, hasMergeWorkers);
  if (origin.kind !== 'file') return opened;
  const { text } = origin.loaded;
  if ('awaits' in opened) {
    for (const sentence of keyWarnings(text, { job: opened.awaits })) emit({ kind: 'notice', sentence });
    return opened;
  }
  const { prepared } = opened;
  const warnings = keyWarnings(text, prepared, hasLocalIslands === true ? 'local' : undefined);
  return { ...opened, prepared: { ...prepared, notices: [...prepared.notices, ...warnings] } };
}

async function hostUntilOver(options: HostRunOptions): Promise<Summary | undefined> {
  const { source, stop, interrupt, handOver } = options;
  // Checked first: a process that already hosts the run also holds the port, and this error is more helpful.
  if (source.kind === 'resume') refuseIfHosted(source.folder);
  await requireFreePort(options);
  const workers = await wantedWorkers(options);
  const opened = await openWithWarnings(options, workers !== undefined);
  const { job } = 'awaits' in opened ? { job: opened.awaits } : opened.prepared;
  let host: RunHost;
  let workerPool: WorkerPool | undefined;
  const { folder } = opened;
  try {
    const say = (sentence: string): void => options.emit({ kind: 'notice', sentence, code: 'operator-only' });
    if (workers === undefined) removeWorkersStatus(folder);
    else workerPool = new WorkerPool({ ...workers, folder, job, timeoutMs: 1000 * options.leaseS, say });
    host = await openHost(folder, { ...options, workerPool });
  } catch (error) {
    releaseRun(opened);
    throw error;
  }
  try {
    const beginning = host.begin(opened);
    // Without its workers, a run does not begin.
    const run = await (workerPool === undefined ? beginning : Promise.race([beginning, anyAborted(options)]));
    if (run === undefined) return undefined;
    const handle = run.stage.kind === 'live' ? run.stage.life : undefined;
    const handedOver = new Promise<undefined>((resolve) => {
      const leave = (): void => resolve(undefined);
      // A paused run already has its checkpoint, so the host can exit without stopping it.
      const orLeave = (end: () => void) => () => {
        if (run.stage.kind !== 'live') return leave();
        workerPool?.stopWaiting();
        end();
      };
      onceAborted(
        stop,
        orLeave(() => run.stop()),
      );
      onceAborted(
        interrupt,
        orLeave(() => run.interrupt()),
      );
      onceAborted(handOver, leave);
    });
    const summary = await Promise.race([run.concluded, handedOver]);
    if (summary === undefined) return undefined;
    workerPool?.close(interrupt?.aborted !== true || summary.status !== 'interrupted');
    options.onSummary?.(summary);
    await serveResult(host, folder, handle?.resultFetchers() ?? [], options);
    if (job.publish?.page !== undefined && summary.status === 'finished' && (options.lingerS ?? 0) === 0)
      options.emit({
        kind: 'notice',
        sentence: `the public page closes now; to keep it open: heliotrope serve --resume ${runArgument(folder)} --linger 24h`,
      });
    await host.sendFinal(run.run);
    return summary;
  } finally {
    await host.close();
  }
}

/** Checks the bucket before any folder is created or renamed. @returns undefined for a run without merge workers */
async function wantedWorkers({
  source,
  mergeWorkers,
  blobs,
}: HostRunOptions): Promise<Pick<WorkerPoolOptions, 'count' | 'blobs'> | undefined> {
  const folder = source.kind === 'resume' ? source.folder : undefined;
  const count = mergeWorkers ?? (folder && readWorkersStatus(folder)?.count);
  return count ? { count, blobs: await requireBucket(blobs ?? (folder && blobStoreUrlOf(folder))) } : undefined;
}

const anyAborted = ({ stop, interrupt, handOver }: HostRunOptions): Promise<undefined> =>
  new Promise((resolve) => {
    for (const signal of [stop, interrupt, handOver]) onceAborted(signal, () => resolve(undefined));
  });

/** Keeps the port open until the sites have the result and `lingerS` has passed, or until a signal is aborted. */
async function serveResult(
  host: RunHost,
  folder: string,
  sites: ReturnType<RunHandle['resultFetchers']>,
  { stop, interrupt, handOver, emit, lingerS = 0 }: HostRunOptions,
): Promise<void> {
  const signal = AbortSignal.any([stop, interrupt, handOver].filter((each) => each !== undefined));
  const say = (sentence: string): void => emit({ kind: 'notice', sentence });
  const run = runArgument(folder);
  const untilMs = performance.now() + 1000 * lingerS;
  const missing = await host.results.waitFor(path.basename(folder), sites, FETCH_IDLE_MS, signal);
  if (missing.length < sites.length)
    say(
      `${count(sites.length - missing.length, storedJobOf(folder).data.private ? 'site' : 'island')} downloaded the result`,
    );
  if (missing.length > 0)
    say(
      `the result did not reach ${abbreviatedList(missing.map(({ island }) => island))}: send it (heliotrope runs share ${run}), or serve it again (heliotrope serve --resume ${run} --linger 24h)`,
    );
  if (lingerS === 0 || signal.aborted) return;
  const forSites = storedJobOf(folder).data.private ? '; sites download it with: heliotrope site fetch LINK' : '';
  say(`serving the result and the run's pages for ${duration(lingerS)}${forSites} (Ctrl-C: exit)`);
  while (!signal.aborted && performance.now() < untilMs)
    await sleep(Math.min(POLL_MS, untilMs - performance.now()), undefined, { signal }).catch(() => {});
}

function onceAborted(signal: AbortSignal | undefined, act: () => void): void {
  if (signal?.aborted === true) act();
  else signal?.addEventListener('abort', act, { once: true });
}
