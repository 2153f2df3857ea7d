/** Runs `heliotrope serve`, and starts and ends `heliotrope join` processes as the run's merged tokens advance. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, existsSync, mkdirSync, openSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { pathToFileURL } from 'node:url';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import { readSummary } from '../../src/coordinator/run-folder/summary-file.ts';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { ThrottledLink } from '../common/throttle.ts';
import { historyOf } from './history.ts';
import type { Fleet } from './workload.ts';

const NODE_FLAGS = ['--disable-warning=ExperimentalWarning'];
const PROBE = pathToFileURL(path.join(import.meta.dirname, 'island-probe.ts')).href;

export const islandName = (index: number): string => `island-${index + 1}`;
export const runFolderIn = (folder: string): string => path.join(folder, 'runs', 'run');
export const activityFileIn = (folder: string, island: string): string => path.join(folder, `${island}.jsonl`);

export interface OpenRunOptions {
  /** Keeps everything, so that an interrupted benchmark resumes the run. */
  readonly folder: string;
  readonly runFile: object;
  readonly tokens: number;
  readonly fleet: Fleet;
  readonly minStepMs: number;
}

/** Trains a run to its end, unless it has ended. @throws Error if a process fails, or the run does not finish */
export async function trainOpenRun(options: OpenRunOptions): Promise<void> {
  const { folder, runFile } = options;
  if (readSummary(runFolderIn(folder))?.status === 'finished') return;
  mkdirSync(folder, { recursive: true });
  writeFileSync(path.join(folder, 'run.yaml'), JSON.stringify(runFile));
  const run = new OpenRun(options);
  const exit = (): void => process.exit(1);
  const close = (): void => run.close();
  process.once('exit', close).once('SIGTERM', exit).once('SIGINT', exit);
  try {
    while ((await run.serve()) === 'killed');
  } finally {
    close();
    process.off('exit', close).off('SIGTERM', exit).off('SIGINT', exit);
  }
  const summary = readSummary(runFolderIn(folder));
  if (summary?.status !== 'finished') throw new Error(`the run in ${folder} did not finish: ${summary?.reason}`);
}

class OpenRun {
  readonly #options: OpenRunOptions;
  readonly #running = new Map<number, ChildProcess>();
  readonly #children = new Set<ChildProcess>();
  readonly #invitations: string[] = [];
  readonly #links: ThrottledLink[] = [];
  #host: ChildProcess | undefined;
  #port = 0;
  #failure: Error | undefined;

  constructor(options: OpenRunOptions) {
    this.#options = options;
  }

  /** Runs one host process. Islands outlive it. */
  async serve(): Promise<'killed' | 'ended'> {
    const { folder } = this.#options;
    const flags = ['--continue', '--jsonl', '--no-lan', '--port', String(this.#port)];
    const host = spawn(process.execPath, [...NODE_FLAGS, ENTRY, 'serve', 'run.yaml', ...flags], {
      cwd: folder,
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    this.#host = host;
    const exited = once(host, 'exit');
    let mergedTokens = 0;
    for await (const text of createInterface({ input: host.stdout })) {
      // A killed process may leave a truncated line.
      const line = text.endsWith('}') ? (JSON.parse(text) as ServeLine) : undefined;
      if (line?.kind === 'error') throw new Error(`${line.code}: ${line.what}`);
      if (line?.kind === 'serving') {
        await this.#openLinks(line.invitation, line.port);
        mergedTokens = (await historyOf(runFolderIn(folder))).merges.at(-1)?.tokens ?? 0;
      } else if (line?.kind === 'record' && line.record.kind === 'merge')
        for (const { tokens } of line.record.contributions) mergedTokens += tokens;
      else continue;
      this.#enterStage(mergedTokens / this.#options.tokens);
    }
    const [, signal] = await exited;
    if (this.#failure !== undefined) throw this.#failure;
    return signal === 'SIGKILL' ? 'killed' : 'ended';
  }

  close(): void {
    this.#running.clear();
    for (const child of [this.#host, ...this.#children]) child?.kill('SIGKILL');
    for (const link of this.#links.splice(0)) link.close();
  }

  async #openLinks(invitation: string, port: number): Promise<void> {
    if (this.#port !== 0) return;
    this.#port = port;
    for (const { link } of this.#options.fleet.islands) {
      const url = new URL(invitation);
      if (link !== undefined) {
        this.#links.push(await ThrottledLink.open(link, { host: url.hostname, port }));
        url.port = String(this.#links.at(-1)!.port);
      }
      this.#invitations.push(url.href);
    }
  }

  #enterStage(share: number): void {
    const { folder, fleet } = this.#options;
    const reached = fleet.stages.filter(({ from }) => from <= share);
    const { present, kills } = reached.at(-1)!;
    const going = [...this.#running].filter(([index]) => !present.includes(index));
    for (const [index] of going) this.#running.delete(index);
    for (const index of present) if (!this.#running.has(index)) this.#startIsland(index);
    const marker = path.join(folder, 'host-killed');
    const killsHost = reached.some((stage) => stage.killsHost) && !existsSync(marker);
    if (killsHost) writeFileSync(marker, '');
    // Right after a merge, a kill would destroy no work.
    setTimeout(() => {
      for (const [, island] of going) island.kill(kills ? 'SIGKILL' : 'SIGINT');
      if (killsHost) this.#host!.kill('SIGKILL');
    }, this.#halfRoundMs()).unref();
  }

  #stageMs = performance.now();

  /** Half the time since the previous call, and so since the previous merge. */
  #halfRoundMs(): number {
    const before = this.#stageMs;
    this.#stageMs = performance.now();
    return (this.#stageMs - before) / 2;
  }

  #startIsland(index: number): void {
    const { folder, fleet, minStepMs } = this.#options;
    const name = islandName(index);
    const logFile = path.join(folder, `${name}.log`);
    const log = openSync(logFile, 'a');
    const flags = ['--name', name, '--state', path.join(folder, name), '--engine', 'embedded', '--device', 'cpu'];
    if (fleet.threads !== undefined) flags.push('--threads', String(fleet.threads));
    const island = spawn(process.execPath, [...NODE_FLAGS, ENTRY, 'join', this.#invitations[index]!, ...flags], {
      cwd: folder,
      stdio: ['ignore', log, log],
      env: {
        ...process.env,
        NODE_OPTIONS: `${process.env.NODE_OPTIONS ?? ''} --import ${PROBE}`,
        BENCH_ACTIVITY_FILE: activityFileIn(folder, name),
        BENCH_SLOWDOWN: String(fleet.islands[index]!.slowdown),
        BENCH_MIN_STEP_MS: String(minStepMs),
      },
    });
    closeSync(log);
    this.#running.set(index, island);
    this.#children.add(island);
    island.once('exit', (code) => {
      this.#children.delete(island);
      if (code === 0 || this.#running.get(index) !== island) return;
      this.#failure = new Error(`${name} exited with status ${code}; see ${logFile}`);
      this.#host?.kill('SIGKILL');
    });
  }
}
