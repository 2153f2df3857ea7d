import type { Say } from '../../../../util/notices.ts';
import type { Verdict } from './check-answer.ts';

export interface QueuedCheck {
  readonly key: string;
  readonly id: string;
}

export interface CheckQueueOptions {
  /** Resolves to undefined if the check is obsolete. Rejects if the host cannot run it. */
  readonly check: (queued: QueuedCheck) => Promise<Verdict | undefined>;
  readonly onVerdict: (queued: QueuedCheck, verdict: Verdict | 'skipped') => Promise<void>;
  /** Frees the engine, after an error or when the queue has been empty for a while. */
  readonly rest: () => Promise<void>;
  readonly say: Say;
  /** Called when the host has failed to run several checks in a row. */
  readonly onUnable?: ((why: string) => void) | undefined;
}

const MAX_ATTEMPTS = 2;
/** Skipping fewer only lowers the share of the work that is sampled. */
const MAX_SKIPPED_IN_A_ROW = 3;
/** Checks of one island that may overtake those of others. */
const MAX_IN_A_ROW = 16;
/** Starting an engine can take longer than a check. */
const REST_AFTER_MS = 60_000;

/** Runs answered checks one at a time, apart from the merges. */
export class CheckQueue {
  readonly #options: CheckQueueOptions;
  readonly #waiting: QueuedCheck[] = [];
  #working: Promise<void> | undefined;
  #restTimer: NodeJS.Timeout | undefined;
  #lastError = '';
  #skippedInARow = 0;
  #isClosed = false;

  constructor(options: CheckQueueOptions) {
    this.#options = options;
  }

  get length(): number {
    return this.#waiting.length;
  }

  add(queued: QueuedCheck): void {
    if (this.#isClosed) return;
    this.#waiting.push(queued);
    clearTimeout(this.#restTimer);
    this.#working ??= this.#work();
  }

  /** Removes a waiting check of the key that has the most. @param random uniform in [0, 1) */
  dropOne(random: number): QueuedCheck | undefined {
    // The first check is running.
    const byKey = [...Map.groupBy(this.#waiting.slice(1), ({ key }) => key).values()];
    const [most] = byKey.sort((a, b) => b.length - a.length);
    return most && this.#waiting.splice(this.#waiting.indexOf(most[Math.floor(random * most.length)]!), 1)[0];
  }

  /** Abandons the check in progress. Its files stay for the next session. */
  async close(): Promise<void> {
    this.#isClosed = true;
    clearTimeout(this.#restTimer);
    await this.#options.rest();
  }

  async #work(): Promise<void> {
    const { onVerdict, rest, say } = this.#options;
    for (let inARow = 0; this.#waiting.length > 0;) {
      const next = this.#waiting[0]!;
      const verdict = await this.#attempt(next);
      if (this.#isClosed) return void rest();
      if (verdict !== undefined)
        await onVerdict(next, verdict).catch((error: unknown) =>
          say(`could not record a verification result: ${error}`, 'operator-only'),
        );
      this.#waiting.shift();
      // Islands may have different bases, and the engine holds one at a time.
      const same = ++inARow < MAX_IN_A_ROW ? this.#waiting.findIndex(({ key }) => key === next.key) : -1;
      if (same < 0) inARow = 0;
      else this.#waiting.unshift(...this.#waiting.splice(same, 1));
    }
    this.#working = undefined;
    this.#restTimer = setTimeout(() => void rest(), REST_AFTER_MS).unref();
  }

  async #attempt(queued: QueuedCheck): Promise<Verdict | 'skipped' | undefined> {
    const { check, rest, say, onUnable } = this.#options;
    for (let attempt = 1; !this.#isClosed; attempt++) {
      try {
        const verdict = await check(queued);
        if (verdict !== undefined) this.#skippedInARow = 0;
        return verdict;
      } catch (error) {
        await rest();
        if (attempt < MAX_ATTEMPTS || this.#isClosed) continue;
        const message = error instanceof Error ? error.message : String(error);
        if (message !== this.#lastError)
          say(`the host skips a check that it cannot run: ${message}`, 'verification-failed');
        this.#lastError = message;
        if (++this.#skippedInARow >= MAX_SKIPPED_IN_A_ROW) onUnable?.(message);
        return 'skipped';
      }
    }
    return undefined;
  }
}
