/** Trains with `serve` and one `join` per simulated home, each behind its own slow link, and kills one island. */

import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { readHomes } from '../../src/config/homes-file.ts';
import { storedJobOf } from '../../src/config/run-file.ts';
import type { Job } from '../../src/protocol/run-file/run-file.ts';
import type { LiveRecord, ServeLine } from '../../src/report/records.ts';
import type { Summary } from '../../src/report/summary.ts';
import { totalsOfHomes } from '../../src/run-folder/stored-homes.ts';
import type { HomeTotals } from '../../src/simulate/homes/home-records.ts';
import { writeClock } from '../../src/simulate/homes/site-clock.ts';
import { tryParseJson } from '../../src/util/attempt.ts';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { readJson, writeFileAtomic } from '../../src/util/files.ts';
import { type Link, ThrottledLink } from '../common/throttle.ts';

const SAVE_EVERY_MS = 1_000;

export interface Scenario {
  readonly runFile: { readonly name: string; readonly islands: number };
  /** The islands live in the first homes of this file. */
  readonly homesFile: string;
  /** Simulated seconds per second. */
  readonly speed: number;
  readonly link: Link;
}

/** What the benchmark itself needs to resume. The run's own state is in its folder. */
interface Progress {
  elapsedMs: number;
  /** Bytes over all links in both directions, before and after training began. */
  setupBytes: number;
  trainingBytes: number;
  isTraining: boolean;
  interruptions: number;
  killed?: { readonly island: string; readonly afterStep: number };
}

export interface IslandsRun extends Readonly<Progress> {
  readonly folder: string;
  readonly job: Job;
  readonly summary: Summary;
  readonly homes: readonly HomeTotals[];
  /** Examples in the updates that were merged. */
  readonly examples: number;
}

/** Continues the run in `work` if there is one. The simulated clock stands still during an interruption. */
export async function trainIslands(scenario: Scenario, work: string): Promise<IslandsRun> {
  const folder = path.join(work, 'runs', scenario.runFile.name);
  const progressFile = path.join(work, 'progress.json');
  const first: Progress = { elapsedMs: 0, setupBytes: 0, trainingBytes: 0, isTraining: false, interruptions: -1 };
  const progress = (readJson(progressFile) as Progress | undefined) ?? first;
  const summaryOf = () => readJson(path.join(folder, 'summary.json')) as Summary | undefined;
  if (summaryOf()?.status !== 'finished') {
    progress.interruptions++;
    await host(scenario, work, progress, () => writeFileAtomic(progressFile, JSON.stringify(progress)));
  }
  const summary = summaryOf();
  if (summary?.status !== 'finished') throw new Error(`the run in ${folder} did not finish: ${summary?.reason}`);
  const job = storedJobOf(folder);
  const records = readFileSync(path.join(folder, 'metrics.jsonl'), 'utf8').split('\n').map(tryParseJson);
  return {
    ...{ ...progress, folder, job, summary },
    homes: totalsOfHomes(work, readHomes(scenario.homesFile)).slice(0, job.islands),
    examples: job.batch * mergedSteps(records as readonly (LiveRecord | undefined)[]),
  };
}

/** The steps of all islands that reached the model. Each fragment has all steps, and a resumed run may redo a merge. */
export function mergedSteps(records: readonly (LiveRecord | undefined)[]): number {
  const merges = records.flatMap((record) => (record?.kind === 'merge' && record.fragment === 0 ? [record] : []));
  const latest = new Map(merges.map(({ version, contributions }) => [version, contributions]));
  return sum([...latest.values()].flat().map(({ steps }) => steps));
}

