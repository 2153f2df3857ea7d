import { codecFor } from '../outer/codecs/index.ts';
import type { Fragment } from '../outer/fragments.ts';
import { mergedCodec, type OuterSettings } from '../outer/settings.ts';
import { thriftyCodecs } from './adaptive-compression.ts';
import { hasReceived, holdIfBehind } from './backpressure.ts';
import { training } from './due.ts';
import type { Downlink, Event } from './events.ts';
import { askLate } from './late-merges.ts';
import { lateOf, mayBeLate, mayComeLate } from './late-updates.ts';
import { has } from './persistent-map.ts';
import { islandOf } from './roster.ts';
import type { Island, Roster } from './state.ts';
import type { Step } from './step.ts';

/**
 * Islands that receive for much longer than the others what all are sent, as little comes over their links. Nobody waits for them. Whatever they are told waits behind what they still
 * receive: so they are asked for nothing until they have it, and then hand in what they have by the next merge.
 */

/**
 * An exchange takes so many times as long as with most others, and at least so much longer. Where the host's own link is the thin one, all share it, and never evenly: whoever had
 * a smaller share for a while is not slow, and left out he would need the whole model again, over that same link.
 */
const SLOWER = 10;
const SLOWER_THAN_A_ROUND = 3;
const LEAST_MS = 10_000;
/** One that was slow is so until it takes less than this share of that: its link carries more as soon as it is sent less. */
const STAYS = 0.5;

export interface Delivery {
  readonly island: string;
  /** For how long it has been receiving; 0 when it has all. */
  readonly receivingMs: number;
  /** How long a merge takes to it, by what its link has carried; 0 while that is not known. */
  readonly mergeMs: number;
}

/** A link on the way to an island, as its sender has measured it. */
export interface Hop {
  readonly receivingMs: number;
  /** Null while that is not known. */
  readonly outBitsPerS: number | null;
}

/** A relay hands on what it has whole: the times of its link and of the island's add up. */
export const deliveryOver = (island: string, hops: readonly Hop[], mergeBytes: number): Delivery => ({
  island,
  receivingMs: hops.reduce((sum, { receivingMs }) => sum + receivingMs, 0),
  mergeMs: hops.reduce(
    (sum, { outBitsPerS }) => sum + (outBitsPerS === null ? 0 : (8_000 * mergeBytes) / outBitsPerS),
    0,
  ),
});

/** Where islands are merged one by one, or some of them train a round, nobody waits for one that is slow; and masks need all who agreed on them. */
export const mayBeSlow = ({ pull, sampling, secureAggregation }: OuterSettings): boolean =>
  pull === 'present' && sampling === undefined && secureAggregation === undefined;

/** Of the largest fragment, as islands are sent it. */
export const mergeBytesOf = (outer: OuterSettings, fragments: readonly Fragment[]): number =>
  Math.max(...fragments.map((fragment) => codecFor(mergedCodec(outer), fragment).mostBytes));

/** How slow each is beside the others: of a large model all may need minutes. @param areDue whether most have trained their round: nobody who keeps up still receives then */
export function downlinksOf(
  deliveries: readonly Delivery[],
  wasSlow: (island: string) => boolean = () => false,
  areDue = false,
): ReadonlyMap<string, Downlink> {
  const needMs = deliveries.map(({ receivingMs, mergeMs }) => Math.max(receivingMs, mergeMs)).sort((a, b) => a - b);
  const usualMs = needMs[Math.floor((needMs.length - 1) / 2)] ?? 0;
  const slowMs = LEAST_MS + (areDue ? SLOWER_THAN_A_ROUND : SLOWER) * usualMs;
  return new Map(
    deliveries.map(({ island, receivingMs, mergeMs }) => {
      const isSlow = Math.max(receivingMs, mergeMs) > (wasSlow(island) ? STAYS : 1) * slowMs;
      return [island, !isSlow ? 'usual' : receivingMs > 0 ? 'receiving' : 'slow'];
    }),
  );
}

/** What the run does not know yet of islands that take part. */
export function downlinkNews(islands: Roster, deliveries: readonly Delivery[]): readonly Event[] {
  const before = (island: string): Downlink => downlinkOf(islandOf(islands, island) ?? {});
  const areDue = islands.tallies.some(({ due }) => 2 * due.size > islands.training.size);
  return [...downlinksOf(deliveries, (island) => before(island) !== 'usual', areDue)].flatMap(([island, is]) =>
    islandOf(islands, island)?.status === 'training' && before(island) !== is ? [{ kind: 'downlink', island, is }] : [],
  );
}

export const downlinkOf = ({ downlink }: Pick<Island, 'downlink'>): Downlink => downlink?.is ?? 'usual';

export function downlinkIs(step: Step, { island: name, is }: Event & { readonly kind: 'downlink' }): void {
  const island = step.islandOf(name);
  const was = downlinkOf(island);
  if (is === was || island.status !== 'training') return;
  step.island(name, {
    downlink: is === 'usual' ? undefined : { is, sinceMerges: step.state.merges, sinceMs: step.nowMs },
  });
  if (was === 'receiving') hasReceived(step, island);
  const isNews = (was === 'usual' || is === 'usual') && step.islandOf(name).status === 'training';
  if (isNews) step.record({ kind: 'downlink', island: name, isSlow: is !== 'usual' });
}

/**
 * Whoever received for so long that it was not asked for this merge hands in for the next, before it is sent the result: what it has trained would be lost. Whoever is further behind holds.
 *
 * @param asked for this merge
 */
export function askSlow(step: Step, index: number, asked: ReadonlySet<string>): void {
  if (!mayBeSlow(step.settings.outer)) return;
  const islands = training(step.state);
  for (const island of islands) holdIfBehind(step, island);
  if (!mayBeLate(step.settings.outer)) return;
  const late = lateOf(step.state.fragments[index]!);
  const [codec] = thriftyCodecs(step.settings).thriftyCodecs ?? [];
  for (const { name, downlink, thin, upBitsPerS } of islands) {
    if (downlink?.is !== 'slow' || has(late, name) || asked.has(name)) continue;
    if (mayComeLate(step.settings) || thin?.codec !== undefined) askLate(step, index, [name]);
    // Parameters cannot come late, and a difference can. Whose uplink was measured knows how to send one.
    else if (codec !== undefined && upBitsPerS !== undefined)
      askLate(step, index, [name], { codec, merges: 1, upBitsPerS });
  }
}
