/**
 * Measures the CPU time of test files, with that of the processes that they start. It reads /proc, so it needs Linux.
 *
 * A file's time has three parts, which arrive as lines `FILE<tab>SECONDS` in the log that TEST_CPU_LOG names:
 * - The growth of its worker's process tree while it runs, warm command processes included. test/setup.ts and
 *   python/tests/conftest.py log it.
 * - Its forks of the Python fork server, which python/tests/forks/server.py logs.
 * - Its processes that have lost their parent, and have thereby left that tree. `CpuMeter` samples them.
 * Processes inherit their file's name in TEST_FILE. The rest of a run's time is shared: checks, builds, the test runners,
 * and the imports of pytest and the fork server.
 */
import { appendFileSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

/** USER_HZ of proc(5). */
const TICKS_PER_SECOND = 100;
const SAMPLE_INTERVAL_MS = 250;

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

export interface CpuTimes {
  readonly byFile: ReadonlyMap<string, number>;
  readonly sharedSeconds: number;
}

/** Measures this process, and the processes that it starts from now on. */
export class CpuMeter {
  readonly #log = path.join(mkdtempSync(path.join(tmpdir(), 'heliotrope-cpu-')), 'log');
  readonly #before = treeSeconds(process.pid);
  /** The last sample of each process tree that has lost its parent. */
  readonly #orphans = new Map<string, { readonly file: string; readonly seconds: number }>();
  readonly #timer = setInterval(() => this.#sample(), SAMPLE_INTERVAL_MS).unref();

  constructor() {
    appendFileSync(this.#log, '');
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
      const variables = readProc(pid, 'environ').split('\0');
      if (!variables.includes(`TEST_CPU_LOG=${this.#log}`)) continue;
      const file = variables.find((each) => each.startsWith('TEST_FILE='))?.slice('TEST_FILE='.length) ?? '';
      this.#orphans.set(key, { file, seconds: treeSeconds(pid, all) });
    }
  }

  stop(): CpuTimes {
    clearInterval(this.#timer);
    this.#sample();
    delete process.env.TEST_CPU_LOG;
    const logged = readFileSync(this.#log, 'utf8')
      .split('\n')
      .map((line) => line.split('\t'))
      .map(([file = '', seconds]) => ({ file, seconds: Number(seconds) }));
    rmSync(path.dirname(this.#log), { recursive: true });
    const orphans = [...this.#orphans.values()];
    const byFile = new Map<string, number>();
    for (const { file, seconds } of [...logged, ...orphans])
      if (file !== '') byFile.set(file, (byFile.get(file) ?? 0) + seconds);
    const total = treeSeconds(process.pid) - this.#before + sum(orphans.map(({ seconds }) => seconds));
    return { byFile, sharedSeconds: total - sum(byFile.values()) };
  }
}
