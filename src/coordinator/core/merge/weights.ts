import { sharesOf } from '../../../exchange/outer/elastic.ts';
import { boundedExamples } from '../../../exchange/outer/example-weights.ts';
import { weightInMerge } from '../../../exchange/outer/merge.ts';
import { outlierFactors } from '../faults/index.ts';
import { islandOf } from '../membership/roster.ts';
import { entriesOf, mapFrom, type PersistentMap } from '../persistent-map.ts';
import type { ArrivedUpdate, MergedUpdate } from '../state.ts';
import type { Transition } from '../transition.ts';

/** The arrived updates with their merge weights, sorted by island name. */
export function withMergeWeights(tx: Transition, arrived: PersistentMap<ArrivedUpdate>): readonly MergedUpdate[] {
  const { outer } = tx.settings;
  const updates = entriesOf(arrived).map(
    ([island, { isExcluded, ...update }]) =>
      [island, isExcluded ? { ...update, steps: 0, tokens: 0 } : update] as const,
  );
  const counts = outer.weightByExamples
    ? boundedExamples(updates.map(([island]) => islandOf(tx.state.islands, island)?.examples))
    : undefined;
  // Assigned batches without a loss target must be merged too, or they would be assigned again forever.
  const tokensOf = ({ steps, tokens }: ArrivedUpdate): number =>
    tx.state.work !== undefined && steps > 0 ? Math.max(1, tokens) : tokens;
  const shares = tx.settings.takesPlainMean && sharesOf(updates.map(([, { steps }]) => steps));
  const factors = outlierFactors(
    tx.settings,
    updates.map(([, update]) => update),
  );
  return updates.map(([island, { behind, isOffered: _, ...contribution }], i) => ({
    island,
    ...contribution,
    weight:
      factors[i]! *
      (shares?.[i] ?? 1) *
      weightInMerge(outer, {
        island,
        behind,
        ...contribution,
        tokens: shares ? 1 : tokensOf(contribution),
        examples: counts?.[i],
      }),
  }));
}

/** Stores the number of training examples that a ready island reports, and logs it when it is new. */
export function reportExamples(tx: Transition, island: string, examples: number | undefined): void {
  const { weightByExamples, secureAggregation } = tx.settings.outer;
  const known = tx.islandOf(island);
  if (!weightByExamples || (known.examples === examples && known.joins > 1)) return;
  tx.island(island, { examples });
  tx.record({ kind: 'examples', island, examples: examples ?? null, isMasked: secureAggregation !== undefined });
}

/** The name under which a relay's sum enters a merge. Island names cannot contain a colon. */
export const relaySumName = (relay: string): string => `relay:${relay}`;

/** Removes lost updates. Their islands continue from the merge result. */
export function withoutLost(
  arrived: PersistentMap<ArrivedUpdate>,
  lost: readonly string[],
): PersistentMap<ArrivedUpdate> {
  const gone = new Set(lost);
  return mapFrom(entriesOf(arrived).filter(([island]) => !gone.has(island)));
}

/** The name under which an update is summed: its island's, or its relay's. */
export const nameInSum = ({ island, relay }: Pick<MergedUpdate, 'island' | 'relay'>): string =>
  relay === undefined ? island : relaySumName(relay);

/** The weighted inputs of a merge: each direct upload, and one sum per relay. */
export function mergeInputs(
  contributions: readonly Pick<MergedUpdate, 'island' | 'weight' | 'relay'>[],
): readonly { readonly island: string; readonly weight: number }[] {
  const weights = new Map<string, number>();
  for (const contribution of contributions) {
    if (contribution.weight === 0) continue;
    const name = nameInSum(contribution);
    weights.set(name, (weights.get(name) ?? 0) + contribution.weight);
  }
  return [...weights].map(([island, weight]) => ({ island, weight }));
}
