import { countFragments, isMomentum } from '../../../exchange/outer/shared-momentum.ts';
import { restoredReason } from '../../../exchange/protocol/released-sentences.ts';
import { blamesIslands, describeDivergence, isHalted, isRestored, recoverFromSpike } from '../faults/index.ts';
import { joinOpenPulls, waitsWithoutIslands } from '../membership/absence.ts';
import { connectedIslands, dismissSuspended } from '../membership/membership.ts';
import { markNewcomer } from '../membership/newcomers.ts';
import { emptyRoster, islandOf } from '../membership/roster.ts';
import { isPicked, pickRound, waitForTurn } from '../membership/sampling.ts';
import { startingAt, UNKNOWN_PACE } from '../merge/claims.ts';
import { advanceFragments } from '../merge/merging.ts';
import { pullFor } from '../merge/pull.ts';
import { reportExamples } from '../merge/weights.ts';
import { emptyMap, has, keysOf } from '../persistent-map.ts';
import { countTraining, firstDue, trainingIslands } from '../schedule/schedule.ts';
import { isOver, type Phase, type RunSettings, type RunState, runStepOf } from '../state.ts';
import { NEVER_MS, type Transition } from '../transition.ts';
import { advanceEvaluation, beginEvaluation, overtakeEvaluation, wakeEvaluation } from '../validation/evaluation.ts';
import { askArrivals, backUpEvaluators } from '../validation/evaluation-requests.ts';
import { newWork } from '../work/work-ledger.ts';
import { beginCheckpoint, waitsForIslands } from './checkpoint.ts';
import { isResumedAfterStop, isStillWaiting } from './gathering.ts';
import { isCheckpointDue, isValidationDue, noteBeginning, noteCheckpointTime } from './intervals.ts';
import {
  isEpsilonSpent,
  isMerging,
  isStopping,
  isUnsettled,
  settle,
  validateBeforeStop,
  waitsForValidation,
  whyComplete,
} from './stop-rules.ts';

/**
 * The phases of a run: gathering → measuring (initial validation) → training ⇄ paused → concluding → finished.
 * A run that has merged unverified work stays in `concluding` until the checks are done.
 * A stop request ends a run as interrupted; a run that diverges or has no islands ends as failed. A run whose last
 * island is suspended pauses.
 */

/** The state of a new run. Fragments are staggered over the first H steps. */
export function initialState(settings: RunSettings): RunState {
  const { startSteps } = settings.outer;
  const fragments = countFragments(settings.outer);
  return {
    phase: 'gathering',
    aloneSinceMs: null,
    islands: emptyRoster(fragments),
    returning: [],
    fragments: Array.from({ length: fragments }, (_, p) => ({
      ...(isMomentum(settings.outer, p) ? { isMomentum: true } : {}),
      version: 0,
      runStep: 0,
      progress: 0,
      nextStep: startSteps > 0 ? 1 : firstDue(settings, p, 0),
      lengths: [],
      pace: null,
      fastest: null,
      stage: { kind: 'open' },
    })),
    early: emptyMap,
    earlyFromMs: NEVER_MS,
    merges: 0,
    mergedTokens: 0,
    mergedSteps: 0,
    ...(settings.dataOrder && { dataOrder: settings.dataOrder }),
    ...(settings.work && { work: newWork() }),
    ...(settings.limitsIslands ? { limitsIslands: true } : {}),
    trainedMs: 0,
    trainingSinceMs: null,
    mergedAtMs: 0,
    evaluations: 0,
    evaluation: null,
    evaluateMs: null,
    partTokens: [],
    firstLoss: null,
    lastLoss: null,
    firstAccuracy: null,
    lastAccuracy: null,
    lastLossMerges: 0,
    checkpoints: 0,
    checkpoint: null,
    checkpointMerges: 0,
    committed: null,
    banned: emptyMap,
    stopRequested: false,
    restore: null,
  };
}

