import path from 'node:path';
import { setTimeout as wait } from 'node:timers/promises';
import type { SharedStores } from '../../api/host-options.ts';
import { loadRun, type RunFileSource } from '../../coordinator/config/run-file.ts';
import type { RunOrigin } from '../../coordinator/run/lifecycle/open-run.ts';
import { findRun } from '../../coordinator/run-folder/run-folder.ts';
import { isHosted } from '../../coordinator/run-folder/run-lock.ts';
import { Cluster } from '../../host/failover/cluster.ts';
import { standByRun } from '../../host/failover/standby.ts';
import { type CommandContext, tell } from '../common/context.ts';

const POLL_MS = 500;

export interface StandbyOutcome {
  readonly kind: 'free' | 'over' | 'stopped';
  /** Undefined: start or resume from the local runs folder. */
  readonly source?: RunOrigin;
  readonly cluster?: Cluster;
}

/** Waits until the run's host process is gone. With `--store` and `--blobs`, it may be on another machine. */
export async function standBy(
  file: RunFileSource | undefined,
  options: SharedStores & { readonly resume?: string },
  context: CommandContext,
  signal: AbortSignal,
): Promise<StandbyOutcome> {
  const { runs } = context;
  // A standby host takes over only the run that it was started for.
  const cluster = await joinCluster({ ...options, maxRuns: 0 }, context);
  const name = file === undefined ? path.basename(options.resume!) : loadRun(file).job.name;
  if (cluster === undefined) {
    const folder = file === undefined ? findRun(runs, options.resume!) : path.join(runs, name);
    if (isHosted(folder)) tell(`another process hosts ${name}; standing by to take over`);
    while (!signal.aborted && isHosted(folder)) await wait(POLL_MS, undefined, { signal }).catch(() => {});
    return { kind: signal.aborted ? 'stopped' : 'free' };
  }
  const outcome = await standByRun(cluster, name, signal, (host) =>
    tell(`${host} hosts ${name}; standing by to take over`),
  );
  if (outcome === 'taken') return { kind: 'free', source: { kind: 'resume', folder: path.join(runs, name) }, cluster };
  if (outcome === 'new') return { kind: 'free', cluster };
  await cluster.end();
  if (outcome === 'over') tell(`${name} is over; nothing to do`);
  return { kind: outcome === 'over' ? 'over' : 'stopped' };
}

/** Joins the hosts that share a PostgreSQL database and a blob store. Returns undefined if either store is local. */
export async function joinCluster(
  { store, blobs, maxRuns = 1_000, peerAddress = [] }: SharedStores,
  { runs }: CommandContext,
): Promise<Cluster | undefined> {
  if (store === undefined || blobs === undefined || !/^postgres(ql)?:\/\//.test(store)) return undefined;
  return Cluster.join({ store, blobs, runs, mostRuns: maxRuns, reachedAt: peerAddress, say: tell });
}
