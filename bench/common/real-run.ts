import { spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { type Link, ThrottledLink } from './throttle.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const MAIN = path.join(ROOT, 'src/cli/main.ts');

/** A span from an island's trace (`heliotrope join --trace`). */
export interface RealSpan {
  readonly name: string;
  readonly beganMs: number;
  readonly tookMs: number;
}

export interface RealRun {
  readonly merges: number;
  /** Summed over fragments, so a token is counted once per fragment. */
  readonly mergedTokens: number;
  readonly summary: Summary;
  readonly islands: readonly {
    readonly spans: readonly RealSpan[];
    /** Bytes uploaded since training started. */
    readonly upBytes: number;
    /** All uploaded bytes, per `WINDOW_MS` window. */
    readonly up: readonly number[];
    /** Merges that included an update from this island. */
    readonly merges: number;
  }[];
}

/** A small model on real text, with minimal evaluation and checkpointing. @returns a run file without `islands` */
export const smallRun = (steps: number, outer: object) => ({
  data: path.join(ROOT, 'data/austen/*.txt'),
  model: { layers: 5, width: 128, heads: 4 },
  inner: { rate: 0.03 },
  outer,
  stop: { steps },
  evaluation: { everyMerges: 1_000, tokens: 4_096 },
  checkpoints: { everyMerges: 1_000 },
});

/**
 * Runs a real coordinator and real islands locally, each island behind its own throttled link.
 * @param runFile without `islands`
 * @param join additional `join` flags for each island
 */
export async function realRun(
  runFile: object,
  links: readonly Link[],
  join: readonly (readonly string[])[] = [],
): Promise<RealRun> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-real-'));
  const file = path.join(folder, 'real.yaml');
  writeFileSync(file, JSON.stringify({ ...runFile, islands: links.length }));
  const serve = start(['serve', file, '--jsonl', '--port', '0', '--runs', path.join(folder, 'runs')]);
  const islands: ReturnType<typeof start>[] = [];
  const throttled: ThrottledLink[] = [];
  const traceOf = (m: number): string => path.join(folder, `trace-${m}.json`);
  // Kill the children on exit: orphaned islands would keep reconnecting for a long time.
  const end = (): void => {
    for (const child of [serve, ...islands]) child.kill();
  };
  const endAll = (): void => {
    end();
    process.exit(1);
  };
  process.once('exit', end).once('SIGTERM', endAll).once('SIGINT', endAll);
  try {
    let summary: Summary | undefined;
    let [merges, mergedTokens] = [0, 0];
    const mergesOf = new Map<string, number>();
    let before: readonly number[] = [];
    const exits: Promise<unknown>[] = [];
    for await (const text of createInterface({ input: serve.stdout! })) {
      const line = JSON.parse(text) as ServeLine;
      if (line.kind === 'result') summary = line.summary;
      if (line.kind === 'record' && line.record.kind === 'phase' && line.record.phase === 'training')
        before = throttled.map(({ up }) => sum(up.windows));
      if (line.kind === 'record' && line.record.kind === 'merge') {
        merges++;
        for (const { island, tokens } of line.record.contributions) {
          mergesOf.set(island, (mergesOf.get(island) ?? 0) + 1);
          mergedTokens += tokens;
        }
      }
      if (line.kind === 'error') throw new Error(`${line.code}: ${line.what}`);
      if (line.kind !== 'serving') continue;
      for (const [m, link] of links.entries()) {
        const url = new URL(line.invitation);
        const proxy = await ThrottledLink.open(link, { host: url.hostname, port: Number(url.port) });
        throttled.push(proxy);
        url.port = String(proxy.port);
        const own = ['--threads', '1', '--name', `island-${m + 1}`, '--state', path.join(folder, `island-${m}`)];
        const island = start(['join', url.href, ...own, '--quiet', '--trace', traceOf(m), ...(join[m] ?? [])]);
        exits.push(new Promise((resolve) => island.once('exit', resolve)));
        islands.push(island);
      }
    }
    await Promise.all(exits);
    if (summary === undefined) throw new Error('the run ended without a result');
    return {
      merges,
      mergedTokens,
      summary,
      islands: throttled.map(({ up }, m) => ({
        spans: spansIn(traceOf(m)),
        upBytes: sum(up.windows) - before[m]!,
        up: up.windows,
        merges: mergesOf.get(`island-${m + 1}`) ?? 0,
      })),
    };
  } finally {
    end();
    process.off('exit', end).off('SIGTERM', endAll).off('SIGINT', endAll);
    for (const link of throttled) link.close();
    rmSync(folder, { recursive: true, force: true });
  }
}

const sum = (bytes: readonly number[]): number => bytes.reduce((total, each) => total + each, 0);

const start = (args: readonly string[]) =>
  spawn(process.execPath, ['--disable-warning=ExperimentalWarning', MAIN, ...args], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });

/** Reads the spans of an island's trace file. */
export function spansIn(trace: string): readonly RealSpan[] {
  const text = readFileSync(trace, 'utf8').replace(/,\s*$/, '\n]');
  const spans = JSON.parse(text) as readonly { ph: string; name: string; ts: number; dur: number }[];
  return spans
    .filter(({ ph }) => ph === 'X')
    .map(({ name, ts, dur }) => ({ name, beganMs: ts / 1_000, tookMs: dur / 1_000 }))
    .toSorted((a, b) => a.beganMs - b.beganMs);
}

/** Fraction of time spent in steps, from the first step to the last. Excludes the final wait for other islands. */
export function computingShare(spans: readonly RealSpan[]): number {
  const steps = spans.filter(({ name }) => name === 'step');
  const begin = Math.min(...steps.map(({ beganMs }) => beganMs));
  const end = Math.max(...steps.map(({ beganMs, tookMs }) => beganMs + tookMs));
  return sum(steps.map(({ tookMs }) => tookMs)) / (end - begin);
}
