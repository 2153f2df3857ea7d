import { MAX_PACKED_BYTES } from '../../exchange/protocol/delivery.ts';
import type { PieceStore } from '../data/data-port.ts';

/** Caches training data with the browser's Cache API. Deletes the caches of other runs to limit disk usage. */
export async function pagePieces(run: string, maxBytes: number): Promise<PieceStore> {
  const prefix = 'heliotrope-pieces-';
  const cache = await openCache(`${prefix}${run}`, prefix).catch(() => undefined);
  // Upper bound on the size of the pieces cached in earlier visits.
  let bytes = ((await cache?.keys().catch(() => [])) ?? []).length * MAX_PACKED_BYTES;
  const at = (hash: string): string => `/pieces/${hash}`;
  return {
    maxBytes: cache === undefined ? 0 : maxBytes,
    async get(hash) {
      const found = await cache?.match(at(hash)).catch(() => undefined);
      return found === undefined ? undefined : new Uint8Array(await found.arrayBuffer());
    },
    async put(hash, packed) {
      if (cache === undefined || bytes + packed.length > maxBytes) return;
      bytes += packed.length;
      // Ignore quota errors: the piece is downloaded again when needed.
      await cache.put(at(hash), new Response(packed as Uint8Array<ArrayBuffer>)).catch(() => {});
    },
  };
}

async function openCache(name: string, prefix: string): Promise<Cache> {
  for (const other of await caches.keys()) if (other.startsWith(prefix) && other !== name) await caches.delete(other);
  return caches.open(name);
}
