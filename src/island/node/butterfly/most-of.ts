import { restMs } from './patience.ts';

/**
 * Runs requests to peers that may be slow, dead or malicious. Once half have succeeded, the stragglers get a limited
 * time and are then aborted.
 * @param failed called with each error
 * @returns each request's result, or undefined if it failed
 */
export async function mostOf<T>(
  requests: readonly ((signal: AbortSignal) => Promise<T>)[],
  failed: (error: unknown) => void,
): Promise<readonly (T | undefined)[]> {
  const late = new AbortController();
  const sinceMs = performance.now();
  let done = 0;
  let timer: NodeJS.Timeout | undefined;
  const results = await Promise.all(
    requests.map(async (work) => {
      try {
        const result = await work(late.signal);
        done++;
        if (2 * done >= requests.length && timer === undefined) {
          const leftMs = restMs(performance.now() - sinceMs);
          timer = setTimeout(() => late.abort(new Error('timed out as a straggler')), leftMs);
        }
        return result;
      } catch (error) {
        failed(error);
        return undefined;
      }
    }),
  );
  clearTimeout(timer);
  return results;
}
