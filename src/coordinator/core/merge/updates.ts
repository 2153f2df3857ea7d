import { countBatches } from '../../../exchange/protocol/ranges.ts';
import { explainedStatus } from '../../../exchange/protocol/status.ts';
import type { Event } from '../events.ts';
import { changeConduct, conductOf, normsWith } from '../faults/index.ts';
import { isConnected, leave } from '../membership/membership.ts';
import { notePunctualUpdate } from '../membership/newcomers.ts';
import { canUpload } from '../membership/roster.ts';
import { entryOf, has, withEntry, withoutEntry } from '../persistent-map.ts';
import { isAwaited } from '../schedule/schedule.ts';
import type { Island, Pulling } from '../state.ts';
import type { Transition } from '../transition.ts';
import { workOfUpdate } from '../work/work-ledger.ts';
import type { MergedWork } from '../work/work-state.ts';
import { boundedClaim, type Claim, cappedClaim, withMeasuredSpeed } from './claims.ts';
import { lateOf, receiveLateUpdate } from './late-updates.ts';

/** Handles an update that the server has received: bounds its claimed counts, and adds it to the pending merge. */
export function handleUpdate(tx: Transition, event: Event & { readonly kind: 'contributed' }): void {
  const fragment = tx.state.fragments[event.fragment];
  if (fragment === undefined || !isAwaited(tx.settings, tx.state, event)) return;
  const late = entryOf(lateOf(fragment), event.island);
  // A butterfly offer only announces an update. This one answers an earlier request; the upload will follow.
  if (late !== undefined && event.isOffered) return;
  const { sinceMs } = late ?? (fragment.stage as Pulling);
  const { island, round, steps: claimedSteps, tokens: claimedTokens, length, isOffered, relay } = event;
  const own = tx.islandOf(island);
  const { paces } = own;
  const pace = paces[event.fragment]!;
  const claim = { claimedSteps, claimedTokens };
  const { steps, tokens } = countedWork(tx, own, event.fragment, claim);
  const behind = fragment.version - event.version;
  // An island asked to upload before it finished its inner steps is timed by the step count in its update.
  const { stepsPerMs } = own.due[event.fragment] === null ? withMeasuredSpeed(pace, steps, sinceMs) : pace;
  const arrived = {
    round,
    steps,
    tokens,
    length,
    ...(behind > 0 ? { behind } : {}),
    ...(isOffered ? { isOffered } : {}),
    ...(relay === undefined ? {} : { relay }),
  };
  if (late !== undefined) {
    // A late update says nothing about normal response times or training speed.
    tx.island(island, { paces: paces.with(event.fragment, { ...pace, workSinceMs: sinceMs }) });
    return receiveLateUpdate(tx, event, arrived);
  }
  const stage = fragment.stage as Pulling;
  tx.fragment(event.fragment, {
    stage: { ...stage, arrived: withEntry(stage.arrived, island, arrived), open: stage.open - 1 },
  });
  const before = own.answerMs ?? 0;
  const answerMs = tx.nowMs - sinceMs;
  // The response time estimate rises at once and decays slowly, so that timeouts err on the long side.
  tx.island(island, {
    missed: 0,
    paces: paces.with(event.fragment, { ...pace, stepsPerMs, workSinceMs: sinceMs }),
    answerMs: Math.max(answerMs, 0.75 * before + 0.25 * answerMs),
  });
  notePunctualUpdate(tx, event.fragment, island, steps);
}

/** The assigned work bounds a claim in place of the elapsed time: batches that were not counted would be repeated. */
function countedWork(tx: Transition, { name, paces, follows }: Island, index: number, claim: Claim): MergedWork {
  const { settings, state, nowMs } = tx;
  const timed = boundedClaim(settings, state.fragments[index]!, paces[index]!, claim, nowMs);
  if (state.work === undefined) return timed;
  const assigned = workOfUpdate(state, name);
  if (assigned === undefined) return { steps: 0, tokens: 0 };
  // Other islands train past their ranges while a merge keeps them waiting.
  return cappedClaim(settings, claim, Math.max(countBatches(assigned.ranges), follows === 'ranges' ? 0 : timed.steps));
}

/**
 * Handles an update that the server has not stored. The island reconnects and restarts from the current fragment. The
 * merge does not wait for it, but its norm still counts toward the median.
 */
export function handleRejectedUpdate(tx: Transition, event: Event & { readonly kind: 'left-out' }): void {
  const { island, fragment: index, round, steps, length, reason } = event;
  const fragment = tx.state.fragments[index];
  const { merged } = tx.islandOf(island);
  if (fragment !== undefined && has(lateOf(fragment), island) && round > merged[index]!)
    return discardRound(tx, island, index, round, reason);
  if (fragment?.stage.kind !== 'pulling' || !has(fragment.stage.asked, island) || round <= merged[index]!) return;
  const { stage, lengths } = fragment;
  tx.fragment(index, {
    lengths: length === undefined ? lengths : normsWith(tx, index, [{ island, length, steps }]),
    stage: {
      ...stage,
      asked: withoutEntry(stage.asked, island),
      open: stage.open - (canUpload(tx.islandOf(island)) && !has(stage.arrived, island) ? 1 : 0),
    },
  });
  const { skipped = 0 } = conductOf(tx.islandOf(island));
  if (length !== undefined) changeConduct(tx, island, { skipped: skipped + 1 });
  discardRound(tx, island, index, round, reason);
}

export function discardRound(tx: Transition, island: string, index: number, round: number, reason: string): void {
  const { merged } = tx.islandOf(island);
  tx.island(island, { merged: merged.with(index, round) });
  tx.record({ kind: 'left-out', island, fragment: index, reason });
  if (!isConnected(tx.islandOf(island))) return;
  const what = `HELIO-4007: an update to fragment ${index} was left out: ${reason}.`;
  tx.send(island, { kind: 'standing', ...explainedStatus('joining', 'contribution-left-out', what) });
  leave(tx, island, 'reconnects because its update was left out', 'contribution-left-out');
  tx.effect({ kind: 'disconnect', island });
}
