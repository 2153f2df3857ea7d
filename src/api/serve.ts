/** Hosting of one run, for `heliotrope serve` and the public `serve`. */

import { existsSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { isMapping } from '../coordinator/config/defaults/table-defaults.ts';
import { awaitsData, isDefault, startsWithFirstIsland, writtenOf } from '../coordinator/config/draft.ts';
import { keyLabel } from '../coordinator/config/key-names.ts';
import { SETTINGS } from '../coordinator/config/resolve.ts';
import { type LoadedRun, loadRun, type RunFileSource, readRunFile } from '../coordinator/config/run-file.ts';
import type { Summary } from '../coordinator/report/summary.ts';
import type { RunOrigin } from '../coordinator/run/lifecycle/open-run.ts';
import { findRun } from '../coordinator/run-folder/run-folder.ts';
import { isReportedFinished, readStoredSummary } from '../coordinator/run-folder/summary-file.ts';
import { lastServed } from '../host/listener/addresses.ts';
import { type HostRunOptions, hostRun } from '../host/serve-one.ts';
import { abbreviatedList } from '../util/format.ts';
import type { OperationContext } from './context.ts';
import { hostOptions, listenAddress, type ServeOptions } from './host-options.ts';

export const SERVE_DEFAULTS = { lan: true, heartbeatTimeout: 15, storeTimeout: 86_400 } as const;

type Hooks = Pick<HostRunOptions, 'stop' | 'interrupt' | 'handOver' | 'onSummary' | 'cluster' | 'emit'>;

/**
 * Hosts one run until it ends. A resumed run listens on its previous address unless `options` name another.
 *
 * @returns undefined if the run was handed over, or stopped while paused
 */
export const serveRun = (
  source: RunOrigin,
  options: ServeOptions,
  context: Pick<OperationContext, 'runs' | 'environment'>,
  hooks: Hooks,
): Promise<Summary | undefined> =>
  hostRun({
    ...hostOptions(options, listenAddressOf(source, options), context),
    ...hooks,
    source,
    islands: options.islands ?? defaultIslandsOf(source, options),
    mergeWorkers: options.mergeWorkers,
    lingerS: options.linger,
  });

function defaultIslandsOf(source: RunOrigin, { localIslands }: ServeOptions): number | undefined {
  if (source.kind !== 'file' || localIslands === true) return undefined;
  return startsWithFirstIsland(loadRun(source.loaded ?? source.file).job) ? 1 : undefined;
}

export const listenAddressOf = (source: RunOrigin, options: ServeOptions): ReturnType<typeof listenAddress> =>
  listenAddress(options, source.kind === 'resume' ? lastServed(source.folder) : undefined);

/** Decides whether to start a new run or resume one. Returns 'finished' if the run to continue is complete. */
export function runOriginOf(
  file: RunFileSource | undefined,
  options: ServeOptions,
  { runs, notify }: OperationContext,
): RunOrigin | 'finished' {
  if (file === undefined) return { kind: 'resume', folder: findRun(runs, options.resume!) };
  const run = loadRun(file);
  const folder = path.join(runs, run.job.name);
  // A standby always resumes an existing run.
  const resumes = options.continue === true || options.standby === true;
  if (!resumes || !existsSync(path.join(folder, 'run.yaml')))
    return { kind: 'file', file: run.file, loaded: run, runs };
  if (!isReportedFinished(folder)) {
    warnOfChanges(run, folder, options.islands === undefined, notify);
    return { kind: 'resume', folder };
  }
  // A service that restarts keeps serving the result and the public page.
  if ((options.linger ?? 0) > 0) return { kind: 'resume', folder };
  notify(`${folder} is finished; nothing to do`);
  return 'finished';
}

/**
 * Warns if the run file differs from the resumed run, which keeps the settings stored in its folder.
 *
 * @param countsIslands false if an option overrides the file's number of islands
 */
function warnOfChanges(
  run: LoadedRun,
  folder: string,
  countsIslands: boolean,
  notify: (message: string) => void,
): void {
  const stored = path.join(folder, 'run.yaml');
  const { job: before } = readRunFile(stored);
  // Defaults depend on the number of islands. Resolve with the stored number, so that `outer` does not differ for that
  // reason alone.
  const { job } = run.job.draft ? loadRun(run, before.islands) : run;
  const { epochs } = job.stop;
  const { islands } = countsIslands && !isDefault(run.job, 'islands') ? run.job : before;
  // Defaults that follow from the data were settled when the run began, so they are not compared.
  const written = writtenOf(job);
  const { dataAssignment, warmStart } = before.outer;
  const fromData = { ...(dataAssignment && { dataAssignment }), ...(warmStart && { warmStart }) };
  const { evaluation = {}, stop } = written;
  const explicit: Readonly<Record<string, unknown>> = awaitsData(job)
    ? { ...written, islands, stop: { ...(stop as object), epochs: undefined } }
    : { ...job, islands, evaluation, outer: { ...fromData, ...job.outer } };
  if (epochs !== undefined)
    notify(
      `stop.epochs applies when a run begins; the resumed run keeps stop.steps ${before.stop.steps} from ${stored}`,
    );
  const matches = (key: string) =>
    awaitsData(job) || key === 'evaluation' || key === 'checkpoints' ? isPartOf : isDeepStrictEqual;
  const changed = ([...SETTINGS, 'energy', 'market', 'seed'] as const).filter(
    (key) => !matches(key)(explicit[key], before[key]),
  );
  if (changed.length === 0) return;
  const what = `${run.file} (with current defaults) differs from the resumed run in ${abbreviatedList(changed.map((key) => keyLabel(key)))}; the run keeps its stored settings`;
  const hint = changed.includes('islands') ? '; --islands N sets how many islands it waits for' : '';
  notify(`${what}: see ${stored}${hint}`);
}

const isPartOf = (part: unknown, whole: unknown): boolean =>
  isMapping(part) && isMapping(whole)
    ? Object.entries(part).every(([key, value]) => isPartOf(value, whole[key]))
    : part === undefined || isDeepStrictEqual(part, whole);

/** The result of the finished run that has the name in `file`. */
export function storedResult(file: RunFileSource, runs: string): { folder: string; summary: Summary } {
  const folder = path.join(runs, loadRun(file).job.name);
  return { folder, summary: readStoredSummary(folder)! };
}
