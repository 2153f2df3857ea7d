import { syncBuiltinESMExports } from 'node:module';
import timers from 'node:timers/promises';
import { onTestFinished, vi } from 'vitest';

/** Vitest's fake timers until the test ends, also for modules that import `setTimeout` from `node:timers/promises`. */
export function useVirtualTime(nowMs: number): void {
  const real = timers.setTimeout;
  vi.useFakeTimers({ now: nowMs });
  Object.assign(timers, { setTimeout });
  syncBuiltinESMExports();
  onTestFinished(() => {
    vi.clearAllTimers();
    vi.useRealTimers();
    Object.assign(timers, { setTimeout: real });
    syncBuiltinESMExports();
  });
}

/** `setTimeout` of `node:timers/promises` on the global timers, which Vitest can fake. */
function setTimeout<T>(ms: number, value?: T, { signal }: { signal?: AbortSignal } = {}): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal?.reason);
    if (signal?.aborted) return abort();
    signal?.addEventListener('abort', abort);
    globalThis.setTimeout(() => {
      signal?.removeEventListener('abort', abort);
      resolve(value);
    }, ms);
  });
}