export function islandReady(tx: Transition, name: string, claimed: string | null, examples?: number): void {
  const { expected, paces, status, joins } = tx.islandOf(name);
  // Ignore a repeated `ready`: it would reset the timer that limits how many steps the island can claim.
  if (status !== 'joining') return;
  reportExamples(tx, name, examples);
  const midway = tx.state.phase === 'training' || tx.state.phase === 'paused' || tx.state.phase === 'concluding';
  // An island's restored checkpoint counts only when the whole run resumes from that checkpoint.
  const restored = claimed === tx.state.restore && !midway ? claimed : null;
  tx.island(name, {
    status: 'training',
    paces: paces.map((pace, index) => {
      // Restored steps were trained before this process started, so elapsed time cannot bound their count.
      if (restored !== null) return { ...UNKNOWN_PACE, stepsPerMs: pace.stepsPerMs };
      return midway && !expected[index] ? startingAt(pace, tx.nowMs) : pace;
    }),
    expected: midway ? expected : expected.map(() => true),
    due: expected.map(() => null),
  });
  if (midway && !expected.some(Boolean)) markNewcomer(tx, name);
  // Only a first join extends the wait for other islands: in a large run, some island is always reconnecting.
  const isFirstBack = countTraining(tx.state) === 1 && isResumedAfterStop(tx.settings, tx.state);
  if (tx.state.phase !== 'gathering' || joins === 1 || isFirstBack) tx.update({ aloneSinceMs: null });
  wakeEvaluation(tx);
  const entered = expected.some(Boolean) ? 'continues where it left off' : 'joined; contributes from the next merge';
  const reason = restored === null ? (midway ? entered : 'ready') : restoredReason(restored);
  if (tx.features.some((feature) => feature.holdsBack?.(tx, name))) return;
  tx.record({ kind: 'island', island: name, status: 'training', reason });
  backUpEvaluators(tx, name);
  if (tx.state.phase !== 'training' && tx.state.phase !== 'paused') return;
  if (isHalted(tx) || !isPicked(tx, 0, name)) return waitForTurn(tx, 0, name);
  tx.send(name, { kind: 'start' });
  for (const index of tx.state.fragments.keys()) {
    for (const feature of tx.features) feature.rejoined?.(tx, index, name);
    const fragment = tx.state.fragments[index]!;
    const { stage } = fragment;
    if (stage.kind !== 'pulling' || !has(stage.asked, name) || has(stage.arrived, name)) continue;
    const pull = pullFor(fragment, index, tx.islandOf(name));
    if (pull !== undefined) tx.send(name, pull);
  }
  // An island that disconnected during a pause returns like one that stayed connected.
  if (tx.islandOf(name).wasPaused === true) joinOpenPulls(tx, name);
}

/** Takes every phase change, merge and checkpoint step that the state now allows. */
export function advance(tx: Transition): void {
  for (const feature of tx.features) feature.beforeAdvance?.(tx);
  advanceEvaluation(tx);
  dismissSuspended(tx);
  if (tx.state.divergence?.isFatal === true) {
    if (tx.state.verification === undefined) return answerDivergence(tx);
    // Unverified work may have caused the divergence. If verification refutes that work, a rollback undoes it.
    if (tx.state.verification === 'due') beginVerification(tx);
  }
  switch (tx.state.phase) {
    case 'gathering':
      gather(tx);
      break;
    case 'measuring':
      checkQuorum(tx);
      if (tx.state.evaluation === null) begin(tx);
      break;
    case 'training':
    case 'paused': {
      if (isHalted(tx)) break;
      checkQuorum(tx);
      if (advanceFragments(tx)) afterMerge(tx);
      const why = whyComplete(tx);
      if (why !== null && !tx.features.some((feature) => feature.delaysEnd?.(tx))) {
        enterPhase(tx, 'concluding', hasValidation(tx) ? `${why}; validating the result` : why);
        if (!isUnsettled(tx)) beginEvaluation(tx, 'after');
      }
      break;
    }
    case 'concluding':
      // Verification needs no island.
      if (tx.state.verification === 'running') break;
      checkQuorum(tx);
      if (isUnsettled(tx)) settle(tx);
      else if (tx.state.evaluation === null && !isStopping(tx)) conclude(tx);
      break;
    default:
      break;
  }
  if (tx.state.stopRequested && !isOver(tx.state.phase)) interrupt(tx);
  finishCheckpoint(tx);
  for (const feature of tx.features) feature.afterAdvance?.(tx);
  askArrivals(tx);
}

