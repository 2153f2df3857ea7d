/** How much each process uses each GPU. No source needs administrator rights. */
import { existsSync } from 'node:fs';
import { readdir, readFile, readlink } from 'node:fs/promises';
import path from 'node:path';
import type { System } from '../../meters/machine/system.ts';

export interface GpuUse {
  readonly pid: number;
  readonly name: string;
  /** Identifies the GPU within one source. */
  readonly device: string;
  /** The share of the time that the process kept an engine of the GPU busy. */
  readonly share: number;
}

/** A running total of one engine's busy time for one client. `elapsed` is a clock in the same unit. */
interface Counter extends Omit<GpuUse, 'share'> {
  readonly busy: number;
  readonly elapsed: number;
}
type Counters = ReadonlyMap<string, Counter>;

type GpuSystem = Pick<System, 'root' | 'platform' | 'run' | 'monotonicMs'>;

/** @returns a function that gives the use since its last call; undefined if this system does not report it */
export function gpuUseSampler(system: GpuSystem, vendor: string): () => Promise<readonly GpuUse[] | undefined> {
  if (system.platform === 'linux' && vendor === 'nvidia') return () => nvidiaUse(system);
  const read =
    system.platform === 'win32' ? windowsCounters : system.platform === 'darwin' ? appleCounters : drmCounters;
  let before: Counters | undefined;
  return async () => {
    const [earlier, now] = [before, await read(system)];
    before = now;
    if (now === undefined) return undefined;
    return [...now].flatMap(([key, { busy, elapsed, ...client }]) => {
      const last = earlier?.get(key);
      if (last === undefined || elapsed <= last.elapsed) return [];
      return { ...client, share: (busy - last.busy) / (elapsed - last.elapsed) };
    });
  };
}

/** `nvidia-smi pmon`. Its columns depend on the driver, so they are found by name. `-` means no activity. */
async function nvidiaUse({ run, root }: GpuSystem): Promise<readonly GpuUse[] | undefined> {
  const lines = (await run('nvidia-smi', ['pmon', '-c', '1', '-s', 'u']))?.split('\n') ?? [];
  const columns = lines.find((line) => /^#\s*gpu\s/.test(line))?.match(/\w+/g);
  if (!columns?.includes('sm')) return undefined;
  return lines.flatMap((line) => {
    const fields = line.trim().split(/\s+/);
    const [pid, percent] = ['pid', 'sm'].map((column) => Number(fields[columns.indexOf(column)])) as [number, number];
    // In a container, the ids are those of the host, so the island's own process cannot be told from others.
    if (!(percent >= 0) || !existsSync(path.join(root, 'proc', String(pid)))) return [];
    return { pid, name: fields.slice(columns.indexOf('command')).join(' '), device: fields[0]!, share: percent / 100 };
  });
}

/** The counters behind Task Manager's GPU column. Unlike counter paths, WMI's class names are not translated. */
const WINDOWS_ENGINES =
  "$n=@{};Get-Process|ForEach-Object{$n[[string]$_.Id]=$_.ProcessName};Get-CimInstance Win32_PerfRawData_GPUPerformanceCounters_GPUEngine -ErrorAction Stop|Where-Object{$_.RunningTime -gt 0}|ForEach-Object{($_.Name,$_.RunningTime,$n[$_.Name.Split('_')[1]]) -join '|'}";

async function windowsCounters({ run, monotonicMs }: GpuSystem): Promise<Counters | undefined> {
  const output = await run('powershell', ['-NoProfile', '-NonInteractive', '-Command', WINDOWS_ENGINES]);
  if (output === undefined) return undefined;
  // RunningTime counts 100 ns.
  const elapsed = 1e4 * monotonicMs();
  const rows = [...output.matchAll(/^(pid_(\d+)_luid_(\w+?)_phys_\w+?_engtype_([^|]*))\|(\d+)\|(.*?)\r?$/gm)];
  return new Map(
    rows
      // Video engines are separate from those that training uses.
      .filter(([, , , , engine]) => !/video|copy|security/i.test(engine!))
      .map(([, key, pid, device, , busy, name]) => [
        key!,
        { pid: Number(pid), name: name!, device: device!, busy: Number(busy), elapsed },
      ]),
  );
}

/** Apple's driver lists each client in the I/O Registry, with the GPU time of its command queues in ns. */
async function appleCounters({ run, monotonicMs }: GpuSystem): Promise<Counters | undefined> {
  const output = await run('ioreg', ['-r', '-l', '-w', '0', '-c', 'AGXDeviceUserClient']);
  if (!output) return undefined;
  const elapsed = 1e6 * monotonicMs();
  const counters = new Map<string, Counter>();
  for (const client of output.split('+-o ')) {
    const [, pid, name] = /"IOUserClientCreator" = "pid (\d+), ([^"]*)"/.exec(client) ?? [];
    if (pid === undefined) continue;
    const times = [...client.matchAll(/"accumulatedGPUTime"=(\d+)/g)];
    const busy = times.reduce((sum, [, ns]) => sum + Number(ns), counters.get(pid)?.busy ?? 0);
    counters.set(pid, { pid: Number(pid), name: name!, device: 'gpu', busy, elapsed });
  }
  return counters;
}

/**
 * AMD and Intel on Linux: the kernel's DRM client usage stats (docs.kernel.org/gpu/drm-usage-stats.html). Only the
 * processes of the same user can be read.
 */
async function drmCounters({ root, monotonicMs }: GpuSystem): Promise<Counters> {
  const counters = new Map<string, Counter>();
  const at = (...parts: readonly string[]): string => path.join(root, 'proc', ...parts);
  const list = (folder: string): Promise<readonly string[]> => readdir(folder).catch(() => []);
  const text = (file: string): Promise<string> => readFile(file, 'utf8').catch(() => '');
  for (const pid of (await list(at())).filter((name) => /^\d+$/.test(name))) {
    const descriptors = await list(at(pid, 'fd'));
    const targets = await Promise.all(descriptors.map((fd) => readlink(at(pid, 'fd', fd)).catch(() => '')));
    for (const fd of descriptors.filter((_, i) => targets[i]!.startsWith('/dev/dri/'))) {
      const info = await text(at(pid, 'fdinfo', fd));
      const value = (key: string): string | undefined => new RegExp(`^drm-${key}:\\s*(\\S+)`, 'm').exec(info)?.[1];
      const client = { pid: Number(pid), name: (await text(at(pid, 'comm'))).trim(), device: value('pdev') ?? '' };
      for (const [, kind, engine, busy] of info.matchAll(
        /^drm-(engine|cycles)-(gfx|render|compute|rcs|ccs):\s*(\d+)/gm,
      )) {
        const elapsed = kind === 'engine' ? 1e6 * monotonicMs() : Number(value(`total-cycles-${engine}`));
        // Descriptors of one client share its counters.
        if (elapsed >= 0)
          counters.set(`${client.device} ${value('client-id')} ${engine}`, { ...client, busy: Number(busy), elapsed });
      }
    }
  }
  return counters;
}
