/**
 * Measures the CPU time of test files, with that of the processes that they start. It reads /proc, so it needs Linux.
 *
 * A file's time has two parts, which arrive as lines `FILE<tab>SECONDS` in the log that TEST_CPU_LOG names:
 * - The growth of its worker's process tree while it runs, warm command processes included. test/setup.ts and
 *   python/tests/conftest.py log it.
 * - Its forks of the Python fork server, which python/tests/forks/server.py logs. TEST_FILE tells it the file.
 *
 * The rest of a run's time is shared: checks, builds, the test runners, the imports of pytest and the fork server, and
 * processes that have lost their parent. The kernel adds the time of such orphans to no process of the run, so
 * `CpuMeter` samples them.
 */
import { randomUUID } from 'node:crypto';
import { appendFileSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

/** USER_HZ of proc(5). */
const TICKS_PER_SECOND = 100;
const SAMPLE_INTERVAL_MS = 500;
/** Begins a line of the log that names an orphan instead of a file. */
const ORPHAN = 'orphan ';

interface Process {
  readonly pid: number;
  readonly parent: number;
  /** Unlike a process id, this is never reused. */
  readonly key: string;
  /** With the children that it has waited for. */
  readonly seconds: number;
}

/** @returns '' for a process that has ended, or belongs to another user */
function readProc(pid: number | string, name: string): string {
  try {
    return readFileSync(`/proc/${pid}/${name}`, 'utf8');
  } catch {
    return '';
  }
}

const sum = (numbers: Iterable<number>): number => [...numbers].reduce((total, each) => total + each, 0);

function readProcesses(): Process[] {
  return readdirSync('/proc').flatMap((name) => {
    const stat = /^\d+$/.test(name) ? readProc(name, 'stat') : '';
    if (stat === '') return [];
    // The fields after the command's name, which may contain spaces. The first is field 3 of proc_pid_stat(5).
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    const seconds = sum(fields.slice(11, 15).map(Number)) / TICKS_PER_SECOND;
    return { pid: Number(name), parent: Number(fields[1]), key: `${name} ${fields[19]}`, seconds };
  });
}

function treeOf(root: number, all: readonly Process[]): Process[] {
  const tree = all.filter(({ pid }) => pid === root);
  for (const { pid } of tree) tree.push(...all.filter(({ parent }) => parent === pid));
  return tree;
}

const treeSeconds = (root: number, all = readProcesses()): number =>
  sum(treeOf(root, all).map(({ seconds }) => seconds));

/** Charges this process and its descendants to `file` until the returned function is called, if a meter is running. */
export function chargeTo(file: string): () => void {
  const log = process.env.TEST_CPU_LOG;
  if (log === undefined) return () => {};
  process.env.TEST_FILE = file;
  const before = treeSeconds(process.pid);
  return () => appendFileSync(log, `${file}\t${Math.max(0, treeSeconds(process.pid) - before)}\n`);
}

/** For a process that exits as soon as it loses its parent, too soon for a sample. */
export function logOrphan(): void {
  const log = process.env.TEST_CPU_LOG;
  if (log === undefined || !existsSync(log)) return;
  const all = readProcesses();
  const { key } = all.find(({ pid }) => pid === process.pid)!;
  appendFileSync(log, `${ORPHAN}${key}\t${treeSeconds(process.pid, all)}\n`);
}

export interface CpuTimes {
  readonly byFile: ReadonlyMap<string, number>;
  readonly sharedSeconds: number;
}

/** The meter's own sampling is no part of a run. */
const descendantSeconds = (): number => {
  const { user, system } = process.cpuUsage();
  return treeSeconds(process.pid) - (user + system) / 1e6;
};

/** Measures the processes that this one starts from now on. */
export class CpuMeter {
  /** Has no folder of its own, because an orphan that logs late would make the folder's removal fail. */
  readonly #log = path.join(tmpdir(), `heliotrope-cpu-${randomUUID()}.log`);
  readonly #before = descendantSeconds();
  /** The last sample of each process tree that has lost its parent. */
  readonly #orphans = new Map<string, number>();
  readonly #timer = setInterval(() => this.#sample(), SAMPLE_INTERVAL_MS).unref();

  constructor() {
    writeFileSync(this.#log, '', { flag: 'wx' });
    process.env.TEST_CPU_LOG = this.#log;
  }

  #sample(): void {
    const all = readProcesses();
    // An orphan's new parent is init or a subreaper, and therefore an ancestor of this process.
    const ancestors = [process.ppid];
    for (const ancestor of ancestors)
      ancestors.push(...all.flatMap((each) => (each.pid === ancestor ? each.parent : [])));
    for (const { pid, parent, key } of all) {
      if (pid === process.pid || !ancestors.includes(parent)) continue;
      const isOurs = readProc(pid, 'environ').split('\0').includes(`TEST_CPU_LOG=${this.#log}`);
      if (isOurs) this.#orphans.set(ORPHAN + key, treeSeconds(pid, all));
    }
  }

  stop(): CpuTimes {
    clearInterval(this.#timer);
    this.#sample();
    delete process.env.TEST_CPU_LOG;
    const lines = readFileSync(this.#log, 'utf8').split('\n').slice(0, -1);
    rmSync(this.#log);
    const byFile = new Map<string, number>();
    for (const [name = '', seconds] of lines.map((line) => line.split('\t'))) {
      if (name.startsWith(ORPHAN)) this.#orphans.set(name, Number(seconds));
      else byFile.set(name, (byFile.get(name) ?? 0) + Number(seconds));
    }
    const total = descendantSeconds() - this.#before + sum(this.#orphans.values());
    return { byFile, sharedSeconds: total - sum(byFile.values()) };
  }
}