/** A suspended island must receive the reason before the rollback disconnects it. */
function answerDivergence(tx: Transition): void {
  if (tx.state.divergence?.recovery === 'running') return;
  // A hidden cause pauses the run for its owner, who could not resume it without privacy budget.
  const cannotResume = tx.state.divergence?.blame === 'hidden' && isEpsilonSpent(tx.settings.outer, tx.state);
  if (cannotResume || !recoverFromSpike(tx)) return failAsDiverged(tx);
  dismissSuspended(tx);
  tx.effect({ kind: 'recover' });
}

const HALTED =
  'the secure sum hides which site caused the spike, and the run has returned to its best model. Remove the faulty site or lower the learning rates, and raise stop.steps by the undone steps; then stop and resume the run';
const NOISE_HINT = '. If the privacy noise is the cause, start a new run with a lower outer.differentialPrivacy.clip';

function gather(tx: Transition): void {
  if (isHalted(tx)) {
    enterPhase(tx, 'paused', HALTED + (tx.settings.outer.differentialPrivacy === undefined ? '' : NOISE_HINT));
    return beginCheckpoint(tx, false);
  }
  const ready = countTraining(tx.state);
  if (ready === 0 && isLeftEmptyByRollback(tx.state)) {
    tx.update({ trainingSinceMs: tx.nowMs });
    return enterPhase(tx, 'paused', describeEmptyRun(tx.state));
  }
  const waited = tx.state.aloneSinceMs === null ? 0 : tx.nowMs - tx.state.aloneSinceMs;
  if (tx.state.aloneSinceMs === null) tx.update({ aloneSinceMs: tx.nowMs });
  const { expectedIslands, awaitedIslands = expectedIslands } = tx.settings;
  const { returning } = tx.state;
  const { training: there } = tx.state.islands;
  const back = returning.length > 0 && ready >= returning.length && returning.every((name) => has(there, name));
  // Do not wait for islands that their owner's policy has paused.
  const isLacking = !back && ready + tx.state.islands.away.size < awaitedIslands;
  if (isLacking && isStillWaiting(tx.settings, tx.state, waited)) return;
  if (ready === 0 && waitsWithoutIslands(tx.settings, tx.state, tx.nowMs)) return;
  if (ready === 0) return fail(tx, `no island joined within ${tx.settings.gatherMs / 1000} s`);
  if (tx.state.firstLoss !== null || tx.state.merges > 0 || !hasValidation(tx)) return begin(tx);
  enterPhase(tx, 'measuring', `${ready} of ${awaitedIslands} islands are ready; validating the initial model`);
  beginEvaluation(tx, 'before');
}

/** After such a rollback no island will reconnect, so the first island that joins can train at once. */
const isLeftEmptyByRollback = (state: RunState): boolean =>
  isRestored(state) && state.returning.length === 0 && (state.suspended?.size ?? 0) > 0;

function begin(tx: Transition): void {
  const islands = countTraining(tx.state);
  enterPhase(tx, 'training', `${islands} ${islands === 1 ? 'island trains' : 'islands train'}`);
  tx.update({ aloneSinceMs: null, trainingSinceMs: tx.nowMs });
  if (tx.settings.outer.sampling !== undefined) pickRound(tx, 0);
  for (const { name, paces } of trainingIslands(tx.state)) {
    tx.island(name, {
      paces: paces.map((pace) => (pace.workSinceMs === null ? pace : startingAt(pace, tx.nowMs))),
    });
    if (isPicked(tx, 0, name)) tx.send(name, { kind: 'start' });
    else waitForTurn(tx, 0, name);
  }
}

