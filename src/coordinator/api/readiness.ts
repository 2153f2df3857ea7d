import type { ServerOptions } from '../server/options.ts';

/** How long an answer is cached. */
const CACHE_MS = 1_000;

/** Creates the readiness check, which pings both stores. It returns the problem, without any address, or null. */
export function readiness({
  store,
  blobs,
  nowMs,
}: Pick<ServerOptions, 'store' | 'blobs' | 'nowMs'>): () => Promise<string | null> {
  let asked: { readonly atMs: number; readonly answer: Promise<string | null> } | undefined;
  const ask = async (): Promise<string | null> => {
    const [events, tensors] = await Promise.allSettled([store.ping(), blobs.ping()]);
    if (events.status === 'rejected') return 'the event store does not respond';
    return tensors.status === 'rejected' ? 'the blob store does not respond' : null;
  };
  return () => {
    if (asked === undefined || nowMs() - asked.atMs > CACHE_MS) asked = { atMs: nowMs(), answer: ask() };
    return asked.answer;
  };
}
