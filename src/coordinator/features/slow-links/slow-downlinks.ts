import { isAsynchronous } from '../../../exchange/outer/round-properties.ts';
import type { OuterSettings } from '../../../exchange/outer/settings.ts';
import type { Downlink, Event } from '../../core/events.ts';
import { islandOf } from '../../core/membership/roster.ts';
import {
  allowsLateAfterTimeout,
  allowsLateUpdates,
  lateOf,
  requestLateUpdates,
} from '../../core/merge/late-updates.ts';
import { has } from '../../core/persistent-map.ts';
import type { Delivery } from '../../core/schedule/download-time.ts';
import { trainingIslands } from '../../core/schedule/schedule.ts';
import type { Island, Roster } from '../../core/state.ts';
import type { Transition } from '../../core/transition.ts';
import { fallbackCodecs } from './adaptive-compression.ts';
import { handleDownloadFinished, holdIfBehind } from './backpressure.ts';

/**
 * Detects islands that download merges much more slowly than the others, so that merges do not wait for them. Any
 * message would queue behind their download, so they are pulled only after it, for a late update.
 */

/**
 * An island is slow if its download takes this multiple of the median, plus a fixed margin. The factor is large because
 * islands share a saturated host link unevenly, and an excluded island would need the whole model again over that link.
 */
const SLOW_FACTOR = 10;
const SLOW_FACTOR_WHEN_DUE = 3;
const MARGIN_MS = 10_000;
/** Hysteresis: an island counts as slow until its download time falls below this share of the threshold. */
const RECOVERY_SHARE = 0.5;

/** Off for asynchronous and sampled merges, which never wait for downloads, and secure sums, which need all islands. */
export const detectsSlowDownlinks = (outer: OuterSettings): boolean =>
  !isAsynchronous(outer) && outer.sampling === undefined && outer.secureAggregation === undefined;

/**
 * Classifies downlinks relative to the median, since a large model may take minutes for every island.
 *
 * @param areDue whether most islands have finished their round; by then, every normal download is complete
 */
export function classifyDownlinks(
  deliveries: readonly Delivery[],
  wasSlow: (island: string) => boolean = () => false,
  areDue = false,
): ReadonlyMap<string, Downlink> {
  const needMs = deliveries.map(({ receivingMs, mergeMs }) => Math.max(receivingMs, mergeMs)).sort((a, b) => a - b);
  const usualMs = needMs[Math.floor((needMs.length - 1) / 2)] ?? 0;
  const slowMs = MARGIN_MS + (areDue ? SLOW_FACTOR_WHEN_DUE : SLOW_FACTOR) * usualMs;
  return new Map(
    deliveries.map(({ island, receivingMs, mergeMs }) => {
      const isSlow = Math.max(receivingMs, mergeMs) > (wasSlow(island) ? RECOVERY_SHARE : 1) * slowMs;
      return [island, !isSlow ? 'usual' : receivingMs > 0 ? 'receiving' : 'slow'];
    }),
  );
}

export function downlinkEvents(islands: Roster, deliveries: readonly Delivery[]): readonly Event[] {
  const before = (island: string): Downlink => downlinkOf(islandOf(islands, island) ?? {});
  const areDue = islands.tallies.some(({ due }) => 2 * due.size > islands.training.size);
  return [...classifyDownlinks(deliveries, (island) => before(island) !== 'usual', areDue)].flatMap(([island, is]) =>
    has(islands.training, island) && before(island) !== is ? [{ kind: 'downlink', island, is }] : [],
  );
}

export const downlinkOf = ({ downlink }: Pick<Island, 'downlink'>): Downlink => downlink?.is ?? 'usual';

export function handleDownlink(tx: Transition, { island: name, is }: Event & { readonly kind: 'downlink' }): void {
  const island = tx.islandOf(name);
  const was = downlinkOf(island);
  if (is === was || island.status !== 'training') return;
  tx.island(name, {
    downlink: is === 'usual' ? undefined : { is, sinceMerges: tx.state.merges, sinceMs: tx.nowMs },
  });
  if (was === 'receiving') handleDownloadFinished(tx, island);
  const hasChanged = (was === 'usual' || is === 'usual') && tx.islandOf(name).status === 'training';
  if (hasChanged) tx.record({ kind: 'downlink', island: name, isSlow: is !== 'usual' });
}

/**
 * Requests late updates from the islands that were downloading during this pull, before the broadcast overwrites their
 * work. Stops the islands that are further behind.
 *
 * @param asked the islands that were pulled for this merge
 */
export function handleSlowDownlinks(tx: Transition, index: number, asked: ReadonlySet<string>): void {
  if (!detectsSlowDownlinks(tx.settings.outer)) return;
  const islands = trainingIslands(tx.state);
  for (const island of islands) holdIfBehind(tx, island);
  if (!allowsLateUpdates(tx.settings.outer)) return;
  const late = lateOf(tx.state.fragments[index]!);
  const [codec] = fallbackCodecs(tx.settings).thriftyCodecs ?? [];
  for (const { name, downlink, thin, upBitsPerS } of islands) {
    if (downlink?.is !== 'slow' || has(late, name) || asked.has(name)) continue;
    if (allowsLateAfterTimeout(tx.settings) || thin?.codec !== undefined) requestLateUpdates(tx, index, [name]);
    // Only a difference can be merged late, not full parameters. An island with a measured uplink supports such a
    // codec.
    else if (codec !== undefined && upBitsPerS !== undefined)
      requestLateUpdates(tx, index, [name], { codec, merges: 1, upBitsPerS });
  }
}
