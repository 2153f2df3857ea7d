import { readdirSync, readFileSync } from 'node:fs';

/** Peak resident memory in bytes, each including child processes. Zero without Linux's /proc. */
export interface Peaks {
  /** The largest island: its Node process and, with PyTorch, its Python processes. */
  readonly island: number;
  readonly coordinator: number;
  /** The command's own process. */
  readonly command: number;
  /** The command with all its descendants. */
  readonly total: number;
}

const POLL_MS = 200;

function read(pid: number, file: string): string {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8');
  } catch {
    return '';
  }
}

/** The kernel's high-water mark of resident memory (proc(5)), so that no peak between two polls is missed. */
const peakOf = (pid: number): number => 1024 * Number(/^VmHWM:\s+(\d+)/m.exec(read(pid, 'status'))?.[1] ?? 0);

/** Zero once the process has ended. */
export const residentBytes = (pid: number): number =>
  1024 * Number(/^VmRSS:\s+(\d+)/m.exec(read(pid, 'status'))?.[1] ?? 0);

const allPids = (): readonly number[] => readdirSync('/proc').map(Number).filter(Number.isInteger);
const parentOf = (pid: number): number => Number(/\) \S (\d+)/.exec(read(pid, 'stat'))?.[1]);

/** The child processes that have `argument` on their command line. */
export const childrenNamed = (parent: number, argument: string): readonly number[] =>
  allPids().filter((pid) => parentOf(pid) === parent && read(pid, 'cmdline').split('\0').includes(argument));

/**
 * Watches a command and its descendants from outside. The peaks of processes that live at the same time are added,
 * which can only overstate their joint peak.
 *
 * @returns a function that stops watching
 */
export function watchPeaks(root: number): () => Peaks {
  const peaks = { island: 0, coordinator: 0, command: 0, total: 0 };
  if (process.platform !== 'linux') return () => peaks;
  const timer = setInterval(() => {
    const byParent = Map.groupBy(allPids(), parentOf);
    // Between fork and exec, a child still reports its parent's memory.
    const childrenOf = (pid: number): readonly number[] =>
      (byParent.get(pid) ?? []).filter((child) => read(child, 'cmdline') !== read(pid, 'cmdline'));
    const treeBytes = (pid: number): number =>
      childrenOf(pid).reduce((sum, each) => sum + treeBytes(each), peakOf(pid));
    peaks.command = Math.max(peaks.command, peakOf(root));
    peaks.total = Math.max(peaks.total, treeBytes(root));
    for (const child of childrenOf(root)) {
      const args = read(child, 'cmdline').split('\0');
      const role = args.includes('join') ? 'island' : args.includes('serve') ? 'coordinator' : undefined;
      if (role !== undefined) peaks[role] = Math.max(peaks[role], treeBytes(child));
    }
  }, POLL_MS);
  return () => {
    clearInterval(timer);
    return peaks;
  };
}
