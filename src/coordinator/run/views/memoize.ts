import { within } from '../../store/retry.ts';

/** A cached result with an expiry. Many pages request the same data, and each request would query the store. */

interface CacheEntry {
  readonly untilMs: number;
  readonly value: Promise<unknown>;
}

const caches = new WeakMap<object, Map<string, CacheEntry>>();
const MAX_ENTRIES = 64;

/** Caches the result of `make` for `ttlMs`. @param owner the entries are garbage-collected with this object */
export function memoized<T>(owner: object, key: string, ttlMs: number, make: () => Promise<T>): Promise<T> {
  const entries = caches.get(owner) ?? new Map<string, CacheEntry>();
  caches.set(owner, entries);
  const before = entries.get(key);
  if (before !== undefined && before.untilMs > performance.now()) return before.value as Promise<T>;
  entries.delete(key);
  if (entries.size >= MAX_ENTRIES) entries.delete(entries.keys().next().value!);
  const value = make();
  entries.set(key, { untilMs: performance.now() + ttlMs, value });
  // Failures are not cached.
  value.catch(() => entries.delete(key));
  return value;
}

/** Timeout before falling back to the last known value, because a user is waiting. */
const TIMEOUT_MS = 1_000;
const last = new WeakMap<object, Map<string, unknown>>();

/** A cached read. If the store fails or is slow, returns the last known value, or `fallback` if there is none. */
export async function lastKnown<T>(
  owner: object,
  key: string,
  ttlMs: number,
  fallback: T,
  make: () => Promise<T>,
): Promise<T> {
  const entries = last.get(owner) ?? new Map<string, unknown>();
  last.set(owner, entries);
  const pending = memoized(owner, key, ttlMs, async () => {
    const answer = await make();
    entries.set(key, answer);
    return answer;
  });
  // The error is not logged here, because other code that uses the store reports its failures.
  return within(pending, TIMEOUT_MS).catch(() => (entries.has(key) ? (entries.get(key) as T) : fallback));
}
