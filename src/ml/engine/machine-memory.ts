import { readFileSync } from 'node:fs';
import { freemem, totalmem } from 'node:os';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { foreignCode } from '../../util/foreign-errors.ts';
import type { MemoryNeed } from './session.ts';

/**
 * Rejects a model that cannot fit in memory. Needs are lower bounds and limits are upper bounds, so nothing that could
 * run is rejected. Memory used by other programs is ignored.
 */

export interface MemoryLimit {
  readonly bytes: number;
  /** The limit in words, such as "this machine has 8 GB", for the end of the out-of-memory error message. */
  readonly description: string;
}

export interface MemoryLimits {
  /** Limit on the resident memory of all processes together. */
  readonly resident: MemoryLimit;
  /** Limit on the address space of each process; undefined without `ulimit -v` or `-d`. */
  readonly allocated: MemoryLimit | undefined;
}

export interface SystemFacts {
  readonly platform: NodeJS.Platform;
  readonly totalBytes: number;
  /** The text of a file under /proc or /sys; empty if there is none. */
  readonly read: (file: string) => string;
}

/** macOS and Windows grow their swap files on demand; Windows up to three times its RAM. */
const DYNAMIC_SWAP_FACTOR = 3;

/** Allowance for address space that counts as used but is free inside malloc's arenas, where a small model fits. */
const REUSABLE_BYTES = 2 ** 28;

function sizeOf(bytes: number): string {
  const [unit, value] = bytes >= 1e12 ? ['TB', bytes / 1e12] : bytes >= 1e9 ? ['GB', bytes / 1e9] : ['MB', bytes / 1e6];
  return `${Number(value.toPrecision(3))} ${unit}`;
}

const smallest = (limits: readonly MemoryLimit[]): MemoryLimit | undefined =>
  limits.toSorted((a, b) => a.bytes - b.bytes)[0];

/** Computes the memory limits of this process. On Linux, parses /proc (see proc(5)) and the cgroup files. */
export function memoryLimitsOf({ platform, totalBytes, read }: SystemFacts): MemoryLimits {
  const machine = `this machine has ${sizeOf(totalBytes)}`;
  if (platform !== 'linux')
    return { resident: { bytes: totalBytes * (1 + DYNAMIC_SWAP_FACTOR), description: machine }, allocated: undefined };
  const numberAfter = (label: string, file: string): number =>
    Number(new RegExp(`^${label}\\s+(\\d+)`, 'm').exec(read(file))?.[1]);
  const swapBytes = 1_024 * numberAfter('SwapTotal:', '/proc/meminfo') || 0;
  const withSwap = (bytes: number, swap: number, description: string): MemoryLimit => ({
    bytes: bytes + swap,
    description: swap === 0 ? description : `${description} and ${sizeOf(swap)} of swap`,
  });
  const cgroup = cgroupLimits(read);
  const resident = smallest([
    withSwap(totalBytes, swapBytes, machine),
    withSwap(
      cgroup.bytes,
      Math.min(swapBytes, cgroup.swapBytes),
      `this container or cgroup has ${sizeOf(cgroup.bytes)}`,
    ),
  ])!;
  const ulimits = [
    ['Max address space', 'VmSize:', '-v'],
    ['Max data size', 'VmData:', '-d'],
  ].flatMap(([limit, usage, flag]) => {
    const bytes = numberAfter(limit!, '/proc/self/limits');
    const usedBytes = 1_024 * numberAfter(usage!, '/proc/self/status') || 0;
    const description = `ulimit ${flag} allows ${sizeOf(bytes)}, of which ${sizeOf(usedBytes)} are in use`;
    return Number.isNaN(bytes) ? [] : [{ bytes: Math.max(bytes - usedBytes, REUSABLE_BYTES), description }];
  });
  return { resident, allocated: smallest(ulimits) };
}

/** The folders of this process's memory cgroup and its ancestors. */
function cgroupsOf(read: SystemFacts['read']): { readonly isV1: boolean; readonly folders: readonly string[] } {
  const groups = read('/proc/self/cgroup');
  const v1 = /^\d+:(?:[^:]*,)?memory(?:,[^:]*)?:(\/.*)$/m.exec(groups)?.[1];
  const root = v1 === undefined ? '/sys/fs/cgroup' : '/sys/fs/cgroup/memory';
  const parts = (v1 ?? /^0::(\/.*)$/m.exec(groups)?.[1] ?? '/').split('/');
  return { isV1: v1 !== undefined, folders: parts.map((_, i) => path.posix.join(root, ...parts.slice(0, i + 1))) };
}