async function host(scenario: Scenario, work: string, progress: Progress, save: () => void): Promise<void> {
  const { runFile, homesFile, speed } = scenario;
  const file = path.join(work, 'run.yaml');
  writeFileAtomic(file, JSON.stringify(runFile));
  const children = new Map<string, ChildProcess>();
  const exits: Promise<unknown>[] = [];
  const start = (name: string, ...args: readonly string[]): ChildProcess => {
    // A child ends when this process does. Each island has its own cache, so it downloads the base.
    const own = args[0] === 'join' ? { HELIOTROPE_HOME: path.join(work, 'machines', name) } : {};
    const child = spawn(
      process.execPath,
      ['--disable-warning=ExperimentalWarning', ENTRY, ...args, '--exit-on-stdin-close'],
      {
        cwd: work,
        // As in `heliotrope train`, Ctrl-C reaches only this process.
        detached: true,
        env: { ...process.env, ...own },
        stdio: ['pipe', args[0] === 'serve' ? 'pipe' : 'ignore', 'inherit'],
      },
    );
    children.set(name, child);
    exits.push(once(child, 'exit'));
    return child;
  };
  const links: ThrottledLink[] = [];
  let [countedBytes, countedMs] = [0, Date.now()];
  const count = (): void => {
    const bytes = sum(links.flatMap(({ up, down }) => [sum(up.windows), sum(down.windows)]));
    progress[progress.isTraining ? 'trainingBytes' : 'setupBytes'] += bytes - countedBytes;
    progress.elapsedMs += Date.now() - countedMs;
    [countedBytes, countedMs] = [bytes, Date.now()];
    save();
  };
  const { homes, fromMs } = readHomes(homesFile);
  const clock = writeClock({ realStartMs: countedMs, siteStartMs: fromMs + progress.elapsedMs * speed, speed });
  // A resumed run would otherwise wait an hour for the killed island.
  const awaited = progress.killed === undefined ? [] : ['--islands', String(runFile.islands - 1)];
  const serve = start('', 'serve', file, '--continue', ...awaited, '--jsonl', '--port', '0', '--no-lan');
  const join = async (name: string, { invitation }: ServeLine & { readonly kind: 'serving' }) => {
    const url = new URL(invitation);
    const link = await ThrottledLink.open(scenario.link, { host: url.hostname, port: Number(url.port) });
    links.push(link);
    url.port = String(link.port);
    const state = path.join(work, 'islands', name);
    mkdirSync(state, { recursive: true });
    const own = ['--name', name, '--state', state, '--simulated-home', `${homesFile}#${name}`, '--site-clock', clock];
    const engine = ['--engine', 'embedded', '--device', 'cpu', '--threads', '1'];
    // An island that fails by itself would make this another scenario.
    start(name, 'join', url.href, ...own, ...engine, '--quiet').once('exit', (code) => code && serve.kill());
  };
  const saving = setInterval(count, SAVE_EVERY_MS);
  let steps = 0;
  try {
    for await (const text of createInterface({ input: serve.stdout! })) {
      const line = JSON.parse(text) as ServeLine;
      if (line.kind === 'error') throw new Error(`${line.code}: ${line.what}`);
      if (line.kind === 'serving') {
        steps = line.steps;
        for (const { name } of homes.slice(0, runFile.islands))
          if (name !== progress.killed?.island) await join(name, line);
      }
      if (line.kind !== 'record') continue;
      const { record } = line;
      if (record.kind === 'phase' && record.phase === 'training') {
        count();
        progress.isTraining = true;
      }
      if (record.kind !== 'merge') continue;
      const shares = record.contributions.map(({ island, steps }) => `${island} ${steps}`);
      console.error(`islands: step ${record.runStep} of ${steps}; merged steps: ${shares.join(', ')}`);
      // Halfway, the island with the most steps in this merge dies without notice and never returns.
      const [busiest] = record.contributions.toSorted((a, b) => b.steps - a.steps);
      if (progress.killed !== undefined || 2 * record.runStep < steps || busiest === undefined) continue;
      progress.killed = { island: busiest.island, afterStep: record.runStep };
      children.get(busiest.island)!.kill('SIGKILL');
      console.error(`islands: killed ${busiest.island}`);
      count();
    }
  } finally {
    clearInterval(saving);
    count();
    for (const child of children.values()) child.kill();
    await Promise.all(exits);
    for (const link of links) link.close();
  }
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
