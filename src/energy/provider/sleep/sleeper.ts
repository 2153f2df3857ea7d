/** Suspends a waiting machine. Time, commands and idle detection are arguments; `watch-sleep.ts` supplies the real ones. */
import type { PowerControl } from './power-control.ts';

export const TICK_MS = 5_000;
/** The machine must have been unused for this long. */
const IDLE_MS = 30 * 60_000;
/** After a wake-up, the network must return, and a market without a plan must have time to offer work. */
const MIN_AWAKE_MS = 2 * 60_000;
const MIN_SLEEP_MS = 5 * 60_000;
/** A longer gap between two ticks was spent asleep. */
const GAP_MS = 30_000;
/** Resuming loads the CPU, and resets the idle time on some systems. Around the timer's time, that is not use. */
const RESUME_MS = 45_000;
const SUSPEND_TIMEOUT_MS = 2 * 60_000;
const INHIBITED_RETRY_MS = 2 * 60_000;
const RETRY_MS = 15 * 60_000;

export interface Idleness {
  /** Unix ms of the last use; undefined if unknown. */
  idleSinceMs(): number | undefined;
  readonly problem: string | undefined;
}

export interface SleeperOptions {
  readonly control: PowerControl;
  readonly nowMs: () => number;
  readonly hasConsent: () => boolean;
  /** When the machine must be awake again; undefined if it has work, or may get some at any moment. */
  readonly wakeAtMs: (nowMs: number) => number | undefined;
  /** Whether a server has just said that it does not need the machine, which then need not wait for work. */
  readonly isDismissed?: (() => boolean) | undefined;
  readonly watchIdle: () => Idleness;
  /** Keeps the system from suspending by itself, which would set no wake timer. Returns a function to stop. */
  readonly keepAwake: () => () => void;
  readonly onSuspend: (wakeAtMs: number) => void;
  readonly onSlept: (startMs: number, endMs: number) => void;
  /** Why the machine cannot sleep, or undefined once it can. */
  readonly onProblem: (problem: string | undefined) => void;
}

export class Sleeper {
  readonly #options: SleeperOptions;
  #tickedMs: number;
  /** The last use that is known apart from `#idle`. Starting the program counts as one. */
  #usedMs: number;
  #idle: Idleness | undefined;
  /** The activity that `#idle` reports up to this time was caused by resuming. */
  #resumedMs = Number.NEGATIVE_INFINITY;
  #notBeforeMs = Number.NEGATIVE_INFINITY;
  #awaitsWorkUntilMs = Number.NEGATIVE_INFINITY;
  #isChecked = false;
  #problem: string | undefined;
  #release: (() => void) | undefined;
  /** The wake timer. It stays set after an early wake-up, since the system may suspend again by itself. */
  #timerMs: number | undefined;
  /** When the system was told to suspend, until it has slept. */
  #suspendedMs: number | undefined;
  #step: Promise<void> | undefined;
  #isClosed = false;

  constructor(options: SleeperOptions) {
    this.#options = options;
    this.#tickedMs = this.#usedMs = options.nowMs();
  }

