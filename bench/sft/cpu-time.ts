import { readdirSync, readFileSync } from 'node:fs';

/** USER_HZ of Linux. */
const TICKS_PER_S = 100;

interface Usage {
  readonly pid: number;
  readonly parent: number;
  readonly ownTicks: number;
  /** Of the descendants that have ended and were waited for. */
  readonly endedTicks: number;
}

/** User and system CPU seconds of all descendants of this process, running or ended. Needs Linux. */
export function descendantsCpuS(): number {
  const all = readdirSync('/proc').map(Number).filter(Number.isInteger).flatMap(usageOf);
  const children = Map.groupBy(all, ({ parent }) => parent);
  const ticksBelow = ({ pid, endedTicks }: Usage): number =>
    (children.get(pid) ?? []).reduce((sum, child) => sum + child.ownTicks + ticksBelow(child), endedTicks);
  return ticksBelow(all.find(({ pid }) => pid === process.pid)!) / TICKS_PER_S;
}

function usageOf(pid: number): readonly Usage[] {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    // Numbered as in proc_pid_stat(5). Field 2, the command, may contain spaces.
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    const field = (number: number): number => Number(fields[number - 3]);
    return [{ pid, parent: field(4), ownTicks: field(14) + field(15), endedTicks: field(16) + field(17) }];
  } catch {
    // The process has ended since it was listed.
    return [];
  }
}
