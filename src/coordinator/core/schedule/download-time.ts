import { codecFor } from '../../../exchange/outer/codecs/index.ts';
import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { mergedCodec, type OuterSettings } from '../../../exchange/outer/settings.ts';

export interface Delivery {
  readonly island: string;
  /** How long the island's current download has been running; 0 if the island has received everything. */
  readonly receivingMs: number;
  /** Estimated download time of one merge; 0 while the bandwidth is unknown. */
  readonly mergeMs: number;
}

/** One link on the path to an island, as measured by its sender. */
export interface Hop {
  readonly receivingMs: number;
  /** The measured bandwidth from the coordinator to the island; null while unknown. */
  readonly outBitsPerS: number | null;
}

/** Relays store and forward, so the times of the hops add up. */
export const deliveryOver = (island: string, hops: readonly Hop[], mergeBytes: number): Delivery => ({
  island,
  receivingMs: hops.reduce((sum, { receivingMs }) => sum + receivingMs, 0),
  mergeMs: hops.reduce(
    (sum, { outBitsPerS }) => sum + (outBitsPerS === null ? 0 : (8_000 * mergeBytes) / outBitsPerS),
    0,
  ),
});

export const mergeBytesOf = (outer: OuterSettings, fragments: readonly Fragment[]): number =>
  Math.max(...fragments.map((fragment) => codecFor(mergedCodec(outer), fragment).mostBytes));
