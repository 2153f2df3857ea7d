import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';

/** Resource usage of all descendant processes, from /proc and `ss`. Linux only. */
export interface ResourceUse {
  /** Total CPU time. */
  readonly processorS: number;
  /** Mean over sites; each connection is counted at its sender. */
  readonly sentBytesPerSite: number;
  /** Largest peak memory of any site. */
  readonly siteMemoryBytes: number;
  /** Sum of the peak memory of all other processes. */
  readonly hostMemoryBytes: number;
}

/** Poll rarely, because polling competes for the CPU being measured. */
const EVERY_MS = 1_000;
const TICKS_PER_S = 100;

/**
 * Polls the processes until `end()` is called. Usage in a process's last second is missed.
 * @param isSite classifies a process by its command line
 */
export function watchResourceUse(isSite: (command: string) => boolean): { end(): ResourceUse } {
  const seen = new Map<number, { readonly site: boolean; readonly ticks: number; readonly bytes: number }>();
  /** Bytes sent, by process and connection. */
  const sent = new Map<string, number>();
  const poll = (): void => {
    for (const pid of descendants()) {
      const known = readUsage(pid);
      if (known !== undefined) seen.set(pid, { ...known, site: isSite(known.command) });
    }
    for (const [connection, bytes] of sentBytes((pid) => seen.get(pid)?.site === true)) sent.set(connection, bytes);
  };
  const timer = setInterval(poll, EVERY_MS);
  return {
    end() {
      clearInterval(timer);
      const all = [...seen.values()];
      const sites = all.filter(({ site }) => site);
      const bytes = [...sent.values()].reduce((sum, each) => sum + each, 0);
      return {
        processorS: all.reduce((sum, { ticks }) => sum + ticks, 0) / TICKS_PER_S,
        sentBytesPerSite: bytes / sites.length,
        siteMemoryBytes: Math.max(...sites.map((site) => site.bytes)),
        hostMemoryBytes: all.filter(({ site }) => !site).reduce((sum, each) => sum + each.bytes, 0),
      };
    },
  };
}

function descendants(): readonly number[] {
  const parents = new Map<number, number>();
  for (const entry of readdirSync('/proc')) {
    const stat = /^\d+$/.test(entry) ? readProc(entry, 'stat') : undefined;
    // The process name, in parentheses, may contain any character.
    if (stat !== undefined) parents.set(Number(entry), Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[1]));
  }
  const isOurs = (pid: number): boolean => {
    const parent = parents.get(pid);
    return parent !== undefined && (parent === process.pid || isOurs(parent));
  };
  return [...parents.keys()].filter(isOurs);
}

function readUsage(pid: number) {
  const [stat, status, command] = ['stat', 'status', 'cmdline'].map((file) => readProc(pid, file));
  if (stat === undefined || status === undefined || !command) return undefined;
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return {
    command: command.replaceAll('\0', ' '),
    ticks: Number(fields[11]) + Number(fields[12]),
    bytes: 1024 * Number(/^VmHWM:\s+(\d+)/m.exec(status)?.[1] ?? 0),
  };
}

function readProc(pid: number | string, file: string): string | undefined {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8');
  } catch {
    // The process has exited.
    return undefined;
  }
}

/** Bytes sent on each open TCP connection of a site, from iproute2's `ss`. */
function sentBytes(isSite: (pid: number) => boolean): readonly (readonly [connection: string, bytes: number])[] {
  const lines = execFileSync('ss', ['-tinpHO'], { encoding: 'utf8' }).split('\n');
  return lines.flatMap((line) => {
    const pid = Number(/pid=(\d+)/.exec(line)?.[1]);
    const bytes = Number(/bytes_sent:(\d+)/.exec(line)?.[1] ?? 0);
    const [, , , from, to] = line.split(/\s+/);
    return isSite(pid) ? [[`${pid} ${from} ${to}`, bytes] as const] : [];
  });
}
