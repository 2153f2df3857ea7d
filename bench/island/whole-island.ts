import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { storedJobOf } from '../../src/coordinator/config/run-file.ts';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { earlierCosts } from '../../src/coordinator/run/lifecycle/costs.ts';
import type { EngineReport } from '../../src/exchange/protocol/engine-report.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { median } from '../common/figures.ts';
import { spansIn } from '../common/real-run.ts';
import { type Measurement, PowerSampler } from './measurement.ts';

export interface IslandRun extends Measurement {
  /** Throughput of the steps alone, without the merges between rounds. */
  readonly stepTokensPerS: number;
  readonly job: Job;
  readonly engine: EngineReport;
  readonly threads: number;
  readonly summary: Summary;
}

/**
 * Runs `heliotrope serve` and one `heliotrope join` on the CPU. A round is timed from one merge to the next, so
 * it includes the upload, the merge and the download; a first round of one step is the warm-up.
 */
export async function runIsland(runFile: object): Promise<IslandRun> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-island-'));
  const [file, trace] = [path.join(folder, 'bench.yaml'), path.join(folder, 'trace.json')];
  writeFileSync(file, JSON.stringify({ ...runFile, islands: 1 }));
  const children: ChildProcess[] = [];
  const exits: Promise<unknown>[] = [];
  const start = (...args: readonly string[]): ChildProcess => {
    // With --exit-on-stdin-close, a child ends when this process does.
    const child = spawn(
      process.execPath,
      ['--disable-warning=ExperimentalWarning', ENTRY, ...args, '--exit-on-stdin-close'],
      {
        cwd: folder,
        env: { ...process.env, HELIOTROPE_HOME: path.join(folder, 'home'), HELIOTROPE_PYTHON: undefined },
        stdio: ['pipe', args[0] === 'serve' ? 'pipe' : 'ignore', 'inherit'],
      },
    );
    children.push(child);
    exits.push(once(child, 'exit'));
    return child;
  };
  const sampler = new PowerSampler();
  try {
    const host = start('serve', file, '--jsonl', '--port', '0', '--no-lan');
    const merges: { readonly atMs: number; readonly tokens: number }[] = [];
    let [run, summary, powerW]: [string, Summary | undefined, Measurement['powerW']] = ['', undefined, undefined];
    let job: Job | undefined;
    for await (const text of createInterface({ input: host.stdout! })) {
      const line = JSON.parse(text) as ServeLine;
      if (line.kind === 'error') throw new Error(`${line.code}: ${line.what}`);
      if (line.kind === 'result') summary = line.summary;
      if (line.kind === 'serving') {
        run = path.resolve(folder, line.folder);
        job = storedJobOf(run);
        // Without its island, the host would wait for an hour.
        start('join', line.invitation, '--device', 'cpu', '--quiet', '--trace', trace).once(
          'exit',
          (code) => code === 0 || host.kill(),
        );
      }
      if (line.kind !== 'record' || line.record.kind !== 'merge') continue;
      merges.push({ atMs: performance.now(), tokens: line.record.contributions[0]?.tokens ?? 0 });
      sampler.start();
      if (1 + (merges.length - 1) * job!.outer.innerSteps >= job!.stop.steps) powerW = sampler.stop();
    }
    await Promise.all(exits);
    if (job === undefined || summary?.status !== 'finished') throw new Error('the run failed; see the error above');
    const { engine, threads } = [...earlierCosts(run, console.error)!.machines][0]![1];
    if (engine === undefined) throw new Error('the island did not report its engine');
    const steps = spansIn(trace).filter(({ name }) => name === 'step');
    return {
      tokensPerS: median(merges.slice(1).map(({ atMs, tokens }, i) => (1000 * tokens) / (atMs - merges[i]!.atMs))),
      stepTokensPerS: (1000 * job.batch * job.context) / median(steps.slice(1).map(({ tookMs }) => tookMs)),
      peakMemoryBytes: summary.islandDetails[0]!.peakMemoryBytes,
      ...{ powerW, job, engine, threads, summary },
    };
  } finally {
    sampler.stop();
    for (const child of children) child.kill();
    await Promise.all(exits);
    rmSync(folder, { recursive: true, force: true });
  }
}