/** Starts a validation or a checkpoint if one is scheduled after this merge. */
export function afterMerge(tx: Transition): void {
  const { outer } = tx.settings;
  // A merge of shared optimizer momentum does not change the model, so it does not count as a merge.
  if (tx.effects.some((effect) => effect.kind === 'merge' && isMomentum(outer, effect.fragment))) return;
  overtakeEvaluation(tx);
  if (whyComplete(tx) !== null || runStepOf(tx.state) >= tx.settings.steps) return;
  if (isValidationDue(tx) && tx.state.evaluation === null) {
    noteBeginning(tx, 'validation');
    beginEvaluation(tx, 'during');
  }
  if (!isCheckpointDue(tx) || tx.state.stopRequested) return;
  // Replacing a pending checkpoint could keep all from completing. The skipped one still takes its number, so that an
  // ID means the same merge when the log of an earlier release is replayed.
  if (tx.state.checkpoint !== null) return tx.update({ checkpoints: tx.state.checkpoints + 1 });
  noteBeginning(tx, 'checkpoint');
  beginCheckpoint(tx, false);
}

const hasValidation = ({ settings }: Transition): boolean => settings.evaluation.parts > 0;

/** Pauses the run while it is below quorum, and fails it if no island returns in time. */
function checkQuorum(tx: Transition): void {
  const { quorum, secureAggregation } = tx.settings.outer;
  const there = countTraining(tx.state);
  const needed = Math.max(quorum === 'all' ? 1 : quorum, secureAggregation?.minSites ?? 0);
  const hasQuorum = there >= needed;
  const { phase } = tx.state;
  if (phase === 'training' && !hasQuorum)
    enterPhase(
      tx,
      'paused',
      there === 0 ? describeEmptyRun(tx.state) : `below quorum: ${there} of ${needed} islands are connected`,
    );
  if (phase === 'paused' && hasQuorum) enterPhase(tx, 'training', 'quorum reached again');
  if (there > 0) return;
  const { suspended, divergence, checkpoint, checkpointMerges, merges, stopRequested } = tx.state;
  // A rollback deletes checkpoints, and the run may now wait for days.
  const isSound = (suspended?.size ?? 0) > 0 && divergence?.high === undefined && !divergence?.isFatal;
  if (isSound && tx.state.phase === 'paused' && checkpoint === null && checkpointMerges !== merges && !stopRequested)
    beginCheckpoint(tx, false);
  if (waitsWithoutIslands(tx.settings, tx.state, tx.nowMs)) {
    if (tx.state.aloneSinceMs !== null) tx.update({ aloneSinceMs: null });
    return;
  }
  if (tx.state.aloneSinceMs === null) tx.update({ aloneSinceMs: tx.nowMs });
  else if (tx.nowMs - tx.state.aloneSinceMs >= tx.settings.gatherMs) {
    fail(tx, `no island came back within ${tx.settings.gatherMs / 1000} s`);
  }
}

const describeEmptyRun = ({ islands }: RunState): string =>
  islands.away.size === 0
    ? 'no island is connected'
    : keysOf(islands.away).some((name) => islandOf(islands, name)!.rest?.isStandby === true)
      ? 'the run passes to another island'
      : `no island is training; paused by energy policies or schedules, and expected back: ${islands.away.size}`;

/** Finishes the run after a final checkpoint, from which it can be extended. */
function conclude(tx: Transition): void {
  if (tx.state.checkpoint !== null) return;
  if (tx.state.checkpointMerges !== tx.state.merges) return beginCheckpoint(tx, false);
  if (tx.state.verification !== undefined) return beginVerification(tx);
  // The run was resumed after a divergence, and no validation has shown a recovery.
  if (tx.state.divergence?.diverged !== undefined) return failAsDiverged(tx);
  enterPhase(tx, 'finished', describeResult(tx));
  endRun(tx, 'finished', 'the stop rule is met');
}

