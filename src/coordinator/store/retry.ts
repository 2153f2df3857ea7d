import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs, withJitter } from '../../util/backoff.ts';

/** Shows one sentence to the run's operator. */
export type Say = (sentence: string) => void;

/** How long to retry an unavailable service. The run continues meanwhile, but nothing uncommitted is broadcast. */
export interface RetryPolicy {
  /** The total time limit for retries. */
  readonly forMs: number;
  /** Called before each retry; false gives up. By default, retries continue. */
  readonly isWorthIt?: (waitedMs: number) => boolean;
  /** The outage duration after which `say` is called. */
  readonly sayAfterMs: number;
  /** The idle timeout of one request, after which it is retried on a new connection. */
  readonly answerMs: number;
  readonly say: Say;
}

export const DEFAULT_RETRY: RetryPolicy = { forMs: 60_000, sayAfterMs: 5_000, answerMs: 15_000, say: () => {} };

export interface Attempt {
  /** Time left for all retries. */
  readonly leftMs: number;
  /** Restarts the outage timer. Call it on any response, or before an operation that takes `busyMs`. */
  readonly heard: (busyMs?: number) => void;
}

/**
 * Retries with backoff until success, the time limit, or a permanent error.
 *
 * @param name the service, as the subject of a sentence: "The database postgres://…"
 * @param attempt must time out by itself after `answerMs` without a response
 * @param retryReason a short reason if the error is retryable, otherwise undefined
 */
export async function withRetries<T>(
  name: string,
  { forMs, sayAfterMs, say, isWorthIt = () => true }: RetryPolicy,
  attempt: (given: Attempt) => Promise<T>,
  retryReason: (error: unknown) => string | undefined,
): Promise<T> {
  const startMs = performance.now();
  const waitedMs = (): number => performance.now() - startMs;
  let why: string | undefined;
  let hasWarned = false;
  let timer: NodeJS.Timeout | undefined;
  const warn = (): void => {
    if (hasWarned) return;
    hasWarned = true;
    const because = why === undefined ? '' : ` (${why})`;
    const limit = forMs < HOUR_MS ? seconds(forMs) : `${Math.round(forMs / HOUR_MS)} h`;
    say(`${name} has not answered for ${seconds(sayAfterMs)}${because}; waiting up to ${limit}.`);
  };
  const heard = (busyMs = 0): void => {
    clearTimeout(timer);
    timer = setTimeout(warn, sayAfterMs + busyMs);
  };
  heard();
  try {
    for (let tried = 0; ; tried++) {
      try {
        const result = await attempt({ leftMs: Math.max(1_000, forMs - waitedMs()), heard });
        if (hasWarned) say(`${name} answers again, after ${seconds(waitedMs())}.`);
        return result;
      } catch (error) {
        why = retryReason(error);
        if (why === undefined || waitedMs() >= forMs || !isWorthIt(waitedMs())) throw error;
        // The attempt has failed, so any `busyMs` allowance no longer applies.
        if (waitedMs() >= sayAfterMs) warn();
        else if (!hasWarned) {
          clearTimeout(timer);
          timer = setTimeout(warn, sayAfterMs - waitedMs());
        }
      }
      const delayMs = withJitter(backoffMs(tried, 100, 5_000), Math.random());
      await sleep(Math.min(delayMs, Math.max(0, forMs - waitedMs())));
    }
  } finally {
    clearTimeout(timer);
  }
}

const HOUR_MS = 3_600_000;

export const seconds = (ms: number): string => `${Math.round(ms / 100) / 10} s`;

export class ResponseTimeoutError extends Error {
  readonly code = 'ETIMEDOUT';

  constructor(ms: number) {
    super(`no answer for ${seconds(ms)}`);
    this.name = 'SilenceError';
  }
}

/** Awaits a promise with a timeout; a later result is ignored. @throws ResponseTimeoutError */
export async function within<T>(promise: Promise<T>, ms: number): Promise<T> {
  const late = Promise.withResolvers<never>();
  const timer = setTimeout(() => late.reject(new ResponseTimeoutError(ms)), ms);
  promise.catch(() => {});
  try {
    return await Promise.race([promise, late.promise]);
  } finally {
    clearTimeout(timer);
  }
}
