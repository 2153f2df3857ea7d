/**
 * Decides when an island's engine gives its device and memory back to the owner, and when it starts again.
 *
 * - `engine-holder.ts`: the other end, in the training thread
 * - `suspendable-engine.ts`: ends an engine, and restores its state in a new one
 * - `stored-engine.ts`, `suspendable-buffers.ts`: the state and the host buffers in between
 */

import { type ExplainedStatus, explainedStatus, type Reason } from '../../../exchange/protocol/status.ts';
import { StepInterrupted } from '../../../ml/training/step-interrupted.ts';
import { type ErrorCode, HelioError } from '../../../util/errors.ts';
import type { OwnerRules } from '../../core/platform.ts';
import type { YieldFlag } from './engine-holder.ts';

export interface SuspensionOptions {
  readonly rules: OwnerRules;
  readonly suspend: () => Promise<void>;
  /** Chooses the device again, and starts the engine on it. @throws StepInterrupted if the flag ends the start */
  readonly resume: () => Promise<void>;
  /** False while the island has no model to suspend. */
  readonly isPrepared: () => boolean;
  /** Whether a connected host has work for the island. */
  readonly hasWork: () => boolean;
  readonly nowMs: () => number;
  readonly say: (sentence: string) => void;
}

/** The engine rejected the model, lacks a device or memory, or crashed. */
export const ENGINE_ERRORS: readonly ErrorCode[] = ['HELIO-2001', 'HELIO-2003', 'HELIO-2005'];

/** Pauses for which the owner wants the machine. They interrupt a step or a start, and free the engine at once. */
const OWNER_REASONS: ReadonlySet<string> = new Set<Reason>([
  'paused-by-owner',
  'switched-off',
  'owner-active',
  'gpu-busy',
]);
/** Other pauses may be short, and a large model takes a minute to load. */
const LONG_PAUSE_MS = 120_000;
const LONG_WAIT_MS = 600_000;
const RETRY_MS = 60_000;
/** After this many failed starts, the next step reports the error. */
const MAX_STARTS = 10;

const FREED = "the engine's memory is free until training continues";
const LOADING = explainedStatus('away', 'engine-starts', 'The model is being loaded again.');

/** The owner's rules, with each pause extended until the engine runs again, so that no merge waits for its start. */
export class EngineSuspension implements OwnerRules {
  readonly flag: YieldFlag = new Int32Array(new SharedArrayBuffer(4));
  readonly #options: SuspensionOptions;
  readonly #watchers: (() => void)[] = [];
  /** Why the island cannot train although the rules allow it; null while the engine runs. */
  #held: ExplainedStatus | null = null;
  #isSuspended = false;
  #mustRestart = false;
  #task: Promise<void> | undefined;
  #allowedMs: number;
  #workedMs: number;
  #failures = 0;
  #retryMs = 0;

  constructor(options: SuspensionOptions) {
    this.#options = options;
    this.#allowedMs = this.#workedMs = options.nowMs();
    options.rules.watch(() => {
      void this.tick();
      this.#notify();
    });
    void this.tick();
  }

  get rest(): ExplainedStatus | null {
    return this.#options.rules.rest ?? this.#held;
  }
  get dutyShare(): number {
    return this.#options.rules.dutyShare;
  }
  get share(): OwnerRules['share'] {
    return this.#options.rules.share;
  }
  planned(plan: Parameters<NonNullable<OwnerRules['planned']>>[0]): void {
    this.#options.rules.planned?.(plan);
  }
  stepped(tokens: number, computeMs: number): void {
    this.#options.rules.stepped?.(tokens, computeMs);
  }
  watch(changed: () => void): void {
    this.#watchers.push(changed);
  }

  get isSuspended(): boolean {
    return this.#isSuspended;
  }

  /** The condition that the island waits for after the rules have allowed training; undefined if it does not wait. */
  get obstacle(): string | undefined {
    return this.#options.rules.rest === null ? this.#held?.next?.what : undefined;
  }

  /** Ends the engine and starts it again, because a better device has appeared. */
  restart(): void {
    this.#mustRestart = true;
    void this.tick();
  }

  /** Call every second. Resolves when the suspension or start that it began has ended. */
  async tick(): Promise<void> {
    const { rules, nowMs, isPrepared, hasWork } = this.#options;
    const { rest } = rules;
    const isOwners = rest !== null && OWNER_REASONS.has(rest.reason);
    Atomics.store(this.flag, 0, isOwners ? 1 : 0);
    if (rest === null) this.#allowedMs = nowMs();
    if (hasWork() || !isPrepared()) this.#workedMs = nowMs();
    if (this.#task !== undefined || !isPrepared()) return;
    const isPaused = isOwners || nowMs() - this.#allowedMs >= LONG_PAUSE_MS;
    const isUnused = nowMs() - this.#workedMs >= LONG_WAIT_MS;
    if (isPaused || this.#mustRestart) this.#held ??= LOADING;
    if (!this.#isSuspended && (isPaused || isUnused || this.#mustRestart)) this.#task = this.#suspend();
    // A paused island disconnects, so it learns only after its start whether the host has work.
    else if (this.#isSuspended && rest === null && (this.#held !== null || hasWork()) && nowMs() >= this.#retryMs)
      this.#task = this.#resume();
    await this.#task;
    this.#task = undefined;
  }

  async #suspend(): Promise<void> {
    const { suspend, say } = this.#options;
    [this.#isSuspended, this.#mustRestart] = [true, false];
    await suspend().then(
      () => say(FREED),
      (error: unknown) => say(`the engine's memory could not be freed: ${messageOf(error)}`),
    );
  }

  async #resume(): Promise<void> {
    const { resume, say, nowMs } = this.#options;
    this.#mustRestart = false;
    try {
      await resume();
    } catch (error) {
      if (error instanceof StepInterrupted) {
        this.#held = LOADING;
        say(FREED);
        return this.#notify();
      }
      if (error instanceof HelioError && ENGINE_ERRORS.includes(error.code) && ++this.#failures < MAX_STARTS) {
        const what = `${error.what.slice(0, 1_000)} The engine starts again in a minute.`;
        say(what);
        this.#retryMs = nowMs() + RETRY_MS;
        this.#held = explainedStatus('away', 'engine-starts', what);
        return this.#notify();
      }
    }
    [this.#isSuspended, this.#held, this.#failures, this.#workedMs] = [false, null, 0, nowMs()];
    this.#notify();
  }

  #notify(): void {
    for (const changed of this.#watchers) changed();
  }
}

const messageOf = (error: unknown): string => (error instanceof HelioError ? error.what : String(error));