/** Islands stay connected: they answer the last challenges, and train again after a rollback. */
export function beginVerification(tx: Transition): void {
  tx.update({ verification: 'running' });
  enterPhase(tx, 'concluding', 'verifying the work of rented islands');
  for (const { name } of trainingIslands(tx.state)) tx.send(name, { kind: 'wait' });
  tx.effect({ kind: 'verify' });
}

function describeResult(tx: Transition): string {
  const { lastLoss, rl } = tx.state;
  if (rl?.last !== undefined) return `held-out reward ${rl.last.reward.toFixed(3)} at step ${rl.last.runStep}`;
  if (!hasValidation(tx))
    return tx.settings.outer.secureAggregation?.whole === true
      ? 'all requested statistics are aggregated'
      : 'validation is off';
  if (lastLoss === null) return 'no island has validated the model';
  const by = blamesIslands(tx) && tx.state.lastValidation?.evaluators.length === 1 ? ', according to one island' : '';
  return `validation loss ${lastLoss.toFixed(4)}${tx.settings.evaluation.hasReference ? ' at the sites' : by}`;
}

/** Handles a stop request: waits for merges in progress, writes a checkpoint, and stops all islands. */
function interrupt(tx: Transition): void {
  const { checkpoint, evaluation, phase } = tx.state;
  if (isStopping(tx) && (phase !== 'concluding' || isUnsettled(tx) || evaluation !== null)) return;
  if ((phase === 'training' || phase === 'paused') && isMerging(tx)) return;
  if (phase === 'gathering' || phase === 'measuring') {
    const reason = `stopped before training ${tx.state.merges === 0 ? 'began' : 'resumed'}`;
    enterPhase(tx, 'interrupted', reason);
    return endRun(tx, 'interrupted', reason);
  }
  if (checkpoint !== null) return;
  beginCheckpoint(tx, true);
  validateBeforeStop(tx);
}

function finishCheckpoint(tx: Transition): void {
  const { checkpoint } = tx.state;
  if (checkpoint === null || isOver(tx.state.phase)) return;
  if (waitsForIslands(tx, checkpoint) || waitsForValidation(tx, checkpoint)) return;
  const { id, merges } = checkpoint;
  const missing = keysOf(checkpoint.waiting);
  tx.update({ checkpoint: null, committed: { id, merges, missing } });
  noteCheckpointTime(tx, tx.nowMs - checkpoint.sinceMs);
  tx.effect({ kind: 'commit', checkpoint: id, missing });
  tx.record({ kind: 'checkpoint', checkpoint: id, runStep: runStepOf(tx.state), missing });
  if (checkpoint.thenStop) {
    enterPhase(tx, 'interrupted', `stopped; checkpoint ${checkpoint.id} is complete`);
    endRun(tx, 'interrupted', `checkpoint ${checkpoint.id}`);
  } else if (tx.state.stopRequested) interrupt(tx);
}

function fail(tx: Transition, reason: string): void {
  enterPhase(tx, 'failed', reason);
  endRun(tx, 'failed', reason);
}

function failAsDiverged(tx: Transition): void {
  const { diverged, best } = tx.state.divergence!;
  fail(tx, describeDivergence(diverged!, best));
}

export function endRun(tx: Transition, status: 'finished' | 'interrupted' | 'failed', reason: string): void {
  for (const { name } of connectedIslands(tx.state)) tx.send(name, { kind: 'stop', reason: status });
  tx.effect({ kind: 'end', status, reason });
}

export function enterPhase(tx: Transition, phase: Phase, reason: string): void {
  tx.update({ phase });
  tx.record({ kind: 'phase', phase, reason });
}
