import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs } from '../../../util/backoff.ts';
import type { Entry } from './history.ts';

/** How a session of the run has ended. */
export type Outcome = 'finished' | 'interrupted' | 'failed';

/** A place that holds a copy of a run's history. */
export interface Tracker {
  /** For messages. It has no credentials. */
  readonly name: string;
  /** Writes what the tracker lacks. After a failure, the next call continues without duplicates. */
  sync(entries: readonly Entry[], outcome: Outcome | undefined, signal: AbortSignal): Promise<void>;
}

/** Entries are batched for this long. It is also the first delay after a failure. */
const INTERVAL_MS = 1_000;
const MAX_RETRY_MS = 60_000;

/** Keeps one tracker up to date in the background. Nothing is queued: a tracker that lags reads the history later. */
export class Follower {
  readonly #tracker: Tracker;
  readonly #entries: readonly Entry[];
  readonly #say: (sentence: string) => void;
  readonly #closing = new AbortController();
  readonly #abandoned = new AbortController();
  readonly #following: Promise<void>;
  #synced = 0;
  #hasWarned = false;

  /** @param entries a history that grows */
  constructor(tracker: Tracker, entries: readonly Entry[], say: (sentence: string) => void) {
    this.#tracker = tracker;
    this.#entries = entries;
    this.#say = say;
    this.#following = this.#follow();
  }

  /** Makes a last attempt, and gives up after `timeoutMs`. */
  async close(outcome: Outcome | undefined, timeoutMs: number): Promise<void> {
    this.#closing.abort();
    const { signal } = this.#abandoned;
    const problem = await Promise.race([
      this.#following.then(() => this.#sync(outcome)),
      sleep(timeoutMs, `no answer within ${timeoutMs / 1000} s`, { signal }),
    ]);
    this.#abandoned.abort();
    if (problem !== undefined && outcome !== undefined)
      this.#say(`warning: ${this.#tracker.name} lacks the end of the run's metrics: ${problem}.`);
  }

  async #follow(): Promise<void> {
    const { signal } = this.#closing;
    for (let failures = 0; !signal.aborted;) {
      const problem = this.#synced < this.#entries.length ? await this.#sync(undefined) : undefined;
      failures = problem === undefined ? 0 : failures + 1;
      if (problem !== undefined && !this.#hasWarned && !signal.aborted) {
        this.#hasWarned = true;
        this.#say(`warning: cannot log to ${this.#tracker.name}: ${problem}. The run continues, and retries.`);
      }
      const delayMs = backoffMs(Math.max(0, failures - 1), INTERVAL_MS, MAX_RETRY_MS);
      await sleep(delayMs, undefined, { signal, ref: false }).catch(() => {});
    }
  }

  /** @returns the reason of a failure */
  async #sync(outcome: Outcome | undefined): Promise<string | undefined> {
    const entries = this.#entries.slice();
    const { signal } = this.#abandoned;
    try {
      signal.throwIfAborted();
      await this.#tracker.sync(entries, outcome, signal);
      this.#synced = entries.length;
      return undefined;
    } catch (error) {
      // A connection that fails at each of a host's addresses has only a code.
      const { message, code } = error as NodeJS.ErrnoException;
      return (message || String(code)).replace(/\.$/, '');
    }
  }
}