/** A missing file, or "max", is no limit. */
function limitIn(text: string): number {
  const bytes = Number.parseInt(text, 10);
  return Number.isNaN(bytes) ? Infinity : bytes;
}

/** The tightest hard limits of this process's cgroup and its ancestors. process.constrainedMemory also counts soft ones. */
function cgroupLimits(read: SystemFacts['read']): { readonly bytes: number; readonly swapBytes: number } {
  const { isV1, folders } = cgroupsOf(read);
  const limit = (name: string): number => Math.min(...folders.map((folder) => limitIn(read(`${folder}/${name}`))));
  if (!isV1) return { bytes: limit('memory.max'), swapBytes: limit('memory.swap.max') };
  const bytes = limit('memory.limit_in_bytes');
  return { bytes, swapBytes: bytes === Infinity ? 0 : limit('memory.memsw.limit_in_bytes') - bytes };
}

function readIfThere(file: string): string {
  try {
    return readFileSync(file, 'utf8');
  } catch {
    return '';
  }
}

/** The physical memory of this machine or container, without swap. */
export const physicalMemoryBytes = (): number => Math.min(totalmem(), cgroupLimits(readIfThere).bytes);

/**
 * The memory that this process can still take without swapping, being throttled or being killed. Unlike the limits, it
 * counts other programs.
 * @param freeBytes what the system reports as available, regardless of cgroups
 */
export function spareBytesOf(facts: SystemFacts, freeBytes: number): number {
  if (facts.platform !== 'linux') return freeBytes;
  const { isV1, folders } = cgroupsOf(facts.read);
  const [limits, usage, cache] = isV1
    ? [['memory.limit_in_bytes'], 'memory.usage_in_bytes', /(?<=^total_(?:in)?active_file )\d+/gm]
    : [['memory.max', 'memory.high'], 'memory.current', /(?<=^(?:in)?active_file )\d+/gm];
  const inGroups = folders.map((folder) => {
    const read = (name: string): string => facts.read(`${folder}/${name}`);
    // The usage includes the page cache, which is reclaimed on demand.
    const cachedBytes = [...(read('memory.stat').match(cache) ?? [])].reduce((sum, each) => sum + Number(each), 0);
    return Math.min(...limits.map((name) => limitIn(read(name)))) - (Number(read(usage)) - cachedBytes);
  });
  return Math.max(0, Math.min(freeBytes, ...inGroups, memoryLimitsOf(facts).allocated?.bytes ?? Infinity));
}

export function spareMemoryBytes(): number {
  const { platform } = process;
  // macOS fills free pages with its file cache, so their number says little. Half of the RAM is assumed to be in use.
  const freeBytes = platform === 'darwin' ? Math.max(freemem(), totalmem() / 2 - process.memoryUsage.rss()) : freemem();
  return spareBytesOf({ platform, totalBytes: totalmem(), read: readIfThere }, freeBytes);
}

let firstLimits: MemoryLimits | undefined;

function machineLimits(): MemoryLimits {
  const limits = memoryLimitsOf({ platform: process.platform, totalBytes: totalmem(), read: readIfThere });
  // Keep the first reading: later the process may hold garbage from an earlier run, which is freed on demand.
  firstLimits ??= limits;
  return { resident: limits.resident, allocated: firstLimits.allocated };
}

/** @throws HelioError HELIO-2003 with the required and the available memory */
export function requireMemory(need: MemoryNeed, { resident, allocated }: MemoryLimits = machineLimits()): void {
  const refuse = (bytes: number, scope: string, { description }: MemoryLimit): never => {
    throw new HelioError(
      'HELIO-2003',
      `${need.task} needs at least ${sizeOf(bytes)} of memory${scope} for ${need.parameters.toLocaleString('en-US')} parameters, but ${description}.`,
      need.remedy ?? 'Use a machine with more memory, raise the limit, or choose a smaller model.',
    );
  };
  if (need.residentBytes > resident.bytes) refuse(need.residentBytes, '', resident);
  if (allocated !== undefined && need.allocatedBytes > allocated.bytes)
    refuse(need.allocatedBytes, ' in one process', allocated);
}

/** Explains an allocation failure despite {@link requireMemory}. */
export function explainAllocationFailure(error: unknown): HelioError | undefined {
  if (!(error instanceof Error) || foreignCode('v8', error.message) !== 'out-of-memory') return undefined;
  const { resident, allocated } = memoryLimitsOf({
    platform: process.platform,
    totalBytes: totalmem(),
    read: readIfThere,
  });
  return new HelioError(
    'HELIO-2003',
    `Out of memory: ${(allocated ?? resident).description}.`,
    'Use a machine with more memory, raise the limit, or choose a smaller model or batch.',
    { cause: error },
  );
}
