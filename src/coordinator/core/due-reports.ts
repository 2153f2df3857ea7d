import { dueFromMs, measured } from './claims.ts';
import type { Event } from './events.ts';
import { lateOf, mayBeLate } from './late-updates.ts';
import { entryOf, has, mapFrom, valuesOf, withEntry } from './persistent-map.ts';
import { isPicked } from './sampling.ts';
import { isAdmitted, stepsUntilDue } from './schedule.ts';
import { NEVER_MS, type Transition } from './transition.ts';

/** Handles an island's report that it has finished its inner steps for a fragment. */
export function islandDue(
  step: Transition,
  { island, fragment, version, slackMs }: Event & { readonly kind: 'due' },
): void {
  const { settings, state, nowMs } = step;
  const known = state.fragments[fragment];
  if (known === undefined || !isAdmitted(settings, known, version) || !isPicked(step, fragment, island)) return;
  const { paces, due, status, sent } = step.islandOf(island);
  if (has(lateOf(known), island)) return;
  if (status === 'away') return partlyDue(step, island, fragment);
  // The report crossed a broadcast in flight. Counting it would pull a round that has only just begun.
  if (version < sent[fragment]! && mayBeLate(settings.outer)) return;
  const key = `${island} ${fragment}`;
  // Ignores duplicates, which would fill the event log.
  if (due[fragment] !== null || entryOf(state.early, key)?.version === known.version) return;
  const fromMs = dueFromMs(settings, known, paces[fragment]!, plannedOf(step, island, fragment), nowMs);
  if (fromMs > nowMs) {
    const early = { island, fragment, version: known.version, fromMs, holdsMs: nowMs + slackMs };
    return step.update({
      early: withEntry(state.early, key, early),
      earlyFromMs: Math.min(state.earlyFromMs, nextCheckMs(fromMs)),
    });
  }
  recordPace(step, island, fragment);
  countDue(step, island, fragment, nowMs + slackMs);
}

function recordPace(step: Transition, island: string, fragment: number): void {
  const { paces } = step.islandOf(island);
  const pace = measured(paces[fragment]!, plannedOf(step, island, fragment), step.nowMs);
  step.island(island, { paces: paces.with(fragment, pace) });
}

/**
 * Marks an away island as due with whatever it has trained, if it had time for at least one step. It has already
 * stopped, so it does not shorten the grace window.
 */
function partlyDue(step: Transition, island: string, index: number): void {
  const { paces, due } = step.islandOf(island);
  if (
    due[index] !== null ||
    dueFromMs(step.settings, step.state.fragments[index]!, paces[index]!, 1, step.nowMs) > step.nowMs
  )
    return;
  countDue(step, island, index, NEVER_MS);
}

/** Steps from applying a merge until the fragment is due. With exact overlap, the overlap steps are already done. */
function plannedOf({ settings, state }: Transition, island: string, fragment: number): number {
  const { exactOverlap, overlapSteps } = settings.outer;
  const steps = stepsUntilDue(settings, state, fragment, island);
  return exactOverlap && state.fragments[fragment]!.version > 0 ? Math.max(1, steps - overlapSteps) : steps;
}

/** Rounds a time up, so that the many early reports are re-examined in batches. */
const nextCheckMs = (fromMs: number): number => Math.min(NEVER_MS, Math.ceil(fromMs / EARLY_CHECK_MS) * EARLY_CHECK_MS);
const EARLY_CHECK_MS = 250;

function countDue(step: Transition, island: string, fragment: number, holdsMs: number): void {
  if (step.features.some((feature) => feature.takeDue?.(step, fragment, island))) return;
  const { stage } = step.state.fragments[fragment]!;
  step.island(island, { due: step.islandOf(island).due.with(fragment, holdsMs), overdue: false });
  if (stage.kind === 'grace')
    step.fragment(fragment, { stage: { ...stage, holdsMs: Math.min(stage.holdsMs, holdsMs) } });
}

/** Counts the early reports whose time has come. Drops those that precede a merge, or whose island has left. */
export function countEarly(step: Transition): void {
  const { early, earlyFromMs, fragments } = step.state;
  if (early.size === 0 || step.nowMs < earlyFromMs) return;
  const current = valuesOf(early).filter(
    ({ island, fragment, version }) =>
      fragments[fragment]!.version === version && step.islandOf(island).status === 'training',
  );
  const waiting = current.filter(({ fromMs }) => fromMs > step.nowMs);
  step.update({
    early: mapFrom(waiting.map((one) => [`${one.island} ${one.fragment}`, one])),
    earlyFromMs: nextCheckMs(waiting.reduce((first, { fromMs }) => Math.min(first, fromMs), NEVER_MS)),
  });
  for (const { island, fragment, fromMs, holdsMs } of current) {
    if (fromMs > step.nowMs) continue;
    // If all islands have become faster, the median speed catches up a little each round.
    recordPace(step, island, fragment);
    countDue(step, island, fragment, holdsMs);
  }
}
