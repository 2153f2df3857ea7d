import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { readStoredSummary } from '../../src/coordinator/run-folder/summary-file.ts';
import { CuttableProxy } from '../../test/shared/cuttable-proxy.ts';
import type { TimedRecord } from './uptime.ts';

/** Runs a coordinator and its islands as separate CLI processes, with methods to inject faults. */

const ROOT = path.resolve(import.meta.dirname, '../..');
export const MAIN = path.join(ROOT, 'src/cli/main.ts');
const BYZANTINE_ISLAND = path.join(import.meta.dirname, 'liar.ts');
/** A run that goes this long without a merge hangs. The faults delay a merge by a minute or two at most. */
const STALL_MS = 600_000;

export const FAULTY_ISLAND = 'faulty';

export interface Setup {
  readonly name: string;
  readonly islands: number;
  /** The steps of all islands together, so that the others make up for one that fails. */
  readonly totalSteps: number;
  /** Keys of the run file, in place of their defaults. */
  readonly settings?: object;
  /** Number of Byzantine islands; the last islands take this role. */
  readonly liars?: number;
  /** If set, {@link FAULTY_ISLAND} joins in addition after the first merge, with this multiple of the learning rates. */
  readonly rateFactor?: number;
  readonly joinArguments?: (island: string) => readonly string[];
  /** A postgres:// URL to use instead of SQLite. */
  readonly store?: string;
}

interface Member {
  readonly name: string;
  readonly lies: boolean;
  readonly proxy: CuttableProxy;
  child: ChildProcess | undefined;
  stopped: boolean;
}

export class Processes {
  readonly folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-chaos-'));
  readonly records: TimedRecord[] = [];
  readonly #setup: Setup;
  readonly #members: Member[] = [];
  readonly #done = Promise.withResolvers<Summary>();
  #serve: ChildProcess | undefined;
  #served: (ServeLine & { readonly kind: 'serving' }) | undefined;
  #over = false;
  /** Time of the earliest coordinator kill that no merge has followed yet. */
  #killedMs: number | undefined;
  /** Time from each coordinator kill to the next merge. */
  readonly recoveriesMs: number[] = [];
  coordinatorKills = 0;
  /** Peak resident memory of the coordinator. */
  peakBytes = 0;

  constructor(setup: Setup) {
    this.#setup = setup;
    const { name, islands, totalSteps, settings } = setup;
    // Training, merges, validation, checkpoints and timeouts have their defaults.
    const run = {
      name,
      data: path.join(ROOT, 'data/austen/*.txt'),
      model: { layers: 2, hiddenSize: 64, heads: 4 },
      tokenizer: { vocabularySize: 512 },
      sequenceLength: 64,
      islands,
      stop: { totalSteps },
      ...settings,
    };
    writeFileSync(path.join(this.folder, 'run.yaml'), JSON.stringify(run));
  }

