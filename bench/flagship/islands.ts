/** Hosts a run in this process, with one `heliotrope join` per island, and counts the CPU time of all of them. */

import { type ChildProcess, spawn } from 'node:child_process';
import { EventEmitter, on, once } from 'node:events';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isOver } from '../../src/coordinator/core/state.ts';
import type { HandOverControl } from '../../src/coordinator/features/hand-over/server.ts';
import type { LiveRecord, ServeLine } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { readStoredSummary } from '../../src/coordinator/run-folder/summary-file.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { RunHost } from '../../src/host/host.ts';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { descendantsCpuS } from '../sft/cpu-time.ts';

/** What a scenario can do to a run. */
export interface Stage {
  readonly job: Job;
  readonly control: Pick<HandOverControl, 'limit' | 'relieve'>;
  /** Starts an island on a new machine, which has to download the base. */
  start(island: string): void;
  stop(island: string, signal: 'SIGTERM' | 'SIGKILL'): void;
}

/** Starts the first islands. @returns the scenario's reaction to each record of the run */
export type Scenario = (stage: Stage) => (record: LiveRecord) => void;

export interface Outcome {
  /** The validation loss of the saved model, on records that no island trained on. */
  readonly loss: number;
  /** Of the host and all islands, from submission to exit. */
  readonly cpuS: number;
  readonly steps: number;
  /** The step of the saved model, in a run that keeps its best one. */
  readonly bestStep?: number | undefined;
  /** Of all islands, including those that a crash lost. */
  readonly tokens: number;
  /** For each merge, the steps by island. */
  readonly merges: readonly Readonly<Record<string, number>>[];
  readonly notices: readonly string[];
}

const NAME = 'flagship';

/** @param runFile all keys but `islands`; its `data` may name further files beside the training file `data` */
export async function train(runFile: object, data: string, scenario: Scenario, work: string): Promise<Outcome> {
  const startS = cpuS();
  const lines = new EventEmitter();
  const incoming = on(lines, 'line') as AsyncIterable<[ServeLine]>;
  const host = await openHost(work, path.dirname(data), (line) => lines.emit('line', line));
  const islands = new Map<string, ChildProcess>();
  const exits: Promise<unknown>[] = [];
  const [merges, notices]: [Record<string, number>[], string[]] = [[], []];
  const tokens = new Map<string, number>();
  let result: Pick<Outcome, 'loss' | 'steps' | 'bestStep'> | undefined;
  try {
    const file = JSON.stringify({ data: path.basename(data), ...runFile, islands: 1 });
    const { invitation } = await host.submit({ file, name: NAME });
    const { job, live } = (await host.find(NAME))!;
    const onRecord = scenario({
      job,
      control: live!.handOver!,
      start(name) {
        const child = join(invitation, name, work);
        islands.set(name, child);
        exits.push(once(child, 'exit'));
        child.once('exit', (code) => {
          if (code && !child.killed) lines.emit('line', { kind: 'error', what: `${name} exited with ${code}` });
        });
      },
      stop: (name, signal) => void islands.get(name)!.kill(signal),
    });
    for await (const [line] of incoming) {
      if (line.kind === 'error') throw new Error(line.what);
      if (line.kind === 'notice') notices.push(line.sentence);
      if (line.kind === 'record') onRecord(line.record);
      if (line.kind === 'record' && line.record.kind === 'progress')
        tokens.set(line.record.island, line.record.progress.tokens);
      if (line.kind === 'record' && line.record.kind === 'merge') {
        merges.push(Object.fromEntries(line.record.contributions.map(({ island, steps }) => [island, steps])));
        console.error(`step ${line.record.runStep} of ${job.stop.steps}: ${JSON.stringify(merges.at(-1))}`);
      }
      if (line.kind !== 'record' || line.record.kind !== 'phase' || !isOver(line.record.phase)) continue;
      const { status, reason, validationLoss, steps, best } = await summaryIn(path.join(work, 'runs', NAME));
      if (status !== 'finished' || validationLoss.after === null) throw new Error(`the run ended: ${reason}`);
      result = { loss: validationLoss.after, steps, bestStep: best?.step };
      break;
    }
  } finally {
    for (const child of islands.values()) child.kill();
    await Promise.all(exits);
    await host.close();
    for (const name of ['machines', 'runs']) rmSync(path.join(work, name), { recursive: true, force: true });
  }
  const trained = [...tokens.values()].reduce((sum, each) => sum + each, 0);
  return { ...result!, cpuS: cpuS() - startS, tokens: trained, merges, notices };
}

const SUMMARY_TIMEOUT_S = 3_600;

/** The host writes the summary last, after the model and its sample. */
async function summaryIn(folder: string): Promise<Summary> {
  for (let waitedS = 0; waitedS < SUMMARY_TIMEOUT_S; waitedS++) {
    const summary = readStoredSummary(folder);
    if (summary !== undefined) return summary;
    await sleep(1_000);
  }
  throw new Error(`the host wrote no summary in ${folder}`);
}

function cpuS(): number {
  const { user, system } = process.cpuUsage();
  return descendantsCpuS() + (user + system) / 1e6;
}

const openHost = (work: string, dataRoot: string, emit: (line: ServeLine) => void): Promise<RunHost> =>
  RunHost.open({
    ...{ runs: path.join(work, 'runs'), folder: path.join(work, 'runs/.host'), home: path.join(work, 'home') },
    ...{ host: '127.0.0.1', port: 0, announced: [], origins: [], tls: {}, lan: false },
    ...{ gatherS: 3_600, leaseS: 60, storePatienceS: 60, store: undefined, blobs: undefined },
    dataRoots: [dataRoot],
    isLasting: true,
    emit: (_, line) => emit(line),
  });

function join(invitation: string, name: string, work: string): ChildProcess {
  const machine = path.join(work, 'machines', name);
  const own = ['--name', name, '--state', path.join(machine, 'state'), '--quiet', '--exit-on-stdin-close'];
  const engine = ['--engine', 'embedded', '--device', 'cpu', '--threads', '1'];
  const args = ['--disable-warning=ExperimentalWarning', ENTRY, 'join', invitation, ...own, ...engine];
  // As on a machine where Heliotrope has run before. A source checkout would also strip its types at each start.
  const compiled = process.env.NODE_COMPILE_CACHE ?? path.join(PACKAGE_FOLDER, '.heliotrope/compile-cache');
  const env = { ...process.env, HELIOTROPE_HOME: machine, NODE_COMPILE_CACHE: compiled };
  return spawn(process.execPath, args, { env, stdio: ['pipe', 'ignore', 'inherit'] });
}
