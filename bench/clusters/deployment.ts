import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { LiveRecord, ServeLine } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { readStoredSummary } from '../../src/coordinator/run-folder/summary-file.ts';
import { freePort } from '../../test/services/ports.ts';
import { startPostgres } from '../../test/services/postgres.ts';
import { startS3 } from '../../test/services/s3.ts';

const MAIN = path.resolve(import.meta.dirname, '../../src/cli/main.ts');
const NAME = 'cluster';

/** A private PostgreSQL and a private S3 server. */
export interface Stores {
  readonly store: string;
  readonly blobs: string;
  readonly environment: Readonly<Record<string, string>>;
}

/** Each call starts new servers, because SeaweedFS frees the space of deleted objects only much later. */
export async function withStores<T>(work: (stores: Stores) => Promise<T>): Promise<T> {
  const s3 = await startS3();
  try {
    const database = await startPostgres();
    if (database === undefined) throw new Error('PostgreSQL is missing: node scripts/install/postgres.mjs');
    const stores = { store: database.url, blobs: 's3://runs/bench', environment: s3.environment };
    return await work(stores).finally(() => database.stop());
  } finally {
    await s3.stop();
  }
}

/** The most resident memory that a live process has had. Linux only. */
export function peakBytesOf(pid: number | undefined): number {
  return 1024 * Number(/^VmHWM:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]);
}

/** The CPU time of a live process, in all its threads. Linux only. */
export function cpuSecondsOf(pid: number | undefined): number {
  // The fields after the program's name; user and system time are in ticks of 10 ms.
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1)!.split(' ');
  return (Number(fields[11]) + Number(fields[12])) / 100;
}

export const startCommand = (args: readonly string[], cwd: string, environment: NodeJS.ProcessEnv): ChildProcess =>
  spawn(process.execPath, ['--disable-warning=ExperimentalWarning', MAIN, ...args], {
    cwd,
    // The compile cache shortens restarts.
    env: { ...process.env, HELIOTROPE_HOME: cwd, NODE_COMPILE_CACHE: path.join(cwd, 'cache'), ...environment },
    stdio: ['ignore', 'pipe', 'pipe'],
  });

export interface DeploymentOptions {
  /** The run file, without a name. */
  readonly job: object;
  /** Without them, the coordinator merges in threads, and keeps everything in the run's folder. */
  readonly workers?: { readonly count: number; readonly spares?: number; readonly stores: Stores };
  /** Further options of `serve`. */
  readonly flags?: readonly string[];
  readonly environment?: NodeJS.ProcessEnv;
}

/** `heliotrope serve` and its merge workers as processes. One that is killed is started again at once. */
export class Deployment {
  readonly folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-clusters-'));
  readonly runFolder = path.join(this.folder, 'runs', NAME);
  /** What the coordinators have printed. */
  readonly records: LiveRecord[] = [];
  readonly workers: ChildProcess[] = [];
  host!: ChildProcess;
  readonly #options: DeploymentOptions;
  readonly #port: number;
  readonly #invitation = Promise.withResolvers<string>();
  readonly #result = Promise.withResolvers<Summary>();
  readonly #active = new Set<ChildProcess>();
  #isClosed = false;

  private constructor(options: DeploymentOptions, port: number) {
    this.#options = options;
    this.#port = port;
    this.#result.promise.catch(this.#invitation.reject);
    this.#invitation.promise.catch(() => {});
    writeFileSync(path.join(this.folder, 'run.yaml'), JSON.stringify({ name: NAME, ...options.job }));
    this.#startHost(['run.yaml']);
  }

  /** Runs `work` beside a deployment, and then kills its processes and deletes its folder. */
  static async with<T>(options: DeploymentOptions, work: (deployment: Deployment) => Promise<T>): Promise<T> {
    const deployment = new Deployment(options, await freePort());
    const kill = (): void => void deployment.#kill();
    process.once('exit', kill);
    try {
      return await work(deployment);
    } finally {
      process.off('exit', kill);
      await deployment.#kill();
      rmSync(deployment.folder, { recursive: true, force: true });
    }
  }

  /** The islands' link. */
  get invitation(): Promise<string> {
    return this.#invitation.promise;
  }

  /** Rejects if the coordinator or a worker fails. */
  get result(): Promise<Summary> {
    return this.#result.promise;
  }

  /** The workers that own slices, without the spares. */
  get activeWorkers(): readonly ChildProcess[] {
    return this.workers.filter((child) => this.#active.has(child));
  }

  /** Ends the run with a checkpoint and its model. */
  stop(): Promise<Summary> {
    this.#start(['runs', 'stop', NAME], () => {});
    return this.result;
  }

  #kill(): Promise<unknown> {
    this.#isClosed = true;
    const alive = [this.host, ...this.workers].filter((child) => child.kill('SIGKILL'));
    return Promise.all(alive.map((child) => once(child, 'exit')));
  }

  #start(args: readonly string[], restart: () => void): ChildProcess {
    const { workers, environment } = this.#options;
    const child = startCommand(args, this.folder, { ...workers?.stores.environment, ...environment });
    let log = '';
    child.stderr!.on('data', (data) => {
      log = `${log}${data}`.slice(-4_000);
    });
    child.once('close', (code, signal) => {
      if (this.#isClosed || code === 0) return;
      // A coordinator that is killed at the very end may have written its summary without printing it.
      const summary = readStoredSummary(this.runFolder);
      if (summary?.status === 'finished') this.#result.resolve(summary);
      else if (signal === 'SIGKILL') restart();
      else this.#result.reject(new Error(`heliotrope ${args[0]} ended with ${signal ?? code}:\n${log}`));
    });
    return child;
  }

  #startHost(source: readonly string[]): void {
    const { workers, flags = [] } = this.#options;
    const shared = workers && [`--store=${workers.stores.store}`, `--blobs=${workers.stores.blobs}`];
    const all = [...(shared ?? []), `--merge-workers=${workers?.count ?? 0}`, `--port=${this.#port}`, ...flags];
    this.host = this.#start(['serve', ...source, '--jsonl', '--no-lan', ...all], () =>
      this.#startHost(['--resume', NAME]),
    );
    createInterface({ input: this.host.stdout! }).on('line', (text) => {
      // A killed process may leave a truncated line.
      if (text.endsWith('}')) this.#take(JSON.parse(text) as ServeLine);
    });
  }

  #startWorker(index: number, link: string): void {
    const child = this.#start(['worker', link], () => this.#startWorker(index, link));
    this.workers[index] = child;
    createInterface({ input: child.stderr! }).on('line', (line) => {
      if (line.includes('merging share')) this.#active.add(child);
      if (line.includes('waiting for slices')) this.#active.delete(child);
    });
  }

  #take(line: ServeLine): void {
    if (line.kind === 'record') this.records.push(line.record);
    if (line.kind === 'result') this.#result.resolve(line.summary);
    if (line.kind === 'error') this.#result.reject(new Error(`${line.code}: ${line.what}`));
    if (line.kind === 'serving' || line.kind === 'awaits-model') this.#invitation.resolve(line.invitation);
    const link = line.kind === 'notice' ? /^heliotrope worker '(.*)'$/.exec(line.sentence)?.[1] : undefined;
    if (link === undefined || this.workers.length > 0) return;
    const { count, spares = 0 } = this.#options.workers!;
    for (let index = 0; index < count + spares; index++) this.#startWorker(index, link);
  }
}
