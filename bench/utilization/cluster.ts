import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import { invitationTo } from '../../src/coordinator/run/market/invitations.ts';
import { findingsIn } from '../../src/coordinator/run/verification/findings-file.ts';
import { joinTraces } from '../../src/island/node/storage/trace-file.ts';
import { NEWCOMER_RELIABILITY } from '../../src/market/core/verification-rate.ts';
import { orUndefined } from '../../src/util/attempt.ts';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { type RealSpan, spansIn } from '../common/real-run.ts';
import { type Link, ThrottledLink } from '../common/throttle.ts';

/** Runs `heliotrope serve` and one `heliotrope join` for each island, and records what they do. */

export interface Cluster {
  /** Where the islands' traces are kept, for ui.perfetto.dev. */
  readonly traceFile: string;
  /** Without `islands`. */
  readonly runFile: object;
  /** For each island, how many times as long as the fastest it takes for a step. */
  readonly slowdowns: readonly number[];
  /** Undefined for loopback. */
  readonly link: Link | undefined;
  readonly python: string;
  /** The speed of the fastest emulated device; undefined to train on the GPU. */
  readonly tokensPerS: number | undefined;
  /** The measurement begins with the last merge within this time of the first. The schedule adapts meanwhile. */
  readonly warmUpS: number;
  /** The run ends with the first merge that makes the measurement this long. */
  readonly minS: number;
  /** The islands join as new providers. The host's recomputations are emulated like their steps. */
  readonly isVerified?: boolean;
}

export interface Merge {
  /** Unix time, as in the traces. */
  readonly atMs: number;
  /** By island: the work that the host counted. */
  readonly work: readonly ({ readonly steps: number; readonly tokens: number } | undefined)[];
  /** Bytes written to disk so far: by the host, then by each island. NaN if unknown. */
  readonly writtenBytes: readonly number[];
  /** Complete checkpoints and validations so far. */
  readonly checkpoints: number;
  readonly validations: number;
}

export interface Recording {
  /** From the first merge on, and from the end of the warm-up on. */
  readonly allMerges: readonly Merge[];
  readonly merges: readonly Merge[];
  readonly trainedParameters: number;
  /** By island. */
  readonly spans: readonly (readonly RealSpan[])[];
  /** Bytes that the first checkpoint after the last merge wrote, in the order of {@link Merge.writtenBytes}. */
  readonly checkpointBytes: readonly number[];
  readonly passedChecks: number;
}

/** Shared by all runs, so that the base model is downloaded once and the engine is tested once. */
export const CACHE = path.join(PACKAGE_FOLDER, '.heliotrope/utilization');
/** How long a run may last beyond `minS`, including its start. One round of a lone island can last an hour. */
const MAX_EXTRA_MS = 90 * 60_000;

const nameOf = (island: number): string => `island-${island + 1}`;

