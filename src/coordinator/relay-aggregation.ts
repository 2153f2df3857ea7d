import { followRelays } from './adaptive-compression.ts';
import type { Event, Region } from './events.ts';
import { reopenLate } from './late-merges.ts';
import { entriesOf, entryOf, mapFrom, type PersistentMap, withoutEntry } from './persistent-map.ts';
import { canHandIn } from './roster.ts';
import type { Arrived, FragmentState, Merged } from './state.ts';
import type { Step } from './step.ts';

/**
 * Merge decisions for islands behind relays (`protocol/relay.ts`), which hold their islands' updates. The coordinator
 * selects and weights the updates as usual. Each relay then returns one average, which enters the merge with their
 * total weight.
 */

type Pulling = FragmentState['stage'] & { readonly kind: 'pulling' };

/** The name under which a relay's sum enters a merge. Island names cannot contain a colon. */
export const regionName = (relay: string): string => `relay:${relay}`;

/** Requests the relays' sums. @returns whether any relay holds updates of this merge */
export function askForSums(
  step: Step,
  index: number,
  { asked, arrived }: Pulling,
  contributions: readonly Merged[],
): boolean {
  const regions = Map.groupBy(
    contributions.filter(({ relay, weight }) => relay !== undefined && weight > 0),
    ({ relay }) => relay!,
  );
  if (regions.size === 0) return false;
  const codecs = followRelays(step, index, contributions);
  const session = `${step.state.fragments[index]!.version}-${Math.floor(step.nowMs)}`;
  step.fragment(index, { stage: { kind: 'summing', session, isDone: false, asked, arrived } });
  step.effect({
    kind: 'sum',
    fragment: index,
    session,
    regions: [...regions].map(
      ([relay, members]): Region => ({
        relay,
        codec: codecs.get(relay),
        members: members.map(({ island, weight }) => ({ island, weight })),
      }),
    ),
  });
  return true;
}

/** Handles the arrival of the relays' sums. Islands whose relay failed are dropped from this merge. */
export function summed(step: Step, { fragment, session, lost }: Event & { readonly kind: 'summed' }): void {
  const stage = step.state.fragments[fragment]?.stage;
  if (stage?.kind !== 'summing' || stage.session !== session) return;
  reopenLate(step, fragment, lost);
  step.fragment(fragment, { stage: { ...stage, arrived: without(stage.arrived, lost), isDone: true } });
}

/** Removes lost updates. Their islands continue from the merge result. */
export function without(arrived: PersistentMap<Arrived>, lost: readonly string[]): PersistentMap<Arrived> {
  const gone = new Set(lost);
  return mapFrom(entriesOf(arrived).filter(([island]) => !gone.has(island)));
}

/** Drops the relayed update of a reconnected island, so that it is pulled again: its relay may have lost it. */
export function askAgain(step: Step, index: number, name: string): void {
  const { stage } = step.state.fragments[index]!;
  if (stage.kind !== 'pulling' || entryOf(stage.arrived, name)?.relay === undefined) return;
  const open = stage.open + (canHandIn(step.islandOf(name)) ? 1 : 0);
  step.fragment(index, { stage: { ...stage, arrived: withoutEntry(stage.arrived, name), open } });
}

/** The name under which an update is summed: its island's, or its relay's. */
export const nameInSum = ({ island, relay }: Pick<Merged, 'island' | 'relay'>): string =>
  relay === undefined ? island : regionName(relay);

/** The weighted inputs of a merge: each direct upload, and one sum per relay. */
export function addedUp(
  contributions: readonly Pick<Merged, 'island' | 'weight' | 'relay'>[],
): readonly { readonly island: string; readonly weight: number }[] {
  const weights = new Map<string, number>();
  for (const contribution of contributions) {
    if (contribution.weight === 0) continue;
    const name = nameInSum(contribution);
    weights.set(name, (weights.get(name) ?? 0) + contribution.weight);
  }
  return [...weights].map(([island, weight]) => ({ island, weight }));
}