  /** Called every {@link TICK_MS}. Never rejects. */
  tick(): Promise<void> {
    const nowMs = this.#options.nowMs();
    if (Math.abs(nowMs - this.#tickedMs) > GAP_MS) this.#woke(this.#tickedMs, nowMs);
    this.#tickedMs = nowMs;
    this.#step ??= this.#advance(nowMs)
      .catch((error: unknown) => this.#fail(String(error)))
      .finally(() => {
        this.#step = undefined;
      });
    return this.#step;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#step;
    await this.#stop();
  }

  get #hasConsent(): boolean {
    return !this.#isClosed && this.#options.hasConsent();
  }

  #woke(fromMs: number, nowMs: number): void {
    const timerMs = this.#timerMs;
    // Anything but the timer may have been a person.
    if (timerMs !== undefined && Math.abs(nowMs - timerMs) <= RESUME_MS) this.#resumedMs = nowMs + RESUME_MS;
    else this.#usedMs = nowMs;
    this.#suspendedMs = undefined;
    this.#notBeforeMs = nowMs;
    this.#awaitsWorkUntilMs = nowMs + MIN_AWAKE_MS;
    if (timerMs === undefined || fromMs >= timerMs || nowMs < fromMs) return;
    try {
      this.#options.onSlept(fromMs, nowMs);
    } catch (error) {
      this.#report(`The time asleep could not be logged: ${String(error)}`);
    }
  }

  async #advance(nowMs: number): Promise<void> {
    const { control, wakeAtMs, keepAwake } = this.#options;
    if (!this.#hasConsent) return this.#stop();
    if (this.#suspendedMs !== undefined) {
      if (nowMs - this.#suspendedMs > SUSPEND_TIMEOUT_MS)
        this.#fail('The machine did not suspend, or a device woke it at once. See the system log.');
      return;
    }
    if (!this.#isChecked) {
      if (this.#problem !== undefined && nowMs < this.#notBeforeMs) return;
      const problem = await control.check();
      if (problem !== undefined) return this.#fail(problem);
      this.#isChecked = true;
      this.#report(undefined);
    }
    const atMs = wakeAtMs(nowMs);
    // Idle detection starts programs, so it runs only while the machine waits.
    // A machine that has just woken may be needed for a moment only, and a new watch would need time to see any use.
    if (atMs === undefined && nowMs >= this.#awaitsWorkUntilMs) this.#idle = undefined;
    else if (atMs !== undefined && this.#idle === undefined) {
      this.#idle = this.#options.watchIdle();
      this.#notBeforeMs = Math.max(this.#notBeforeMs, nowMs + MIN_AWAKE_MS);
    }
    const isUnused = atMs !== undefined && this.#isUnused(nowMs);
    const awaitsWork = nowMs < this.#awaitsWorkUntilMs && this.#options.isDismissed?.() !== true;
    if (!isUnused || awaitsWork || nowMs < this.#notBeforeMs || atMs - nowMs < MIN_SLEEP_MS)
      this.#release ??= keepAwake();
    // The next tick continues, when the system no longer sees this program's own lock.
    else if (this.#release !== undefined) this.#allowSleep();
    else await this.#suspend(atMs);
  }

  #isUnused(nowMs: number): boolean {
    const sinceMs = this.#idle!.idleSinceMs();
    const { problem } = this.#idle!;
    this.#report(problem && `Idle detection does not work, so the machine counts as in use: ${problem}.`);
    if (sinceMs === undefined || problem !== undefined) return false;
    if (sinceMs > this.#resumedMs || sinceMs < this.#resumedMs - 2 * RESUME_MS)
      this.#usedMs = Math.max(this.#usedMs, sinceMs);
    return nowMs - this.#usedMs >= IDLE_MS;
  }

  async #suspend(atMs: number): Promise<void> {
    const { control, nowMs, wakeAtMs, onSuspend } = this.#options;
    // Settings and the power source may have changed since the first check.
    const obstacle = await control.check();
    if (obstacle !== undefined) return this.#fail(obstacle);
    if (await control.isInhibited()) {
      this.#notBeforeMs = nowMs() + INHIBITED_RETRY_MS;
      return;
    }
    const problem = await control.setWakeTimer(atMs, nowMs());
    if (problem !== undefined) return this.#fail(problem);
    this.#timerMs = atMs;
    // The commands took time, in which the owner may have returned or work may have arrived.
    const isDue = atMs - nowMs() >= MIN_SLEEP_MS / 2 && (wakeAtMs(nowMs()) ?? 0) >= atMs;
    if (!this.#hasConsent || !isDue || !this.#isUnused(nowMs())) return this.#cancelTimer();
    onSuspend(atMs);
    this.#suspendedMs = nowMs();
    void control.suspend().then(
      (failure) => failure === undefined || this.#fail(failure),
      (error: unknown) => this.#fail(String(error)),
    );
  }

  /** While this program cannot suspend the machine, the system's own settings apply. */
  #fail(problem: string): void {
    this.#allowSleep();
    this.#isChecked = false;
    this.#suspendedMs = undefined;
    this.#notBeforeMs = this.#options.nowMs() + RETRY_MS;
    this.#report(problem);
  }

  #report(problem: string | undefined): void {
    if (problem === this.#problem) return;
    this.#problem = problem;
    this.#options.onProblem(problem);
  }

  #allowSleep(): void {
    this.#release?.();
    this.#release = undefined;
  }

  async #cancelTimer(): Promise<void> {
    if (this.#timerMs !== undefined) await this.#options.control.cancelWakeTimer();
    this.#timerMs = undefined;
  }

  async #stop(): Promise<void> {
    this.#allowSleep();
    this.#isChecked = false;
    this.#idle = undefined;
    this.#usedMs = this.#options.nowMs();
    this.#report(undefined);
    // A suspension that is under way needs its timer.
    if (this.#suspendedMs === undefined) await this.#cancelTimer();
  }
}
