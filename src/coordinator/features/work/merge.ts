import { isConnected, leave } from '../../core/membership/membership.ts';
import { canUpload } from '../../core/membership/roster.ts';
import { startingAt } from '../../core/merge/claims.ts';
import { forgetLate, hasArrivedLate, lateOf } from '../../core/merge/late-updates.ts';
import { emptyMap, has, keysOf, mapFrom } from '../../core/persistent-map.ts';
import { plannedOverlapOf } from '../../core/schedule/overlap.ts';
import { currentPlan } from '../../core/schedule/round-state.ts';
import { fragmentCursorOf } from '../../core/schedule/schedule.ts';
import { runStepOf } from '../../core/state.ts';
import type { MergeHooks, Transition } from '../../core/transition.ts';
import { assignWork, awaitWork, leaveIdle, revokeWork } from '../../core/work/assign-work.ts';
import { assignedWorkOf, newWork, unassignedSteps, withoutAssignedWork } from '../../core/work/work-ledger.ts';
import { changedKeyOf, type WorkState } from '../../core/work/work-state.ts';

/**
 * Assigns work between merges: to islands that start in the middle of a round, and to idle ones when the islands that
 * hold the remaining work have stopped. The work of a new round is assigned in `core/work/assign-work.ts`.
 */
export const workHooks: MergeHooks = {
  holdsBack(tx, name) {
    const { work, phase, restore } = tx.state;
    if (work === undefined) return false;
    awaitWork(tx, name);
    // The island may hold work that was revoked, or that a crash kept out of the log. Empty ranges would discard
    // the steps that it has restored from a checkpoint, so a resumed run waits until it has work to assign.
    if (has(work.leases, name) || phase !== 'gathering' || restore === null) sendWork(tx, name);
    return false;
  },

  takeDue: (tx, _, name) => lacksWork(tx, name),

  planPull: (tx, _, plan) => ({ ...plan, islands: plan.islands.filter(({ name }) => !lacksWork(tx, name)) }),

  afterAdvance(tx) {
    const { work, phase, fragments, stopRequested } = tx.state;
    if (work === undefined || work.waiting.size === 0 || (phase !== 'training' && phase !== 'paused')) return;
    if (stopRequested || 'arrived' in fragments[0]!.stage) return;
    reclaimWork(tx);
    if (unassignedSteps(tx.settings, tx.state.work!) > 0) serveWaiting(tx);
    else if (tx.state.work!.idle === undefined) {
      for (const name of waitingIslands(tx)) leaveIdle(tx, name);
      change(tx, { idle: { sinceMs: tx.nowMs, timeouts: 0 } });
    }
  },
};

const lacksWork = ({ state }: Transition, name: string): boolean =>
  state.work !== undefined && assignedWorkOf(state, name) === undefined;

const change = (tx: Transition, changed: Partial<WorkState>): void =>
  tx.update({ work: { ...tx.state.work!, ...changed } });

/** Linear in the number of waiting islands. Forgets those that no longer train. */
function waitingIslands(tx: Transition): readonly string[] {
  const { waiting } = tx.state.work!;
  const names = keysOf(waiting).filter((name) => has(tx.state.islands.training, name));
  if (names.length < waiting.size) change(tx, { waiting: mapFrom(names.map((name) => [name, true as const])) });
  return names;
}

function serveWaiting(tx: Transition): void {
  const { version } = tx.state.fragments[0]!;
  const names = waitingIslands(tx).filter((name) => tx.islandOf(name).sent[0] === version);
  if (names.length === 0) return;
  assignWork(tx, names);
  for (const name of names) {
    const { follows, paces } = tx.islandOf(name);
    if (lacksWork(tx, name)) leaveIdle(tx, name);
    else if (follows !== 'ranges') reload(tx, name);
    else {
      if (paces[0]!.workSinceMs !== null) tx.island(name, { paces: [startingAt(paces[0]!, tx.nowMs)] });
      sendWork(tx, name);
    }
  }
}

function sendWork(tx: Transition, name: string): void {
  const { settings, state } = tx;
  const { version, stepsUntilDue, ranges, scheduleStride, rateFactor } = fragmentCursorOf(settings, state, 0, name);
  if (ranges === undefined) return;
  const schedule = { ...(scheduleStride && { scheduleStride }), ...(rateFactor && { rateFactor }) };
  const terms = { ...plannedOverlapOf(settings, state, name), ...schedule };
  tx.send(name, { kind: 'lease', version, stepsUntilDue, ranges, ...terms });
}

