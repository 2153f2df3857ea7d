import path from 'node:path';
import { setTimeout as wait } from 'node:timers/promises';
import type { SharedStores } from '../../api/host-options.ts';
import { readRunFile } from '../../config/run-file.ts';
import type { Cluster } from '../../host/failover/cluster.ts';
import { standByRun } from '../../host/failover/standby.ts';
import { findRun } from '../../run/folder/run-folder.ts';
import { isHosted } from '../../run/folder/run-lock.ts';
import type { RunOrigin } from '../../run/lifecycle/open-run.ts';
import { type CommandContext, tell } from '../common/context.ts';
import { joinCluster } from './cluster.ts';

const LOOK_MS = 500;

export interface StoodBy {
  readonly kind: 'free' | 'over' | 'stopped';
  /** Undefined: what the folder of runs has. */
  readonly source?: RunOrigin;
  readonly cluster?: Cluster;
}

/** Waits while another process hosts the run, to take its place: with `--store` and `--blobs` also one of another machine. */
export async function standBy(
  file: string | undefined,
  options: SharedStores & { readonly resume?: string },
  context: CommandContext,
  signal: AbortSignal,
): Promise<StoodBy> {
  const { runs } = context;
  // It takes no other run, whatever becomes of this one.
  const cluster = await joinCluster({ ...options, mostRuns: 0 }, context);
  const name = file === undefined ? path.basename(options.resume!) : readRunFile(file).job.name;
  if (cluster === undefined) {
    const folder = file === undefined ? findRun(runs, options.resume!) : path.join(runs, name);
    if (isHosted(folder)) tell(`another process hosts ${name}; this one takes its place when it is gone`);
    while (!signal.aborted && isHosted(folder)) await wait(LOOK_MS, undefined, { signal }).catch(() => {});
    return { kind: signal.aborted ? 'stopped' : 'free' };
  }
  const came = await standByRun(cluster, name, signal, (host) =>
    tell(`${host} hosts ${name}; this one takes its place when it is gone`),
  );
  if (came === 'taken') return { kind: 'free', source: { kind: 'resume', folder: path.join(runs, name) }, cluster };
  if (came === 'new') return { kind: 'free', cluster };
  await cluster.end();
  if (came === 'over') tell(`${name} is over; nothing to do`);
  return { kind: came === 'over' ? 'over' : 'stopped' };
}
