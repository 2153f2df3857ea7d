import type { OuterSettings } from '../outer/settings.ts';
import { MOST_MERGES } from '../protocol/thin-link.ts';
import { emptyMap, entriesOf, type PersistentMap, withEntry } from './persistent-map.ts';
import type { Arrived, FragmentState, LateUpdate, RunSettings } from './state.ts';

/**
 * Late updates: uploads that take longer than a merge waits. A late update enters the next merge as a difference to its
 * own base version. The island is not asked again until it has arrived, since further uploads would only queue behind
 * it.
 */

/**
 * Whether the run's settings permit late updates. They do not with asynchronous merges or a fixed schedule, nor when
 * islands carry unmerged work over, which would merge it twice.
 */
export const mayBeLate = ({ pull, exactOverlap, oneStepDelay, carryOver }: OuterSettings): boolean =>
  pull === 'present' && !exactOverlap && !oneStepDelay && !carryOver;

/**
 * Whether any island that times out may deliver for the next merge. Not if updates are full parameters, which would
 * undo later merges, or if all islands must use one codec (`outer/up-codecs.ts`).
 */
export const mayComeLate = ({ outer, upCodecs = [] }: Pick<RunSettings, 'outer' | 'upCodecs'>): boolean =>
  mayBeLate(outer) &&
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
export function withLate(fragment: FragmentState, arrived: PersistentMap<Arrived>): PersistentMap<Arrived> {
  return entriesOf(lateOf(fragment)).reduce((all, [island, late]) => {
    if (late.arrived === undefined || isTooOld(late, fragment)) return all;
    const { base, ...contribution } = late.arrived;
    return withEntry(all, island, { ...contribution, behind: fragment.version - base });
  }, arrived);
}

export const isTooOld = ({ version }: LateUpdate, fragment: Pick<FragmentState, 'version'>): boolean =>
  fragment.version - version >= MOST_MERGES;