/** Makes an island reconnect and download the model, which ends its upload and tells it its ranges. */
function reload(tx: Transition, name: string): void {
  tx.island(name, { mustReload: true });
  if (!isConnected(tx.islandOf(name))) return;
  leave(tx, name, 'reconnects because its work has changed', 'connection-lost');
  tx.effect({ kind: 'disconnect', island: name });
}

/** Revokes the work that keeps idle islands from finishing the run. A hand-over also keeps the order of the data. */
function reclaimWork(tx: Transition): void {
  const { settings, state } = tx;
  const work = state.work!;
  const isAllAssigned = unassignedSteps(settings, work) === 0;
  if ((!isAllAssigned && settings.handsOver !== true) || hasArrivedLate(state.fragments[0]!)) return;
  const { idle } = work;
  const isTimedOut =
    isAllAssigned && idle !== undefined && tx.nowMs - idle.sinceMs >= timeoutMs(tx) * 2 ** idle.timeouts;
  const { size: training } = state.islands.training;
  if (!isTimedOut && work.waiting.size < training) return;
  if (waitingIslands(tx).length < Math.max(1, isTimedOut ? 1 : training)) return;
  for (const name of new Set([...keysOf(work.leases), ...keysOf(work.late)])) {
    const island = tx.islandOf(name);
    const isUploading = canUpload(island) && island.due[0] !== null && island.missed === 0;
    // An island that was just told to reload is on its way back.
    if (isTimedOut || !(isUploading || (island.follows !== 'ranges' && isReturning(tx, name)))) revoke(tx, name);
  }
  if (isTimedOut) change(tx, { idle: { sinceMs: tx.nowMs, timeouts: idle.timeouts + 1 } });
}

function isReturning(tx: Transition, name: string): boolean {
  const { status, mustReload } = tx.islandOf(name);
  return status === 'joining' || mustReload === true;
}

/** The remaining work may take this many rounds while other islands are idle. */
const TIMEOUT_ROUNDS = 4;

function timeoutMs({ settings, state }: Transition): number {
  const roundMs = currentPlan(settings, state)?.roundMs ?? state.work!.roundMs ?? settings.gatherMs;
  return Math.max(settings.leaseMs, 1_000 * settings.outer.graceS, TIMEOUT_ROUNDS * roundMs);
}

function revoke(tx: Transition, name: string): void {
  const island = tx.islandOf(name);
  revokeWork(tx, name);
  revokeWork(tx, name, 'late');
  if (island.status === 'training') {
    tx.island(name, { overdue: true });
    leaveIdle(tx, name);
  } else tx.island(name, { due: [null] });
  // An update that is still on its way would be taken for the work of the island's next round.
  if (island.missed > 0 || has(lateOf(tx.state.fragments[0]!), name)) {
    forgetLate(tx, name);
    reload(tx, name);
  } else if (canUpload(island)) sendWork(tx, name);
}

/** After a coordinator restart. Assigned work stays, so that islands keep the steps of their round. */
export function resumeWork(tx: Transition): void {
  const { settings, state } = tx;
  if (settings.dataOrder !== undefined && state.dataOrder !== 'changed') {
    const hasChanged = state.merges > 0 && changedKeyOf(state.dataOrder, settings.dataOrder) !== undefined;
    tx.update({ dataOrder: hasChanged ? 'changed' : settings.dataOrder });
  }
  if (settings.work === undefined) return state.work && tx.update({ work: undefined });
  const work = state.work ?? inheritedWork(tx);
  // Late updates were held only in memory.
  const { free } = withoutAssignedWork({ ...work, leases: emptyMap });
  tx.update({ work: { ...work, free, late: emptyMap, waiting: emptyMap, idle: undefined } });
  // The user has shortened the run to less than it has merged. No further merge would take it to its last step.
  if (work.doneSteps >= (settings.work.totalSteps ?? Number.POSITIVE_INFINITY) && runStepOf(state) < settings.steps)
    tx.fragment(0, { runStep: settings.steps, progress: settings.steps, nextStep: settings.steps });
}

/** The ledger of a run that began without one, as version 0.4.0 handed over. Several islands may have left gaps. */
function inheritedWork({ settings, state }: Transition): WorkState {
  const steps = runStepOf(state) * settings.expectedIslands;
  const isExact = steps === 0 || (settings.handsOver === true && state.islands.all.size === 1);
  return { ...newWork(steps), ...(!isExact && { substituted: { steps, first: 0 } }) };
}