export async function record(cluster: Cluster): Promise<Recording> {
  const { runFile, slowdowns, link, python, tokensPerS, warmUpS, minS } = cluster;
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-utilization-'));
  const traceOf = (island: number): string => path.join(folder, `${nameOf(island)}.json`);
  writeFileSync(path.join(folder, 'bench.yaml'), JSON.stringify({ ...runFile, islands: slowdowns.length }));
  const children: ChildProcess[] = [];
  const exits: Promise<unknown>[] = [];
  const links: ThrottledLink[] = [];
  const start = (args: readonly string[], variables: NodeJS.ProcessEnv = {}): ChildProcess => {
    const command = ['--disable-warning=ExperimentalWarning', ENTRY, ...args, '--exit-on-stdin-close'];
    // The state of a run is as large as its model, so islands that share this machine's RAM would keep it on disk.
    const ownMachine = link === undefined ? {} : { HELIOTROPE_SPILL_MB: '2048' };
    const child = spawn(process.execPath, command, {
      cwd: folder,
      env: { ...ownMachine, ...process.env, HELIOTROPE_HOME: CACHE, HELIOTROPE_PYTHON: python, ...variables },
      stdio: ['pipe', args[0] === 'serve' ? 'pipe' : 'ignore', 'inherit'],
    });
    children.push(child);
    exits.push(once(child, 'exit'));
    return child;
  };
  const device = { PYTHONPATH: path.join(import.meta.dirname, 'device'), BENCH_TOKENS_PER_S: String(tokensPerS ?? 0) };
  const host = start(['serve', 'bench.yaml', '--jsonl', '--port', '0', '--no-lan'], device);
  const stopAll = (): void => {
    for (const child of children) child.stdin!.end();
  };
  const join = async (invitation: string, island: number): Promise<void> => {
    const url = new URL(invitation);
    url.hostname = '127.0.0.1';
    if (link !== undefined) {
      links.push(await ThrottledLink.open(link, { host: url.hostname, port: Number(url.port) }));
      url.port = String(links.at(-1)!.port);
    }
    const own = ['--name', nameOf(island), '--state', nameOf(island), '--trace', traceOf(island), '--quiet'];
    const slowdown = slowdowns[island]!;
    start(['join', url.href, ...own, '--engine', 'pytorch', ...(tokensPerS === undefined ? [] : ['--device', 'cpu'])], {
      ...device,
      BENCH_TOKENS_PER_S: String((tokensPerS ?? 0) / slowdown),
      BENCH_SLOWDOWN: String(slowdown),
    }).once('exit', stopAll);
  };

  const timer = setTimeout(stopAll, 1_000 * minS + MAX_EXTRA_MS);
  const merges: Merge[] = [];
  const measured = (): readonly Merge[] =>
    merges.slice(merges.findLastIndex(({ atMs }) => atMs <= merges[0]!.atMs + 1_000 * warmUpS));
  let [checkpoints, validations, isOver, trainedParameters] = [0, 0, false, Number.NaN];
  let checkpointBytes: readonly number[] = [];
  let runFolder = '';
  try {
    for await (const text of createInterface({ input: host.stdout! })) {
      const line = JSON.parse(text) as ServeLine;
      if (line.kind === 'error') throw new Error(`${line.code}: ${line.what}`);
      if (line.kind === 'serving') {
        runFolder = path.resolve(folder, line.folder);
        const invitation = cluster.isVerified
          ? await invitationTo(runFolder, slowdowns.length, NEWCOMER_RELIABILITY)
          : line.invitation;
        for (const island of slowdowns.keys()) await join(invitation, island);
      }
      if (line.kind === 'notice' && cluster.isVerified) console.error(`  ${line.sentence}`);
      if (line.kind === 'result') ({ trainedParameters } = line.summary);
      if (line.kind !== 'record') continue;
      const { record } = line;
      if (record.kind === 'schedule') console.error(`  schedule: ${JSON.stringify(record)}`);
      if (record.kind === 'checkpoint') checkpoints++;
      if (record.kind === 'evaluation') validations++;
      // A periodic checkpoint may precede the final one, by which time the islands have exited.
      if (record.kind === 'checkpoint' && isOver && checkpointBytes.length === 0) {
        checkpointBytes = children.map((child, i) => writtenBytesOf(child) - merges.at(-1)!.writtenBytes[i]!);
        stopAll();
      }
      if (record.kind !== 'merge' || record.fragment !== 0 || isOver) continue;
      const work = slowdowns.map((_, i) => record.contributions.find(({ island }) => island === nameOf(i)));
      merges.push({ atMs: Date.now(), work, writtenBytes: children.map(writtenBytesOf), checkpoints, validations });
      const elapsedS = (Date.now() - merges[0]!.atMs) / 1_000;
      console.error(`  ${elapsedS.toFixed(0)} s: merged ${work.map((each) => each?.steps ?? 0).join(' + ')} steps`);
      isOver = Date.now() - measured()[0]!.atMs >= 1_000 * minS;
      // The host saves a checkpoint before it exits.
      if (isOver) host.stdin!.end();
    }
    stopAll();
    await Promise.all(exits);
    if (!isOver) throw new Error('The run ended early; see the error above.');
    const spans = slowdowns.map((_, i) => spansIn(traceOf(i)));
    const passedChecks = Object.values(findingsIn(runFolder).islands).reduce((sum, { stood }) => sum + stood, 0);
    return { allMerges: merges, merges: measured(), trainedParameters, spans, checkpointBytes, passedChecks };
  } finally {
    clearTimeout(timer);
    stopAll();
    await Promise.all(exits);
    for (const each of links) each.close();
    joinTraces(
      slowdowns.map((_, i) => traceOf(i)),
      cluster.traceFile,
    );
    rmSync(folder, { recursive: true, force: true });
  }
}

/**
 * Bytes that a process has sent to the disk, including those of files that it deleted before write-back (proc(5)).
 * NaN once it has exited, and without Linux's /proc.
 */
export function writtenBytesOf({ pid }: Pick<ChildProcess, 'pid'>): number {
  const counters = orUndefined(() => readFileSync(`/proc/${pid}/io`, 'utf8')) ?? '';
  return Number(/^write_bytes: (\d+)/m.exec(counters)?.[1]);
}
