import { readdirSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { desktopIdleMs } from './desktop-idle.ts';

/**
 * When this machine was last used: the latest input at a terminal or on the desktop, or CPU load from another
 * program. While the desktop does not tell its idle time, the owner counts as present.
 */

export interface IdleSources {
  /** Folders of terminals: the time of last access of each is that of its last key. */
  readonly terminals: readonly string[];
  /** /proc, or a folder like it; undefined where there is none. */
  readonly proc: string | undefined;
  /** Milliseconds since the last input; Infinity without a desktop. Rejects, or gives undefined, when it cannot tell. */
  readonly desktopIdleMs: (() => Promise<number | undefined>) | undefined;
  readonly nowMs: () => number;
  readonly ownPid: number;
}

/** Another program that takes more than so many cores is somebody's work. */
const BUSY_CORES = 0.5;
const DESKTOP_EVERY_MS = 5_000;
const LOAD_EVERY_MS = 1_000;

export class IdleWatch {
  readonly #sources: IdleSources;
  #usedMs: number | undefined;
  readonly #say: (sentence: string) => void;
  #askedMs = Number.NEGATIVE_INFINITY;
  #pending: Promise<void> | undefined;
  #hasAnswered = false;
  #problem: string | undefined;
  #load: { readonly atMs: number; readonly others: number } | undefined;

  constructor(sources: IdleSources = systemSources(), say: (sentence: string) => void = () => {}) {
    this.#sources = sources;
    this.#say = say;
  }

  /** Why the desktop's idle time is unknown; undefined while it is known. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** Waits for the desktop's answer, so that the first decision need not assume that the owner is present. */
  async ready(): Promise<void> {
    this.idleSinceMs();
    await this.#pending;
  }

  /** Cheap: to be called each second. @returns Unix ms of the last use; undefined where nobody can tell */
  idleSinceMs(): number | undefined {
    const nowMs = this.#sources.nowMs();
    const terminal = lastAccessMs(this.#sources.terminals);
    if (terminal !== undefined) this.#used(Math.min(nowMs, terminal));
    this.#lookAtLoad(nowMs);
    this.#lookAtDesktop(nowMs);
    const isUnknown = this.#sources.desktopIdleMs !== undefined && (!this.#hasAnswered || this.#problem !== undefined);
    return isUnknown ? nowMs : this.#usedMs;
  }

  #used(ms: number): void {
    this.#usedMs = Math.max(this.#usedMs ?? 0, ms);
  }

  /** CPU time of everybody but this process and its children. */
  #lookAtLoad(nowMs: number): void {
    const { proc, ownPid } = this.#sources;
    if (proc === undefined || (this.#load !== undefined && nowMs - this.#load.atMs < LOAD_EVERY_MS)) return;
    const others = othersCpuS(proc, ownPid);
    if (others === undefined) return;
    const before = this.#load;
    this.#load = { atMs: nowMs, others };
    // That nobody is at work is known from the second look on.
    if (before === undefined) return;
    const cores = (others - before.others) / ((nowMs - before.atMs) / 1000);
    this.#used(cores > BUSY_CORES ? nowMs : 0);
  }

  #lookAtDesktop(nowMs: number): void {
    const { desktopIdleMs } = this.#sources;
    if (desktopIdleMs === undefined || this.#pending !== undefined) return;
    if (Math.abs(nowMs - this.#askedMs) < DESKTOP_EVERY_MS) return;
    this.#askedMs = nowMs;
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
        // A terminal that was closed meanwhile.
      }
    }
  }
  return last;
}

/** Clock ticks a second in /proc: USER_HZ, which is 100 on every Linux that there is. */
const TICKS_PER_S = 100;

/** CPU seconds of all processes, less this one and its finished children. Living children inherit its niceness. */
function othersCpuS(proc: string, ownPid: number): number | undefined {
  try {
    const [, user, , system] = /^cpu\s+(\d+)\s+(\d+)\s+(\d+)/.exec(readFileSync(path.join(proc, 'stat'), 'utf8')) ?? [];
    // Whoever is nice yields to the owner by itself, and is not counted.
    const all = (Number(user) + Number(system)) / TICKS_PER_S;
    const own = ownTicks(proc, ownPid) / TICKS_PER_S;
    return Number.isFinite(all) ? all - own : undefined;
  } catch {
    return undefined;
  }
}

function ownTicks(proc: string, pid: number): number {
  const fields = readFileSync(path.join(proc, String(pid), 'stat'), 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ');
  // proc(5): from the state on utime is the 12th, then stime, cutime, cstime; nice is the 17th. What a nice process computes is not in `user`.
  const own = Number(fields[16]) > 0 ? [12, 14] : [11, 12, 13, 14];
  return own.reduce((sum, i) => sum + Number(fields[i]), 0);
}

function systemSources(): IdleSources {
  const { platform } = process;
  return {
    terminals: platform === 'linux' ? ['/dev/pts', '/dev'] : [],
    proc: platform === 'linux' ? '/proc' : undefined,
    desktopIdleMs: () => desktopIdleMs(),
    nowMs: Date.now,
    ownPid: process.pid,
  };
}
