import type { OuterSettings } from '../../../exchange/outer/settings.ts';
import { MAX_CHUNKS } from '../../../exchange/protocol/butterfly.ts';
import type { Event } from '../../core/events.ts';
import { canUpload } from '../../core/membership/roster.ts';
import { lateOf } from '../../core/merge/late-updates.ts';
import { merge } from '../../core/merge/merging.ts';
import { mergeInputs, nameInSum, withMergeWeights, withoutLost } from '../../core/merge/weights.ts';
import { entriesOf, entryOf, has, keysOf, mapFrom, valuesOf } from '../../core/persistent-map.ts';
import type { Island, MergedUpdate, Pulling } from '../../core/state.ts';
import type { MergeHooks, Transition } from '../../core/transition.ts';

/**
 * Merge decisions for `outer.topology: butterfly`. Islands that can reach each other keep their updates and sum them
 * peer to peer before the merge. Scheduling and weights are decided as in any other merge.
 */
export const butterflyHooks: MergeHooks = {
  planPull(tx, _, plan) {
    const direct = directIslands(tx.settings.outer, plan.islands);
    return direct.length === 0 ? plan : { ...plan, direct };
  },
  aggregate(tx, index, stage) {
    if (!valuesOf(stage.arrived).some(({ isOffered }) => isOffered)) return false;
    startReduction(tx, index, stage);
    return true;
  },
  advance(tx, index, stage) {
    if (stage.kind === 'reducing' && stage.isReduced && tx.mayMerge) merge(tx, index, stage);
  },
};

/**
 * The islands that exchange directly in a merge, sorted by name; empty if fewer than two can reach each other. An
 * island with a slow link would delay its peers, so it uploads to the coordinator.
 */
export function directIslands(
  { topology }: Pick<OuterSettings, 'topology'>,
  islands: readonly Island[],
): readonly string[] {
  if (topology !== 'butterfly') return [];
  const reaching = (reach: Island['reach']): readonly string[] =>
    islands.filter((island) => island.reach === reach && hasUsualLink(island)).map(({ name }) => name);
  const [near, open] = [reaching('near'), reaching('open')];
  const direct = open.length > near.length ? open : near;
  return direct.length < 2 ? [] : direct.toSorted().slice(0, MAX_CHUNKS);
}

export const hasUsualLink = ({ thin, downlink }: Island): boolean => thin === undefined && downlink === undefined;

export function handleReachability(tx: Transition, { island, reach }: Event & { readonly kind: 'reachable' }): void {
  const { reach: _, ...before } = tx.islandOf(island);
  tx.put(reach === null ? before : { ...before, reach });
  tx.record({ kind: 'reach', island, reach });
}

/** Starts the reduction, once all updates have been uploaded or offered. */
export function startReduction(
  tx: Transition,
  index: number,
  { asked, arrived }: Pick<Pulling, 'asked' | 'arrived'>,
): void {
  const { version } = tx.state.fragments[index]!;
  tx.fragment(index, { stage: { kind: 'reducing', asked, arrived, isReduced: false } });
  const all = withMergeWeights(tx, arrived);
  const isOffered = ({ island }: MergedUpdate): boolean => entryOf(arrived, island)?.isOffered === true;
  const lengthOf = (name: string): number =>
    all.reduce((max, { length = 0, ...each }) => (nameInSum(each) === name ? Math.max(max, length) : max), 0);
  const offered = mergeInputs(all.filter(isOffered));
  const others = mergeInputs(all.filter((each) => !isOffered(each)));
  tx.effect({
    kind: 'reduce',
    fragment: index,
    version,
    contributions: [
      ...offered.map((each) => ({ ...each, length: lengthOf(each.island), isOffered: true })),
      ...others.map((each) => ({ ...each, length: lengthOf(each.island), isOffered: false })),
    ],
  });
}

/** Ends a reduction. If it failed, the coordinator pulls the offered updates, so that no work is lost. */
export function handleReduced(
  tx: Transition,
  { fragment: index, version, lost }: Event & { readonly kind: 'reduced' },
): void {
  const { stage, version: now } = tx.state.fragments[index]!;
  if (stage.kind !== 'reducing' || version !== now) return;
  if (lost !== null)
    return tx.fragment(index, { stage: { ...stage, arrived: withoutLost(stage.arrived, lost), isReduced: true } });
  const late = lateOf(tx.state.fragments[index]!);
  const asked = mapFrom(entriesOf(stage.asked).filter(([name]) => !has(late, name)));
  const arrived = mapFrom(entriesOf(stage.arrived).filter(([, { isOffered }]) => isOffered !== true));
  const lacking = keysOf(asked).filter((name) => !has(arrived, name) && canUpload(tx.islandOf(name)));
  const { nowMs, settings } = tx;
  tx.fragment(index, {
    stage: { kind: 'pulling', sinceMs: nowMs, untilMs: nowMs + settings.leaseMs, asked, arrived, open: lacking.length },
  });
  for (const name of lacking) tx.send(name, { kind: 'pull', fragment: index, version });
}
