import type { Effect, Event } from './core/events.ts';
import { judgeDeparture, judgeHostValidation, readmit, resumeAfterDivergence } from './core/faults/index.ts';
import { islandSaved } from './core/lifecycle/checkpoint.ts';
import { advance, afterMerge, beginVerification, endRun, enterPhase, islandReady } from './core/lifecycle/phases.ts';
import { validateBeforeStop, whyComplete } from './core/lifecycle/stop-rules.ts';
import { absenceAfterRestart, handleStatusReport } from './core/membership/absence.ts';
import { admit, forgetKeys, leave, recordViolation, rememberRelay, revoke } from './core/membership/membership.ts';
import { islandOf, mapIslands, trainingNames } from './core/membership/roster.ts';
import { reportOtherKeyRounds } from './core/membership/sampling.ts';
import { UNKNOWN_PACE } from './core/merge/claims.ts';
import { islandDue } from './core/merge/due-reports.ts';
import { extendPullTimeout } from './core/merge/pull.ts';
import { handleRejectedUpdate, handleUpdate } from './core/merge/updates.ts';
import { emptyMap, has } from './core/persistent-map.ts';
import { nextDue } from './core/schedule/schedule.ts';
import { isOver, type RunSettings, type RunState } from './core/state.ts';
import { type MergeHooks, NEVER_MS, Transition } from './core/transition.ts';
import { answerEvaluation } from './core/validation/evaluation.ts';
import { butterflyHooks, handleReachability, handleReduced } from './features/butterfly/merge.ts';
import { handleEnergyReport } from './features/energy/reports.ts';
import { handleHandOverEvent, handOverHooks, noteNewProcess, resumeHandOver } from './features/hand-over/merge.ts';
import { handleRelaySums, relayHooks } from './features/relay/merge.ts';
import { handleRlEvent, rlHooks } from './features/rl/merge.ts';
import { clipMeasured, handleUnmasked, secaggHooks, withInterruptedSums } from './features/secagg/merge.ts';
import { linkMeasured, relayMeasured } from './features/slow-links/adaptive-compression.ts';
import { endBackoffPauses } from './features/slow-links/backpressure.ts';
import { slowLinkHooks } from './features/slow-links/merge.ts';
import { detectsSlowDownlinks, handleDownlink } from './features/slow-links/slow-downlinks.ts';
import { resumeWork, workHooks } from './features/work/merge.ts';

/** The features that hook into merges. Hooks run in this order, and each `planPull` sees the previous one's result. */
export const MERGE_FEATURES: readonly MergeHooks[] = [
  workHooks,
  handOverHooks,
  secaggHooks,
  slowLinkHooks,
  relayHooks,
  butterflyHooks,
  rlHooks,
];

/**
 * The coordinator's state machine: (state, event) → (state, effects). It is pure and accepts every event in every
 * state.
 *
 * @param nowMs any monotonic clock
 * @param mayMerge false postpones a merge that is ready; replay uses it where no merge was committed
 */
export function transition(
  settings: RunSettings,
  state: RunState,
  event: Event,
  nowMs: number,
  mayMerge = true,
): { readonly state: RunState; readonly effects: readonly Effect[] } {
  const tx = new Transition(MERGE_FEATURES, settings, state, nowMs, mayMerge);
  if (event.kind === 'recovered') restart(tx, event.trainedMs);
  else if (event.kind === 'keys-forgotten') forgetKeys(tx);
  // Final energy reports arrive after the run is over. They trigger no decision.
  else if (event.kind === 'energy') accept(tx, event);
  else if (!isOver(state.phase)) {
    accept(tx, event);
    // Progress events are logged lazily, so they must not trigger decisions. Nor may link or status reports, unless the
    // status changes the run.
    const isReport = event.kind === 'progress' || event.kind === 'link' || event.kind === 'verification-due';
    if (!isReport && !(event.kind === 'standing' && tx.effects.length === 0)) advance(tx);
  }
  return { state: tx.state, effects: tx.effects };
}

