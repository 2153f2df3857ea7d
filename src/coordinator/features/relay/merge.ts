import type { Event, Region } from '../../core/events.ts';
import { canUpload } from '../../core/membership/roster.ts';
import { reopenLate } from '../../core/merge/late-updates.ts';
import { aggregateUpdates } from '../../core/merge/merging.ts';
import { withMergeWeights, withoutLost } from '../../core/merge/weights.ts';
import { entryOf, valuesOf, withoutEntry } from '../../core/persistent-map.ts';
import type { MergedUpdate, Pulling } from '../../core/state.ts';
import type { MergeHooks, Transition } from '../../core/transition.ts';
import { adaptRelayCodecs } from '../slow-links/adaptive-compression.ts';

/**
 * Merge decisions for islands behind relays (`protocol/relay.ts`), which hold their islands' updates. The coordinator
 * selects and weights the updates as usual. Each relay then returns one average, which enters the merge with their
 * total weight.
 */
export const relayHooks: MergeHooks = {
  rejoined: dropRelayedUpdate,
  aggregate: (tx, index, stage) =>
    stage.kind === 'pulling' &&
    valuesOf(stage.arrived).some(({ relay }) => relay !== undefined) &&
    requestRelaySums(tx, index, stage, withMergeWeights(tx, stage.arrived)),
  advance(tx, index, stage) {
    if (stage.kind === 'summing' && stage.isDone && tx.mayMerge) aggregateUpdates(tx, index, stage);
  },
};

/** Requests the relays' sums. @returns whether any relay holds updates of this merge */
export function requestRelaySums(
  tx: Transition,
  index: number,
  { asked, arrived }: Pulling,
  contributions: readonly MergedUpdate[],
): boolean {
  const regions = Map.groupBy(
    contributions.filter(({ relay, weight }) => relay !== undefined && weight > 0),
    ({ relay }) => relay!,
  );
  if (regions.size === 0) return false;
  const codecs = adaptRelayCodecs(tx, index, contributions);
  const session = `${tx.state.fragments[index]!.version}-${Math.floor(tx.nowMs)}`;
  tx.fragment(index, { stage: { kind: 'summing', session, isDone: false, asked, arrived } });
  tx.effect({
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
export function handleRelaySums(
  tx: Transition,
  { fragment, session, lost }: Event & { readonly kind: 'summed' },
): void {
  const stage = tx.state.fragments[fragment]?.stage;
  if (stage?.kind !== 'summing' || stage.session !== session) return;
  reopenLate(tx, fragment, lost);
  tx.fragment(fragment, { stage: { ...stage, arrived: withoutLost(stage.arrived, lost), isDone: true } });
}

/** Drops the relayed update of a reconnected island, so that it is pulled again: its relay may have lost it. */
export function dropRelayedUpdate(tx: Transition, index: number, name: string): void {
  const { stage } = tx.state.fragments[index]!;
  if (stage.kind !== 'pulling' || entryOf(stage.arrived, name)?.relay === undefined) return;
  const open = stage.open + (canUpload(tx.islandOf(name)) ? 1 : 0);
  tx.fragment(index, { stage: { ...stage, arrived: withoutEntry(stage.arrived, name), open } });
}
