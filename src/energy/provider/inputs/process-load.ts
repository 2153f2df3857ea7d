/**
 * The CPU load of other programs on Windows and macOS, which have no /proc. It reveals a game that is played with a
 * controller, whose input the desktop's idle time can miss.
 */
import type { DesktopSystem } from './desktop-idle.ts';

export interface ProcessTime {
  readonly parentPid: number;
  readonly cpuS: number;
}

/** By process id. */
export type ProcessTimes = ReadonlyMap<number, ProcessTime>;

/** Prints the columns that `ps` does. UserModeTime counts 100 ns, and excludes the kernel's work for our island. */
const WINDOWS_LIST =
  "Get-CimInstance Win32_Process | ForEach-Object { '{0} {1} {2}ms' -f $_.ProcessId, $_.ParentProcessId, [long]($_.UserModeTime / 10000) }";

/** @returns undefined if the processes cannot be listed */
export async function processTimes({
  platform,
  run,
}: Pick<DesktopSystem, 'platform' | 'run'>): Promise<ProcessTimes | undefined> {
  const output = await (platform === 'win32'
    ? run('powershell', ['-NoProfile', '-NonInteractive', '-Command', WINDOWS_LIST])
    : run('ps', ['-A', '-o', 'pid=', '-o', 'ppid=', '-o', 'time=']));
  if (output === undefined) return undefined;
  const rows = [...output.matchAll(/^ *(\d+) +(\d+) +([\d:.]+)(ms)?\r?$/gm)];
  return new Map(
    rows.map(([, pid, parentPid, time, isMs]) => {
      const value = time!.split(':').reduce((sum, part) => 60 * sum + Number(part), 0);
      return [Number(pid), { parentPid: Number(parentPid), cpuS: isMs ? value / 1_000 : value }];
    }),
  );
}

/**
 * The most CPU seconds that one process used between two samples, apart from `ownPid`, its descendants and the kernel.
 * A sum would count the many background services of these systems as use.
 */
export function busiestOtherCpuS(before: ProcessTimes, after: ProcessTimes, ownPid: number): number {
  const own = new Set([ownPid]);
  // A set's iterator also visits what is added meanwhile.
  for (const ancestor of own) for (const [pid, { parentPid }] of after) if (parentPid === ancestor) own.add(pid);
  const others = [...after].filter(([pid]) => pid !== 0 && !own.has(pid));
  return Math.max(0, ...others.map(([pid, { cpuS }]) => cpuS - (before.get(pid)?.cpuS ?? 0)));
}