/** Applies one event. `advance` then takes the decisions that the new state allows. */
function accept(tx: Transition, event: Exclude<Event, { readonly kind: 'recovered' | 'keys-forgotten' }>): void {
  if ('island' in event && event.kind !== 'joined' && event.kind !== 'readmitted') {
    const island = islandOf(tx.state.islands, event.island);
    // A verdict may come long after its island has left.
    const isVerdict = event.kind === 'offended' && event.bans === true;
    if (island === undefined || (island.status === 'gone' && (!isVerdict || has(tx.state.banned, island.key)))) return;
  }
  switch (event.kind) {
    // Merges
    case 'due':
      return islandDue(tx, event);
    case 'contributed':
      return handleUpdate(tx, event);
    case 'left-out':
      return handleRejectedUpdate(tx, event);
    case 'arriving':
      return extendPullTimeout(tx, event);
    // Membership
    case 'joined':
      admit(tx, event);
      return noteNewProcess(tx, event);
    case 'ready':
      reportOtherKeyRounds(tx, event);
      return islandReady(tx, event.island, event.restored, event.examples);
    case 'progress':
      tx.island(event.island, { progress: event.progress });
      if (event.progress.tokens > 0 && tx.islandOf(event.island).mayLackReports)
        tx.island(event.island, { mayLackReports: undefined });
      return tx.record({ kind: 'progress', island: event.island, progress: event.progress });
    case 'standing':
      handleStatusReport(tx, event);
      for (const work of event.due ?? []) islandDue(tx, { kind: 'due', island: event.island, ...work, slackMs: 0 });
      return;
    case 'left':
      leave(tx, event.island, event.reason, event.because ?? 'left');
      return judgeDeparture(tx, event.island, event.reason);
    case 'revoked':
      return revoke(tx, event.invitation, event.islands);
    case 'readmitted':
      return readmit(tx, event.island, "the run's owner has readmitted it");
    case 'offended':
      return recordViolation(tx, event.island, event.reason, event.bans);
    // Validation, checkpoints and stopping
    case 'evaluated':
      return answerEvaluation(tx, event);
    case 'host-validated':
      return judgeHostValidation(tx, event);
    case 'saved':
      return islandSaved(tx, event.island, event.checkpoint);
    case 'validation-requested':
      return tx.state.phase === 'training' || tx.state.phase === 'paused' ? validateBeforeStop(tx) : undefined;
    case 'stop-requested':
      return tx.update({ stopRequested: true });
    // features/relay
    case 'relay-came':
      return rememberRelay(tx, event.relay);
    case 'summed':
      return handleRelaySums(tx, event);
    // features/butterfly
    case 'reachable':
      return handleReachability(tx, event);
    case 'reduced':
      return handleReduced(tx, event);
    // features/secagg
    case 'masking':
      return tx.island(event.island, { masking: event.masking });
    case 'unmasked': {
      const { merges } = tx.state;
      handleUnmasked(tx, event);
      if (tx.state.merges > merges) afterMerge(tx);
      return;
    }
    case 'clip-measured':
      return clipMeasured(tx, event);
    // features/energy
    case 'energy':
      return handleEnergyReport(tx, event);
    // features/rl
    case 'rl-judged':
    case 'rl-validated':
    case 'rl-failed':
      return handleRlEvent(tx, event);
    // features/hand-over
    case 'islands-limited':
    case 'relief-ordered':
    case 'handed-over':
      return handleHandOverEvent(tx, event);
    // features/rollback
    case 'verification-due':
      return tx.state.verification === undefined ? tx.update({ verification: 'due' }) : undefined;
    case 'verified':
      return tx.state.verification === 'running'
        ? tx.update({ verification: undefined, aloneSinceMs: null })
        : undefined;
    case 'recovery-impossible':
      return tx.update({ divergence: { ...tx.state.divergence, recovery: 'impossible' } });
    // features/slow-links
    case 'link':
      return linkMeasured(tx, event);
    case 'relay-link':
      return relayMeasured(tx, event);
    case 'downlink':
      return handleDownlink(tx, event);
    case 'tick':
      return detectsSlowDownlinks(tx.settings.outer) ? endBackoffPauses(tx) : undefined;
  }
}

/**
 * Resets the state after a coordinator restart. Islands restore a checkpoint only if nothing was merged since, which
 * makes the run bit-identical. A finished run ends at once unless it was extended.
 */
function restart(tx: Transition, trainedMs: number): void {
  const { settings, state } = tx;
  // After a crash, the run waits for the islands that were training; otherwise, for all expected islands.
  const killed = state.phase === 'training' || state.phase === 'paused' || state.phase === 'concluding';
  tx.update({
    phase: 'gathering',
    returning: killed ? trainingNames(state.islands) : isOver(state.phase) ? [] : state.returning,
    aloneSinceMs: null,
    islands: mapIslands(state.islands, (island) => ({
      ...island,
      merged: withInterruptedSums(state, island.name, island.merged),
      ...(killed && island.status !== 'gone' ? { mayLackReports: true } : {}),
      // A paused island stays paused across the restart, and returns on its own schedule.
      status: island.status === 'away' && island.rest?.isStandby !== true ? 'away' : 'gone',
      ...(island.status === 'away' ? { rest: absenceAfterRestart(tx.nowMs), due: island.due.map(() => null) } : {}),
      left: island.status === 'gone' ? (island.left ?? 'coordinator-restarted') : 'coordinator-restarted',
      // Timestamps from the previous process's monotonic clock are meaningless now.
      paces: island.paces.map(({ stepsPerMs }) => ({ ...UNKNOWN_PACE, stepsPerMs })),
    })),
    early: emptyMap,
    earlyFromMs: NEVER_MS,
    // Late updates were held only in memory.
    fragments: state.fragments.map(({ late: _, ...fragment }, index) => ({
      ...fragment,
      nextStep: fragment.nextStep > fragment.runStep ? fragment.nextStep : nextDue(settings, index, fragment.runStep),
      stage: { kind: 'open' },
    })),
    trainedMs,
    trainingSinceMs: null,
    evaluation: null,
    checkpoint: null,
    stopRequested: false,
    restore: state.committed?.merges === state.merges ? state.committed.id : null,
  });
  resumeWork(tx);
  resumeHandOver(tx);
  resumeAfterDivergence(tx);
  if (state.verification === 'running')
    return whyComplete(tx) === null ? tx.update({ verification: 'due' }) : beginVerification(tx);
  if (state.phase !== 'finished' || whyComplete(tx) === null) return;
  enterPhase(tx, 'finished', 'the run had already finished');
  endRun(tx, 'finished', 'the stop rule is met');
}
