import { entryOf, type PersistentMap } from '../persistent-map.ts';

/** Cursor for the next free shard. All `of` shards have at least `fewest` islands; those before `from` have more. */
export interface NextShard {
  readonly of: number;
  readonly fewest: number;
  readonly from: number;
}

export const UNKNOWN_SHARD: NextShard = { of: 0, fewest: 0, from: 0 };

/**
 * The lowest unassigned shard or, with more islands than shards, the least used one. An island whose name ends in a
 * number gets that shard if it is free, so island-1 to island-4 get the same data in any join order.
 *
 * Shards are never released, so each search resumes from the cursor and takes amortized constant time.
 */
export function freeShard(
  { byShard, nextShard }: { readonly byShard: PersistentMap<number>; readonly nextShard: NextShard },
  shards: number,
  name: string,
): { readonly shard: number; readonly nextShard: NextShard } {
  const next = search(byShard, nextShard.of === shards ? nextShard : { ...UNKNOWN_SHARD, of: shards });
  const own = Number(/-([1-9]\d*)$/.exec(name)?.[1] ?? Number.NaN) - 1;
  const isFree = own < shards && holders(byShard, own) === 0;
  return { shard: isFree ? own : next.from, nextShard: next };
}

/** Above this many islands, a join does not scan for abandoned shards; one shard is then a small part of the data. */
export const MAX_SCANNED_ISLANDS = 1_000;

/** The lowest shard whose islands are all gone. A replacement takes it, or that part of the data would never be trained on. */
export function abandonedShard(
  islands: readonly { readonly shard: number; readonly status: string }[],
  shards: number,
): number | undefined {
  const covered = new Set(islands.filter(({ status }) => status !== 'gone').map(({ shard }) => shard));
  for (let shard = 0; shard < shards; shard++) if (!covered.has(shard)) return shard;
  return undefined;
}

function search(byShard: PersistentMap<number>, { of, fewest, from }: NextShard): NextShard {
  let next = { of, fewest, from };
  while (holders(byShard, next.from) > next.fewest) {
    const isLast = next.from + 1 === of;
    next = isLast ? { of, fewest: next.fewest + 1, from: 0 } : { ...next, from: next.from + 1 };
  }
  return next;
}

const holders = (byShard: PersistentMap<number>, shard: number): number => entryOf(byShard, String(shard)) ?? 0;

/** The part of the training data that an island may read. One that follows ranges reads from all of them. */
export const shardOf = (
  { shard, follows }: { readonly shard: number; readonly follows?: string },
  shards: number,
): { readonly index: number; readonly count: number } =>
  follows === undefined ? { index: shard % shards, count: shards } : { index: 0, count: 1 };
