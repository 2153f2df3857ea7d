import { readdirSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import { childPids } from '../../../util/process-usage.ts';
import { desktopIdleMs, thisDesktop } from './desktop-idle.ts';
import { relayedIdleMs } from './idle-relay.ts';
import { busiestOtherCpuS, type ProcessTimes, processTimes } from './process-load.ts';

/**
 * Detects when the machine was last used: terminal input, desktop input or CPU load from another program. While the
 * desktop's idle time is unknown, the machine counts as in use.
 */

export interface IdleSources {
  /** Folders of terminal devices. A terminal's access time is the time of its last keystroke. */
  readonly terminals: readonly string[];
  /** Path of /proc; undefined on systems without it. */
  readonly proc: string | undefined;
  /** Lists the processes on systems without /proc. Resolves to undefined if that fails. */
  readonly processTimes?: (() => Promise<ProcessTimes | undefined>) | undefined;
  /** Milliseconds since the last input; Infinity without a desktop. Rejects or resolves to undefined if unknown. */
  readonly desktopIdleMs: (() => Promise<number | undefined>) | undefined;
  readonly nowMs: () => number;
  readonly ownPid: number;
  /** The processes that train for this one. Their load is not the owner's. */
  readonly childPids?: () => readonly number[];
  /** When the machine last woke from a sleep that this program had caused. */
  readonly wokeAtMs?: () => number | undefined;
}

/** CPU load from other programs, in cores, above which the machine counts as in use. */
const BUSY_CORES = 0.5;
/** Systems run their overdue updates, indexing and backups after waking. Only load that outlasts this is the owner's. */
const MAINTENANCE_MS = 15 * 60_000;
const DESKTOP_EVERY_MS = 5_000;
const LOAD_EVERY_MS = 1_000;
/** Each list starts a program. */
const PROCESSES_EVERY_MS = 15_000;

export class IdleWatch {
  readonly #sources: IdleSources;
  #usedMs: number | undefined;
  readonly #say: (sentence: string) => void;
  #polledMs = Number.NEGATIVE_INFINITY;
  #pending: Promise<void> | undefined;
  #hasAnswered = false;
  #problem: string | undefined;
  #load: { readonly atMs: number; readonly others: number; readonly children: ReadonlyMap<number, number> } | undefined;
  #processes: { readonly atMs: number; readonly times: ProcessTimes | undefined } | undefined;
  #isListing = false;

  constructor(sources: IdleSources = systemSources(), say: (sentence: string) => void = () => {}) {
    this.#sources = sources;
    this.#say = say;
  }

  /** Why the desktop's idle time is unknown; undefined while it is known. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** Waits for the first desktop query, so that the first decision need not assume that the machine is in use. */
  async ready(): Promise<void> {
    this.idleSinceMs();
    await this.#pending;
  }

  /** Cheap enough to call every second. @returns Unix ms of the last use; undefined if unknown */
  idleSinceMs(): number | undefined {
    const nowMs = this.#sources.nowMs();
    const terminal = lastAccessMs(this.#sources.terminals);
    if (terminal !== undefined) this.#used(Math.min(nowMs, terminal));
    this.#pollLoad(nowMs);
    void this.#pollProcesses(nowMs);
    this.#pollDesktop(nowMs);
    const isUnknown = this.#sources.desktopIdleMs !== undefined && (!this.#hasAnswered || this.#problem !== undefined);
    return isUnknown ? nowMs : this.#usedMs;
  }

  #used(ms: number): void {
    this.#usedMs = Math.max(this.#usedMs ?? 0, ms);
  }

  #isOwnersLoad(cores: number, nowMs: number): boolean {
    if (!(cores > BUSY_CORES)) return false;
    const awakeMs = nowMs - (this.#sources.wokeAtMs?.() ?? Number.NEGATIVE_INFINITY);
    return awakeMs < 0 || awakeMs >= MAINTENANCE_MS;
  }

  /** Samples the CPU time of all processes except this one and its children. */
  #pollLoad(nowMs: number): void {
    const { proc, ownPid } = this.#sources;
    if (proc === undefined || (this.#load !== undefined && nowMs - this.#load.atMs < LOAD_EVERY_MS)) return;
    const others = othersCpuS(proc, ownPid);
    if (others === undefined) return;
    const before = this.#load;
    const children = childrenCpuS(proc, this.#sources.childPids?.() ?? []);
    this.#load = { atMs: nowMs, others, children };
    // Load can be computed only from the second sample on.
    if (before === undefined) return;
    // If a training process has just ended, its last CPU time would count as the owner's, so skip this sample.
    if ([...before.children.keys()].some((pid) => !children.has(pid))) return;
    const childrenS = [...children].reduce((sum, [pid, cpuS]) => sum + cpuS - (before.children.get(pid) ?? 0), 0);
    const cores = (others - before.others - childrenS) / ((nowMs - before.atMs) / 1000);
    this.#used(this.#isOwnersLoad(cores, nowMs) ? nowMs : 0);
  }

  async #pollProcesses(nowMs: number): Promise<void> {
    const [sources, before] = [this.#sources, this.#processes];
    if (sources.processTimes === undefined || this.#isListing) return;
    if (before !== undefined && Math.abs(nowMs - before.atMs) < PROCESSES_EVERY_MS) return;
    this.#isListing = true;
    const times = await sources.processTimes().catch(() => undefined);
    const atMs = sources.nowMs();
    [this.#isListing, this.#processes] = [false, { atMs, times }];
    if (times === undefined || before?.times === undefined) return;
    const cores = busiestOtherCpuS(before.times, times, sources.ownPid) / ((atMs - before.atMs) / 1000);
    if (this.#isOwnersLoad(cores, atMs)) this.#used(atMs);
  }

  #pollDesktop(nowMs: number): void {
    const { desktopIdleMs } = this.#sources;
    if (desktopIdleMs === undefined || this.#pending !== undefined) return;
    if (Math.abs(nowMs - this.#polledMs) < DESKTOP_EVERY_MS) return;
    this.#polledMs = nowMs;
    this.#pending = desktopIdleMs()
      .then(
        (idleMs) => {
          if (idleMs === undefined) return this.#setProblem('the desktop reports no idle time');
          this.#used(this.#sources.nowMs() - idleMs);
          return this.#setProblem(undefined);
        },
        (error: unknown) => this.#setProblem(error instanceof Error ? error.message : String(error)),
      )
      .finally(() => {
        this.#pending = undefined;
      });
  }

  #setProblem(problem: string | undefined): void {
    this.#hasAnswered = true;
    if (problem === this.#problem) return;
    this.#problem = problem;
    this.#say(
      problem === undefined
        ? 'idle detection works again'
        : `idle detection does not work, so the machine counts as in use: ${problem}. To train anyway, set policy.idleOnly to false`,
    );
  }
}

function lastAccessMs(folders: readonly string[]): number | undefined {
  let last: number | undefined;
  for (const folder of folders) {
    let names: readonly string[];
    try {
      names = readdirSync(folder);
    } catch {
      continue;
    }
    for (const name of names) {
      if (!/^(tty)?\d+$/.test(name)) continue;
      try {
        last = Math.max(last ?? 0, statSync(path.join(folder, name)).atimeMs);
      } catch {
        // The terminal was closed meanwhile.
      }
    }
  }
  return last;
}

/** Clock ticks per second in /proc (USER_HZ), which is 100 on Linux. */
const TICKS_PER_S = 100;

/** CPU seconds used by other programs. They include this process's running children. */
function othersCpuS(proc: string, ownPid: number): number | undefined {
  try {
    const [, user, , system] = /^cpu\s+(\d+)\s+(\d+)\s+(\d+)/.exec(readFileSync(path.join(proc, 'stat'), 'utf8')) ?? [];
    // Niced processes already yield to the owner, so they are not counted.
    const all = (Number(user) + Number(system)) / TICKS_PER_S;
    const own = ownTicks(proc, ownPid) / TICKS_PER_S;
    return Number.isFinite(all) ? all - own : undefined;
  } catch {
    return undefined;
  }
}

function childrenCpuS(proc: string, pids: readonly number[]): ReadonlyMap<number, number> {
  const found = new Map<number, number>();
  for (const pid of pids)
    try {
      found.set(pid, ownTicks(proc, pid) / TICKS_PER_S);
    } catch {
      // The child has just ended.
    }
  return found;
}

function ownTicks(proc: string, pid: number): number {
  const fields = readFileSync(path.join(proc, String(pid), 'stat'), 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ');
  // proc(5), counting from the state field: utime is 12th, then stime, cutime, cstime; nice is 17th. A niced process's
  // user time is not part of `user`.
  const own = Number(fields[16]) > 0 ? [12, 14] : [11, 12, 13, 14];
  return own.reduce((sum, i) => sum + Number(fields[i]), 0);
}

const wakeUpFile = (siteFolder: string): string => path.join(siteFolder, 'woke.json');

/** Through a file, because a leased island is another process, and starts after the wake-up. */
export const noteWakeUp = (siteFolder: string, atMs: number): void =>
  writeFileAtomic(wakeUpFile(siteFolder), JSON.stringify(atMs));

/** @param siteFolder where the idle time is relayed to a service that cannot see the desktop */
export function systemSources(siteFolder?: string): IdleSources {
  const { platform } = process;
  const relayed = (): number | undefined =>
    siteFolder === undefined ? undefined : relayedIdleMs(siteFolder, Date.now());
  return {
    terminals: platform === 'linux' ? ['/dev/pts', '/dev'] : [],
    proc: platform === 'linux' ? '/proc' : undefined,
    processTimes: platform === 'linux' ? undefined : () => processTimes(thisDesktop),
    desktopIdleMs: () => desktopIdleMs({ ...thisDesktop, relayedIdleMs: relayed }),
    nowMs: Date.now,
    ownPid: process.pid,
    childPids,
    wokeAtMs() {
      return siteFolder === undefined ? undefined : readRebuildable(wakeUpFile(siteFolder), z.number());
    },
  };
}
