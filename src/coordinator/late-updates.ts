import type { OuterSettings } from '../outer/settings.ts';
import { MOST_MERGES } from '../protocol/thin-link.ts';
import { emptyMap, entriesOf, type PersistentMap, withEntry } from './persistent-map.ts';
import type { Arrived, FragmentState, LateUpdate, RunSettings } from './state.ts';

/**
 * Updates that take longer than a merge waits. Islands with thin links (`thin-links.ts`) are asked for them as soon as they are due, which is before the others; what has
 * come counts for the next merge, as the difference to its own base. Until it has come the island is not asked again: more would only wait behind it.
 */

/**
 * Whether an update may come to a later merge than the one after it was asked for. Not where islands are merged one by one or keep a timetable of their own; nor where they keep what no
 * merge has of them, as it would be merged twice.
 */
export const mayBeLate = ({ pull, exactOverlap, oneStepDelay, carryOver }: OuterSettings): boolean =>
  pull === 'present' && !exactOverlap && !oneStepDelay && !carryOver;

/**
 * Whether whoever was waited for in vain may hand in for the next merge. Not where islands hand in the parameters themselves, which a merge later would take back what was merged since; nor
 * where all have to do the same (`outer/up-codecs.ts`).
 */
export const mayComeLate = ({ outer, upCodecs = [] }: Pick<RunSettings, 'outer' | 'upCodecs'>): boolean =>
  mayBeLate(outer) &&
  upCodecs.length > 0 &&
  !(outer.upCodec === 'f32' && outer.maxStaleness === 0 && outer.topology === 'star');

export const lateOf = ({ late }: Pick<FragmentState, 'late'>): PersistentMap<LateUpdate> => late ?? emptyMap;

export const hasArrivedLate = (fragment: FragmentState): boolean => withLate(fragment, emptyMap).size > 0;

/** Whether it is one that was asked for, to the base that the island had then. */
export const isLateAwaited = (
  { version, arrived }: LateUpdate,
  base: number,
  { maxStaleness }: { readonly maxStaleness: number },
): boolean => arrived === undefined && base <= version && version - base <= maxStaleness;

/** What is merged now: what came to be, and what has come since the last merge. */
export function withLate(fragment: FragmentState, arrived: PersistentMap<Arrived>): PersistentMap<Arrived> {
  return entriesOf(lateOf(fragment)).reduce((all, [island, late]) => {
    if (late.arrived === undefined || isTooOld(late, fragment)) return all;
    const { base, ...contribution } = late.arrived;
    return withEntry(all, island, { ...contribution, behind: fragment.version - base });
  }, arrived);
}

export const isTooOld = ({ version }: LateUpdate, fragment: Pick<FragmentState, 'version'>): boolean =>
  fragment.version - version >= MOST_MERGES;
