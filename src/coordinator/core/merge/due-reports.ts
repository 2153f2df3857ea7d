import type { Event } from '../events.ts';
import { takesPart } from '../membership/roster.ts';
import { isPicked } from '../membership/sampling.ts';
import { entryOf, has, mapFrom, valuesOf, withEntry } from '../persistent-map.ts';
import { isFreshEnough, stepsUntilDue } from '../schedule/schedule.ts';
import type { Island } from '../state.ts';
import { NEVER_MS, type Transition } from '../transition.ts';
import { dueFromMs, withMeasuredSpeed } from './claims.ts';
import { allowsLateUpdates, lateOf } from './late-updates.ts';

/** Handles an island's report that it has finished its inner steps for a fragment. */
export function islandDue(
  tx: Transition,
  { island, fragment, version, slackMs }: Event & { readonly kind: 'due' },
): void {
  const { settings, state, nowMs } = tx;
  const known = state.fragments[fragment];
  if (known === undefined || !isFreshEnough(settings, known, version) || !isPicked(tx, fragment, island)) return;
  const own = tx.islandOf(island);
  const { paces, due, status, sent } = own;
  if (has(lateOf(known), island) || !takesPart(own)) return;
  if (status === 'away') return partlyDue(tx, island, fragment);
  // The island sent this before it received the latest merge. Counting it would end a round that has just begun.
  if (version < sent[fragment]! && allowsLateUpdates(settings.outer)) return;
  const key = `${island} ${fragment}`;
  // Ignore a repeated report that the island has finished its inner steps: it would fill the event log.
  if (due[fragment] !== null || entryOf(state.early, key)?.version === known.version) return;
  const planned = plannedOf(tx, island, fragment);
  const fromMs = dueFromMs(settings, known, paces[fragment]!, planned, nowMs);
  if (fromMs > nowMs) {
    const early = { island, fragment, version: known.version, fromMs, holdsMs: nowMs + slackMs };
    return tx.update({
      early: withEntry(state.early, key, early),
      earlyFromMs: Math.min(state.earlyFromMs, nextCheckMs(fromMs)),
    });
  }
  recordPace(tx, own, fragment, planned);
  countDue(tx, island, fragment, nowMs + slackMs);
}

function recordPace(tx: Transition, island: Island, fragment: number, steps: number): void {
  const pace = withMeasuredSpeed(island.paces[fragment]!, steps, tx.nowMs);
  tx.put({ ...island, paces: island.paces.with(fragment, pace) }, island);
}

/** Marks an away island as ready to upload (due) if it had time for a step. The merge's grace window is unchanged. */
function partlyDue(tx: Transition, island: string, index: number): void {
  const { paces, due } = tx.islandOf(island);
  if (due[index] !== null || dueFromMs(tx.settings, tx.state.fragments[index]!, paces[index]!, 1, tx.nowMs) > tx.nowMs)
    return;
  countDue(tx, island, index, NEVER_MS);
}

/** Steps from applying a merge until the fragment is due. With exact overlap, the overlap steps are already done. */
function plannedOf({ settings, state }: Transition, island: string, fragment: number): number {
  const { exactOverlap, overlapSteps } = settings.outer;
  const steps = stepsUntilDue(settings, state, fragment, island);
  return exactOverlap && state.fragments[fragment]!.version > 0 ? Math.max(1, steps - overlapSteps) : steps;
}

/** Rounds a time up, so that implausibly early "inner steps finished" messages are re-examined in batches. */
const nextCheckMs = (fromMs: number): number => Math.min(NEVER_MS, Math.ceil(fromMs / EARLY_CHECK_MS) * EARLY_CHECK_MS);
const EARLY_CHECK_MS = 250;

function countDue(tx: Transition, island: string, fragment: number, holdsMs: number): void {
  if (tx.features.some((feature) => feature.takeDue?.(tx, fragment, island))) return;
  const { stage } = tx.state.fragments[fragment]!;
  const own = tx.islandOf(island);
  tx.put({ ...own, due: own.due.with(fragment, holdsMs), overdue: false }, own);
  if (tx.settings.measured !== undefined && holdsMs !== NEVER_MS)
    tx.island(island, { roundEnd: { atMs: tx.trainedMs, slackMs: Math.max(0, holdsMs - tx.nowMs) } });
  if (stage.kind === 'grace') tx.fragment(fragment, { stage: { ...stage, holdsMs: Math.min(stage.holdsMs, holdsMs) } });
}

/** Applies deferred "inner steps finished" messages that are now plausible, unless outdated or the island has left. */
export function countEarly(tx: Transition): void {
  const { early, earlyFromMs, fragments } = tx.state;
  if (early.size === 0 || tx.nowMs < earlyFromMs) return;
  const current = valuesOf(early).filter(
    ({ island, fragment, version }) =>
      fragments[fragment]!.version === version && tx.islandOf(island).status === 'training',
  );
  const waiting = current.filter(({ fromMs }) => fromMs > tx.nowMs);
  tx.update({
    early: mapFrom(waiting.map((one) => [`${one.island} ${one.fragment}`, one])),
    earlyFromMs: nextCheckMs(waiting.reduce((first, { fromMs }) => Math.min(first, fromMs), NEVER_MS)),
  });
  for (const { island, fragment, fromMs, holdsMs } of current) {
    if (fromMs > tx.nowMs) continue;
    // Records the higher speed, so that the median catches up a little each round if all islands have become faster.
    recordPace(tx, tx.islandOf(island), fragment, plannedOf(tx, island, fragment));
    countDue(tx, island, fragment, holdsMs);
  }
}
