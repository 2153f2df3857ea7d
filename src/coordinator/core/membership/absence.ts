import { isAsynchronous } from '../../../exchange/outer/round-properties.ts';
import type { ExplainedStatus, Reason } from '../../../exchange/protocol/status.ts';
import type { Event } from '../events.ts';
import { isHalted } from '../faults/index.ts';
import { startingAt } from '../merge/claims.ts';
import { pullFor } from '../merge/pull.ts';
import { has, keysOf, withEntry } from '../persistent-map.ts';
import type { Absence, Island, RunSettings, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import { releaseEvaluation, wakeEvaluation } from '../validation/evaluation.ts';
import { islandOf, takesPart } from './roster.ts';
import { isPicked, waitForTurn } from './sampling.ts';

/**
 * Islands that are away: paused by their owner's policy, e.g. after sunset or while the owner uses the machine. This is
 * not a failure. Merges do not wait for them, the run does not fail while all are away, and each returns to its own
 * name and shard.
 */

/** How long after its announced return time an island is still expected. Solar forecasts are inexact. */
const RETURN_GRACE_MS = 24 * 3_600_000;
/** The assumed absence if the island announces no return time, and the longest absence that is accepted. */
const DEFAULT_ABSENCE_MS = 3 * 24 * 3_600_000;
const MAX_ABSENCE_MS = 14 * 24 * 3_600_000;

/** Handles an island's status report. Only a change to or from `away` affects the run. */
export function handleStatusReport(tx: Transition, event: Event & { readonly kind: 'standing' }): void {
  const { island: name, standing, atS } = event;
  const island = tx.islandOf(name);
  // A pause ordered by the coordinator takes precedence. The island reports again when it reconnects.
  if (island.rest?.isOrdered) return;
  tx.island(name, { told: standing, ...(atS === undefined ? {} : { toldS: atS }) });
  const isAway = standing.state === 'away';
  if (island.status === 'training' && isAway) goAway(tx, name, event);
  else if (island.status === 'away' && isAway)
    tx.island(name, { rest: { ...withoutStandby(island.rest!), untilMs: expectedUntilMs(tx.nowMs, event) } });
  else if (island.status === 'away' && island.rest?.isStandby !== true) comeBack(tx, island);
}

const withoutStandby = ({ isStandby: _, ...rest }: Absence): Absence => rest;

/** Marks an island as away. While it stays connected, it can still upload its unmerged work. */
function goAway(tx: Transition, name: string, event: Event & { readonly kind: 'standing' }): void {
  const { nowMs } = tx;
  tx.island(name, {
    status: 'away',
    rest: { sinceMs: nowMs, untilMs: expectedUntilMs(nowMs, event), connected: true },
    overdue: false,
  });
  releaseEvaluation(tx, name);
  tx.record({ kind: 'island', island: name, status: 'away', reason: describeAbsence(event.standing) });
}

/** Resumes an away island that stayed connected, and so has all merges. Merges wait for it again after the next one. */
function comeBack(tx: Transition, { name, paces, rest: _, ...island }: Island): void {
  const isAsked = tx.state.fragments.map(({ stage }) => stage.kind === 'pulling' && has(stage.asked, name));
  tx.put({
    ...island,
    name,
    status: 'training',
    // Unmerged work keeps its start time, which bounds the steps that the island may claim for it.
    paces: paces.map((pace, i) => (island.due[i] === null ? startingAt(pace, tx.nowMs) : pace)),
    expected: island.expected.map(() => false),
    // An island that has uploaded waits for the merge and reports nothing more, so a failed pull must be repeated.
    due: island.due.map((due, i) => (isAsked[i] ? due : null)),
  });
  if (tx.features.some((feature) => feature.holdsBack?.(tx, name))) return;
  tx.update({ aloneSinceMs: null });
  wakeEvaluation(tx);
  tx.record({ kind: 'island', island: name, status: 'training', reason: "resumed by its owner's policy" });
  if (tx.state.phase !== 'training' && tx.state.phase !== 'paused') return;
  if (isHalted(tx) || !isPicked(tx, 0, name)) return waitForTurn(tx, 0, name);
  tx.send(name, { kind: 'start' });
  joinOpenPulls(tx, name);
}

/** Adds a returning island to the open requests for updates (pulls), or those merges would overwrite its new work. */
export function joinOpenPulls(tx: Transition, name: string): void {
  if (isAsynchronous(tx.settings.outer) || !takesPart(tx.islandOf(name))) return;
  for (const [fragment, { stage, late }] of tx.state.fragments.entries()) {
    // An island cannot join a secure aggregation round late: it shares no masks with the other participants.
    if (stage.kind !== 'pulling' || stage.sum !== undefined || has(stage.asked, name)) continue;
    if (late !== undefined && has(late, name)) continue;
    tx.fragment(fragment, { stage: { ...stage, asked: withEntry(stage.asked, name, true), open: stage.open + 1 } });
    tx.send(name, pullFor(tx.state.fragments[fragment]!, fragment, tx.islandOf(name))!);
  }
}

const LOST: ReadonlySet<Reason> = new Set(['connection-lost', 'lease-expired', 'coordinator-restarted']);

/**
 * Handles the lost connection of a paused island, which keeps its `away` status and its unmerged work.
 * @returns false if the island is not paused or left for another reason
 */
export function disconnectWhileAway(tx: Transition, { name, status, rest, due }: Island, because: Reason): boolean {
  if (status !== 'away' || rest === undefined || rest.isStandby === true || !LOST.has(because)) return false;
  tx.island(name, { rest: { ...rest, connected: false }, due: due.map(() => null) });
  return true;
}

/** The absence record after a coordinator restart, when the length of the downtime is unknown. */
export const absenceAfterRestart = (nowMs: number) => ({
  sinceMs: nowMs,
  untilMs: nowMs + RETURN_GRACE_MS,
  connected: false,
});

/** Whether an away island is expected to return. If so, a run without training islands waits instead of failing. */
export const isAnyoneExpectedBack = ({ islands }: RunState, nowMs: number): boolean =>
  keysOf(islands.away).some((name) => islandOf(islands, name)!.rest!.untilMs > nowMs);

/** Whether a run that has no training island keeps waiting, with no timeout. A suspension must not end a run. */
export const waitsWithoutIslands = (settings: RunSettings, state: RunState, nowMs: number): boolean =>
  settings.waitsForIslands === true || (state.suspended?.size ?? 0) > 0 || isAnyoneExpectedBack(state, nowMs);

const describeAbsence = ({ reason, next }: ExplainedStatus): string => next?.what ?? reason.replaceAll('-', ' ');

const expectedUntilMs = (nowMs: number, { backInMs }: Event & { readonly kind: 'standing' }): number =>
  nowMs +
  (backInMs === undefined ? DEFAULT_ABSENCE_MS : Math.min(MAX_ABSENCE_MS, Math.max(0, backInMs) + RETURN_GRACE_MS));

/** Converts an island's return time to a delay from `nowS` (Unix time), as the state machine's clock is monotonic. */
export function returnDelay({ state, next }: ExplainedStatus, nowS: number): { readonly backInMs?: number } {
  const atS = next?.atS ?? null;
  return state !== 'away' || atS === null ? {} : { backInMs: Math.max(0, Math.round(1000 * (atS - nowS))) };
}
