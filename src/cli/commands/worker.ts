import { hostname } from 'node:os';
import path from 'node:path';
import { readWorkerLink } from '../../coordinator/run/merge-workers/link.ts';
import { runMergeWorker } from '../../coordinator/run/merge-workers/worker.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { seconds } from '../common/arguments.ts';
import { type CommandContext, printJson, type Registrar, stopSignal, tell } from '../common/context.ts';

export interface WorkerOptions {
  readonly state?: string;
  readonly reconnectTimeout: number;
}

export function registerWorker({ command, finish, context }: Registrar): void {
  command(
    'worker [link]',
    "merge a share of a large model's slices for a host that was started with --merge-workers",
    "  heliotrope worker 'https://…'\n  HELIOTROPE_WORKER_LINK='https://…' heliotrope worker --state /scratch/heliotrope",
  )
    .option(
      '--state <folder>',
      'folder on a fast disk for temporary optimizer state; default: in $HELIOTROPE_HOME, or ~/.local/state/heliotrope',
    )
    .option(
      '--reconnect-timeout <seconds>',
      'how long to retry while the coordinator is unreachable',
      seconds(0, 1e7),
      3_600,
    )
    .action(async (link: string | undefined, options: WorkerOptions) => finish(await worker(link, options, context())));
}

/** Runs a merge worker until its run is over. */
export async function worker(
  link: string | undefined,
  options: WorkerOptions,
  { environment, json }: CommandContext,
): Promise<number> {
  const name = `${hostname()
    .replace(/[^\w.-]/g, '-')
    .slice(0, 80)}:${process.pid}`;
  const outcome = await runMergeWorker({
    // Command lines are visible to all users of a machine; the environment is not.
    link: readWorkerLink((link ?? environment.HELIOTROPE_WORKER_LINK ?? '').trim()),
    name,
    folder: options.state ?? path.join(stateFolder(environment), 'merge-worker'),
    reconnectS: options.reconnectTimeout,
    environment,
    say: (sentence) => tell(`${name}: ${sentence}`),
    signal: stopSignal(),
  });
  if (json) printJson({ worker: name, outcome });
  else tell(`${name}: ${outcome === 'over' ? 'the run is over' : 'stopped; another worker takes its slices'}`);
  return outcome === 'over' ? 0 : 130;
}