  get runFolder(): string {
    return path.join(this.folder, 'runs', this.#setup.name);
  }

  get over(): boolean {
    return this.#over;
  }

  /** Resolves with the run's summary when it ends, and kills all processes. */
  async run(): Promise<Summary> {
    this.#startServe(['run.yaml', '--port', '0']);
    const startMs = performance.now();
    const poll = setInterval(() => {
      this.peakBytes = Math.max(this.peakBytes, this.coordinatorBytes);
      const mergedMs = this.records.findLast(({ record }) => record.kind === 'merge')?.atMs ?? startMs;
      if (performance.now() - mergedMs > STALL_MS)
        this.#done.reject(new Error(`no merge for ${STALL_MS / 1000} s; see ${this.runFolder}`));
    }, 250);
    try {
      return await this.#done.promise;
    } finally {
      clearInterval(poll);
      this.#over = true;
      for (const { child, proxy } of this.#members) {
        child?.kill('SIGKILL');
        proxy.close();
      }
      this.#serve?.kill('SIGKILL');
    }
  }

  forget(): void {
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 5, retryDelay: 200 });
  }

  get members(): readonly string[] {
    return this.#members.filter(({ child, stopped }) => child !== undefined && !stopped).map(({ name }) => name);
  }

  /** Kills an island with SIGKILL and restarts it after `awayMs`. */
  async killIsland(name: string, awayMs: number): Promise<void> {
    const member = this.#member(name);
    const { child } = member;
    member.child = undefined;
    child?.kill('SIGKILL');
    await sleep(awayMs);
    if (!this.#over) this.#startIsland(member);
  }

  /** Suspends an island with SIGSTOP for `forMs`. */
  async pauseIsland(name: string, forMs: number): Promise<void> {
    const member = this.#member(name);
    const { child } = member;
    member.stopped = true;
    child?.kill('SIGSTOP');
    await sleep(forMs);
    child?.kill('SIGCONT');
    member.stopped = false;
  }

  async cutIsland(name: string, forMs: number): Promise<void> {
    const { proxy } = this.#member(name);
    proxy.cut();
    await sleep(forMs);
    proxy.mend();
  }

  /** Whether the coordinator has merged since it last started. */
  get isMerging(): boolean {
    return this.#killedMs === undefined && this.records.some(({ record }) => record.kind === 'merge');
  }

  /** The coordinator's port; undefined until it is listening. */
  get port(): number | undefined {
    return this.#served?.port;
  }

  /** Current resident memory of the coordinator; 0 if it is down or /proc is unavailable. */
  get coordinatorBytes(): number {
    try {
      const status = readFileSync(`/proc/${this.#serve?.pid}/status`, 'utf8');
      return 1024 * Number(/^VmRSS:\s+(\d+)/m.exec(status)?.[1] ?? 0);
    } catch {
      return 0;
    }
  }

  /** Kills the coordinator, which then restarts immediately. */
  killCoordinator(): void {
    if (this.#served === undefined || this.#over) return;
    this.coordinatorKills++;
    this.#killedMs ??= performance.now();
    this.#serve!.kill('SIGKILL');
  }

  #member(name: string): Member {
    return this.#members.find((member) => member.name === name)!;
  }

  #startServe(args: readonly string[]): void {
    const { store } = this.#setup;
    const more = ['--jsonl', '--no-lan', ...(store === undefined ? [] : ['--store', store])];
    const serve = spawn(process.execPath, ['--disable-warning=ExperimentalWarning', MAIN, 'serve', ...args, ...more], {
      cwd: this.folder,
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    this.#serve = serve;
    const lines = createInterface({ input: serve.stdout! });
    lines.on('line', (text) => {
      // A killed process may leave a truncated line.
      if (text.endsWith('}')) this.#onLine(JSON.parse(text) as ServeLine);
    });
    serve.once('exit', (code, signal) => {
      if (this.#over) return;
      if (signal === 'SIGKILL' && this.#served !== undefined)
        return this.#startServe(['--resume', this.#setup.name, '--port', String(this.#served.port)]);
      // Wait for output that is still buffered.
      setTimeout(() => this.#done.reject(new Error(`the coordinator exited with ${signal ?? code}`)), 1_000);
    });
  }

  #onLine(line: ServeLine): void {
    switch (line.kind) {
      case 'serving': {
        const first = this.#served === undefined;
        this.#served = line;
        if (first) void this.#startIslands(line.port);
        return;
      }
      case 'record':
        this.records.push({ atMs: performance.now(), record: line.record });
        if (line.record.kind !== 'merge' || this.#killedMs === undefined) return;
        this.recoveriesMs.push(performance.now() - this.#killedMs);
        this.#killedMs = undefined;
        return;
      case 'result':
        return this.#done.resolve(line.summary);
      case 'error': {
        // A coordinator killed at the very end may have written its summary without printing the result.
        const summary = readStoredSummary(this.runFolder);
        if (summary?.status === 'finished') return this.#done.resolve(summary);
        return this.#done.reject(new Error(`${line.code}: ${line.what}`));
      }
    }
  }

  async #startIslands(port: number): Promise<void> {
    for (let i = 1; i <= this.#setup.islands; i++) {
      const member: Member = {
        name: `island-${i}`,
        lies: i > this.#setup.islands - (this.#setup.liars ?? 0),
        proxy: await CuttableProxy.open(port),
        child: undefined,
        stopped: false,
      };
      this.#members.push(member);
      this.#startIsland(member);
    }
    if (this.#setup.rateFactor === undefined) return;
    while (!this.isMerging && !this.#over) await sleep(100);
    if (this.#over) return;
    const proxy = await CuttableProxy.open(port);
    this.#members.push({ name: FAULTY_ISLAND, lies: true, proxy, child: undefined, stopped: false });
    this.#startIsland(this.#members.at(-1)!);
  }

  #startIsland(member: Member): void {
    const { name, lies, proxy } = member;
    const link = new URL(this.#served!.invitation);
    link.port = String(proxy.port);
    const state = path.join(this.folder, name);
    mkdirSync(state, { recursive: true });
    const log = openSync(path.join(state, 'island.log'), 'a');
    const args = [link.href, '--name', name, '--state', state, ...(this.#setup.joinArguments?.(name) ?? [])];
    if (name === FAULTY_ISLAND) args.push('--rate-factor', String(this.#setup.rateFactor));
    const program = lies ? [BYZANTINE_ISLAND, ...args] : [MAIN, 'join', ...args, '--threads', '1'];
    const child = spawn(process.execPath, ['--disable-warning=ExperimentalWarning', ...program], {
      cwd: this.folder,
      stdio: ['ignore', 'ignore', log],
    });
    closeSync(log);
    member.child = child;
    child.once('exit', (code) => {
      if (this.#over || member.child !== child || code === 0) return;
      // An island that returns after the end of the run is refused.
      if (this.records.some(({ record }) => record.kind === 'phase' && record.phase === 'finished')) return;
      const isSuspended = this.records.some(({ record }) => record.kind === 'suspension' && record.island === name);
      if (isSuspended) return;
      if (lies) return void setTimeout(() => this.#over || this.#startIsland(member), 1_000);
      // An unexpected island exit fails the benchmark.
      this.#done.reject(
        new Error(`${name} exited unexpectedly with status ${code}; see ${path.join(state, 'island.log')}`),
      );
    });
  }
}
