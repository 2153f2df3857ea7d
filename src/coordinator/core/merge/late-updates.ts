import { isAsynchronous, keepsUnmergedProgress } from '../../../exchange/outer/round-properties.ts';
import type { OuterSettings } from '../../../exchange/outer/settings.ts';
import { MAX_UPLOAD_MERGES, type SlowLinkSettings } from '../../../exchange/protocol/slow-link.ts';
import type { Event } from '../events.ts';
import {
  emptyMap,
  entriesOf,
  entryOf,
  mapFrom,
  type PersistentMap,
  withEntry,
  withoutEntry,
} from '../persistent-map.ts';
import type { ArrivedUpdate, FragmentState, LateUpdate, RunSettings } from '../state.ts';
import type { Transition } from '../transition.ts';
import { pullFor } from './pull.ts';

/**
 * Late updates: uploads that take longer than a merge waits. A late update enters the next merge as a difference to its
 * own base version. The island is not asked again until it has arrived, since further uploads would only queue behind
 * it.
 */

/**
 * Whether the run's settings permit late updates. They do not with asynchronous merges or a fixed schedule, nor when
 * islands carry unmerged work over, which would merge it twice.
 */
export const allowsLateUpdates = (outer: OuterSettings): boolean =>
  !isAsynchronous(outer) && !keepsUnmergedProgress(outer);

/**
 * Whether any island that times out may deliver for the next merge. Not if updates are full parameters, which would
 * undo later merges, or if all islands must use one codec (`outer/up-codecs.ts`).
 */
export const allowsLateAfterTimeout = ({ outer, upCodecs = [] }: Pick<RunSettings, 'outer' | 'upCodecs'>): boolean =>
  allowsLateUpdates(outer) &&
  upCodecs.length > 0 &&
  !(outer.upCodec === 'f32' && outer.maxStaleness === 0 && outer.topology === 'star');

export const lateOf = ({ late }: Pick<FragmentState, 'late'>): PersistentMap<LateUpdate> => late ?? emptyMap;

export const hasArrivedLate = (fragment: FragmentState): boolean => withLate(fragment, emptyMap).size > 0;

/** Whether this late update is still pending, and its base version is recent enough. */
export const isLateAwaited = (
  { version, arrived }: LateUpdate,
  base: number,
  { maxStaleness }: { readonly maxStaleness: number },
): boolean => arrived === undefined && base <= version && version - base <= maxStaleness;

/** The inputs of a merge: the updates that arrived in time, plus the late ones that arrived since the last merge. */
export function withLate(fragment: FragmentState, arrived: PersistentMap<ArrivedUpdate>): PersistentMap<ArrivedUpdate> {
  return entriesOf(lateOf(fragment)).reduce((all, [island, late]) => {
    if (late.arrived === undefined || isTooOld(late, fragment)) return all;
    const { base, ...contribution } = late.arrived;
    return withEntry(all, island, { ...contribution, behind: fragment.version - base });
  }, arrived);
}

export const isTooOld = ({ version }: LateUpdate, fragment: Pick<FragmentState, 'version'>): boolean =>
  fragment.version - version >= MAX_UPLOAD_MERGES;

/** Requests updates that the current merge will not wait for. @param thin overrides the upload plan for this request */
export function requestLateUpdates(
  tx: Transition,
  index: number,
  names: readonly string[],
  thin?: SlowLinkSettings,
): void {
  const fragment = tx.state.fragments[index]!;
  const asked = { sinceMs: tx.nowMs, version: fragment.version };
  tx.fragment(index, { late: names.reduce((late, name) => withEntry(late, name, asked), lateOf(fragment)) });
  for (const name of names) {
    const island = tx.islandOf(name);
    tx.island(name, { expected: island.expected.with(index, false), due: island.due.with(index, null) });
    tx.send(name, pullFor(tx.state.fragments[index]!, index, { ...island, thin: thin ?? island.thin })!);
  }
}

export function receiveLateUpdate(
  tx: Transition,
  { island, fragment: index, version }: Event & { readonly kind: 'contributed' },
  arrived: ArrivedUpdate,
): void {
  const late = lateOf(tx.state.fragments[index]!);
  const asked = entryOf(late, island)!;
  const entry = { ...asked, arrived: { ...arrived, base: version } };
  tx.fragment(index, {
    late: asked.isWhole === true ? withoutEntry(late, island) : withEntry(late, island, entry),
  });
}

/** After a merge, drops the late updates that it included and those that are too stale. */
export function settleLate(tx: Transition, index: number, merged: ReadonlySet<string>): void {
  const fragment = tx.state.fragments[index]!;
  const isOver = (name: string, one: LateUpdate): boolean =>
    merged.has(name) || (one.arrived !== undefined && isTooOld(one, fragment));
  const before = entriesOf(lateOf(fragment));
  if (before.length > 0) tx.fragment(index, { late: mapFrom(before.filter(([name, one]) => !isOver(name, one))) });
}

/** Drops failed late updates and marks their islands as ready to upload (due), which an island reports only once. */
export function reopenLate(tx: Transition, index: number, names: readonly string[]): void {
  for (const name of names) {
    const late = lateOf(tx.state.fragments[index]!);
    if (entryOf(late, name) === undefined) continue;
    tx.fragment(index, { late: withoutEntry(late, name) });
    tx.island(name, { due: tx.islandOf(name).due.with(index, tx.nowMs) });
  }
}

/** Drops a disconnected island's late updates, in flight or at its relay: a missing part would fail the relay's sum. */
export function forgetLate(tx: Transition, name: string): void {
  for (const [index, fragment] of tx.state.fragments.entries()) {
    const entry = entryOf(lateOf(fragment), name);
    if (entry !== undefined && (entry.arrived === undefined || entry.arrived.relay !== undefined))
      tx.fragment(index, { late: withoutEntry(lateOf(fragment), name) });
  }
}
