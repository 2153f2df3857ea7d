import { followRelays } from './adaptive-compression.ts';
import type { Event, Region } from './events.ts';
import { reopenLate } from './late-merges.ts';
import { entriesOf, entryOf, mapFrom, type PersistentMap, withoutEntry } from './persistent-map.ts';
import { canHandIn } from './roster.ts';
import type { Arrived, FragmentState, Merged } from './state.ts';
import type { Step } from './step.ts';

/**
 * What of a merge is different where islands are behind relays (`protocol/relay.ts`): their contributions lie there. Which of them count, and how much, is decided here as for
 * all others; then each relay is asked for one average, which takes their place in the merge with all their weight.
 */

type Pulling = FragmentState['stage'] & { readonly kind: 'pulling' };

/** By which name the sum of a relay is one contribution. No island has a colon in its name. */
export const regionName = (relay: string): string => `relay:${relay}`;

/** Asks relays for what lies with them. @returns whether there is anything */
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

/** The sums are here. Whose relay was lost is not in this merge. */
export function summed(step: Step, { fragment, session, lost }: Event & { readonly kind: 'summed' }): void {
  const stage = step.state.fragments[fragment]?.stage;
  if (stage?.kind !== 'summing' || stage.session !== session) return;
  reopenLate(step, fragment, lost);
  step.fragment(fragment, { stage: { ...stage, arrived: without(stage.arrived, lost), isDone: true } });
}

/** What arrived, but for what was lost of it since: its islands go on from the merge's result. */
export function without(arrived: PersistentMap<Arrived>, lost: readonly string[]): PersistentMap<Arrived> {
  const gone = new Set(lost);
  return mapFrom(entriesOf(arrived).filter(([island]) => !gone.has(island)));
}

/** An island that comes anew may have lost its relay, and what lay there with it: it is asked again. */
export function askAgain(step: Step, index: number, name: string): void {
  const { stage } = step.state.fragments[index]!;
  if (stage.kind !== 'pulling' || entryOf(stage.arrived, name)?.relay === undefined) return;
  const open = stage.open + (canHandIn(step.islandOf(name)) ? 1 : 0);
  step.fragment(index, { stage: { ...stage, arrived: withoutEntry(stage.arrived, name), open } });
}

/** As what a contribution is added up: by itself, or in the sum of its relay. */
export const nameInSum = ({ island, relay }: Pick<Merged, 'island' | 'relay'>): string =>
  relay === undefined ? island : regionName(relay);

/** What is added up in a merge: each that came here, and of each relay its one sum. */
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
