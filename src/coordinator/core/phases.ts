import { countFragments, isMomentum } from '../../outer/shared-momentum.ts';
import { isAnyoneExpectedBack } from './absence.ts';
import { beginCheckpoint, waitsForIslands } from './checkpoint.ts';
import { startingAt, UNKNOWN_PACE } from './claims.ts';
import { advanceEvaluation, beginEvaluation, passEvaluation, wakeEvaluation } from './evaluation.ts';
import { present } from './membership.ts';
import { advanceFragments } from './merging.ts';
import { emptyMap, has, keysOf } from './persistent-map.ts';
import { pullFor } from './pull.ts';
import { emptyRoster } from './roster.ts';
import { isPicked, pickRound, waitForTurn } from './sampling.ts';
import { countTraining, firstDue, training } from './schedule.ts';
import type { Phase, RunSettings, RunState } from './state.ts';
import { isOver, runStepOf } from './state.ts';
import {
  isMerging,
  isStopping,
  isUnsettled,
  settle,
  validateBeforeStop,
  waitsForValidation,
  whyComplete,
} from './stop-rules.ts';
import { NEVER_MS, type Transition } from './transition.ts';

/**
 * The phases of a run: gathering → measuring (initial validation) → training ⇄ paused → concluding → finished.
 * A stop request ends a run as interrupted; a run without islands ends as failed.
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

/** Handles an island that has loaded the model and its data. */
export function islandReady(step: Transition, name: string, claimed: string | null): void {
  const { expected, paces, status, joins } = step.islandOf(name);
  // A repeated `ready` would reset the timing that bounds the island's claims.
  if (status !== 'joining') return;
  const midway = step.state.phase === 'training' || step.state.phase === 'paused' || step.state.phase === 'concluding';
  // Restored work counts only when the whole run resumes from that checkpoint.
  const restored = claimed === step.state.restore && !midway ? claimed : null;
  step.island(name, {
    status: 'training',
    paces: paces.map((pace, index) => {
      // Restored work predates this process, so elapsed time cannot bound it.
      if (restored !== null) return { ...UNKNOWN_PACE, stepsPerMs: pace.stepsPerMs };
      return midway && !expected[index] ? startingAt(pace, step.nowMs) : pace;
    }),
    expected: midway ? expected : expected.map(() => true),
    due: expected.map(() => null),
  });
  // Only a first join extends the wait for other islands: in a large run, some island is always reconnecting.
  if (step.state.phase !== 'gathering' || joins === 1) step.update({ aloneSinceMs: null });
  wakeEvaluation(step);
  const entered = expected.some(Boolean) ? 'continues where it left off' : 'joined; contributes from the next merge';
  const reason = restored === null ? (midway ? entered : 'ready') : `restored ${restored}`;
  step.record({ kind: 'island', island: name, status: 'training', reason });
  if (step.state.phase !== 'training' && step.state.phase !== 'paused') return;
  if (!isPicked(step, 0, name)) return waitForTurn(step, 0, name);
  step.send(name, { kind: 'start' });
  for (const index of step.state.fragments.keys()) {
    for (const feature of step.features) feature.rejoined?.(step, index, name);
    const fragment = step.state.fragments[index]!;
    const { stage } = fragment;
    if (stage.kind !== 'pulling' || !has(stage.asked, name) || has(stage.arrived, name)) continue;
    const pull = pullFor(fragment, index, step.islandOf(name));
    if (pull !== undefined) step.send(name, pull);
  }
}

/** Takes every phase change, merge and checkpoint step that the state now allows. */
export function advance(step: Transition): void {
  advanceEvaluation(step);
  switch (step.state.phase) {
    case 'gathering':
      gather(step);
      break;
    case 'measuring':
      checkQuorum(step);
      if (step.state.evaluation === null) begin(step);
      break;
    case 'training':
    case 'paused': {
      checkQuorum(step);
      if (advanceFragments(step)) afterMerge(step);
      const why = whyComplete(step);
      if (why !== null) {
        enter(step, 'concluding', hasValidation(step) ? `${why}; validating the result` : why);
        if (!isUnsettled(step)) beginEvaluation(step, 'after');
      }
      break;
    }
    case 'concluding':
      checkQuorum(step);
      if (isUnsettled(step)) settle(step);
      else if (step.state.evaluation === null && !isStopping(step)) conclude(step);
      break;
    default:
      break;
  }
  if (step.state.stopRequested && !isOver(step.state.phase)) interrupt(step);
  finishCheckpoint(step);
}

function gather(step: Transition): void {
  const ready = countTraining(step.state);
  const waited = step.state.aloneSinceMs === null ? 0 : step.nowMs - step.state.aloneSinceMs;
  if (step.state.aloneSinceMs === null) step.update({ aloneSinceMs: step.nowMs });
  const { expectedIslands, awaitedIslands = expectedIslands, gatherMs, leaseMs } = step.settings;
  const { returning } = step.state;
  const { training: there } = step.state.islands;
  const back = returning.length > 0 && ready >= returning.length && returning.every((name) => has(there, name));
  const timeoutMs = returning.length > 0 && ready > 0 ? leaseMs : gatherMs;
  // Away islands are not awaited.
  if (!back && ready + step.state.islands.away.size < awaitedIslands && waited < timeoutMs) return;
  if (ready === 0 && isAnyoneExpectedBack(step.state, step.nowMs)) return;
  if (ready === 0) return fail(step, `no island joined within ${step.settings.gatherMs / 1000} s`);
  if (step.state.firstLoss !== null || step.state.merges > 0 || !hasValidation(step)) return begin(step);
  enter(step, 'measuring', `${ready} of ${awaitedIslands} islands are ready; validating the initial model`);
  beginEvaluation(step, 'before');
}

function begin(step: Transition): void {
  const islands = countTraining(step.state);
  enter(step, 'training', `${islands} ${islands === 1 ? 'island trains' : 'islands train'}`);
  step.update({ aloneSinceMs: null, trainingSinceMs: step.nowMs });
  if (step.settings.outer.sampling !== undefined) pickRound(step, 0);
  for (const { name, paces } of training(step.state)) {
    step.island(name, {
      paces: paces.map((pace) => (pace.workSinceMs === null ? pace : startingAt(pace, step.nowMs))),
    });
    if (isPicked(step, 0, name)) step.send(name, { kind: 'start' });
    else waitForTurn(step, 0, name);
  }
}

/** Starts a validation or a checkpoint if one is scheduled after this merge. */
export function afterMerge(step: Transition): void {
  const { outer } = step.settings;
  // A momentum merge does not change the model, and is not counted.
  if (step.effects.some((effect) => effect.kind === 'merge' && isMomentum(outer, effect.fragment))) return;
  const merges = step.state.merges - (step.state.fragments[outer.fragments]?.version ?? 0);
  passEvaluation(step);
  if (whyComplete(step) !== null || runStepOf(step.state) >= step.settings.steps) return;
  const floor = minRounds(step);
  const every = (rounds: number): boolean => merges % (Math.max(rounds, floor) * outer.fragments) === 0;
  if (every(step.settings.evaluation.everyMerges) && step.state.evaluation === null) beginEvaluation(step, 'during');
  if (every(step.settings.checkpointEveryMerges) && !step.state.stopRequested) beginCheckpoint(step, false);
}

/**
 * With asynchronous merges, the minimum number of merges between validations: about a quarter of the islands, or they
 * would do little but validate. A power of two changes rarely, so its multiples are reached.
 */
const minRounds = ({ settings, state }: Transition): number =>
  settings.outer.pull === 'due' ? 2 ** Math.max(0, Math.ceil(Math.log2(countTraining(state) / 4))) : 1;

/** Whether the run has a model to validate. */
const hasValidation = ({ settings }: Transition): boolean => settings.evaluation.parts > 0;

/** Pauses the run while it is below quorum, and fails it if no island returns in time. */
function checkQuorum(step: Transition): void {
  const { quorum, secureAggregation } = step.settings.outer;
  const there = countTraining(step.state);
  const needed = Math.max(quorum === 'all' ? 1 : quorum, secureAggregation?.minSites ?? 0);
  const hasQuorum = there >= needed;
  const { phase } = step.state;
  if (phase === 'training' && !hasQuorum)
    enter(
      step,
      'paused',
      there === 0 ? describeEmptyRun(step.state) : `below quorum: ${there} of ${needed} islands are connected`,
    );
  if (phase === 'paused' && hasQuorum) enter(step, 'training', 'quorum reached again');
  if (there > 0) return;
  if (isAnyoneExpectedBack(step.state, step.nowMs)) {
    if (step.state.aloneSinceMs !== null) step.update({ aloneSinceMs: null });
    return;
  }
  if (step.state.aloneSinceMs === null) step.update({ aloneSinceMs: step.nowMs });
  else if (step.nowMs - step.state.aloneSinceMs >= step.settings.gatherMs) {
    fail(step, `no island came back within ${step.settings.gatherMs / 1000} s`);
  }
}

const describeEmptyRun = ({ islands }: RunState): string =>
  islands.away.size === 0
    ? 'no island is connected'
    : `no island is training; paused by their owners' policies and expected back: ${islands.away.size}`;

/** Finishes the run after a final checkpoint, from which it can be extended. */
function conclude(step: Transition): void {
  if (step.state.checkpoint !== null) return;
  if (step.state.checkpointMerges !== step.state.merges) return beginCheckpoint(step, false);
  const { lastLoss } = step.state;
  const result = lastLoss === null ? 'no island has validated the model' : `validation loss ${lastLoss.toFixed(4)}`;
  enter(step, 'finished', hasValidation(step) ? result : 'all requested statistics are aggregated');
  end(step, 'finished', 'the stop rule is met');
}

/** Handles a stop request: waits for merges in progress, writes a checkpoint, and stops all islands. */
function interrupt(step: Transition): void {
  const { checkpoint, evaluation, phase } = step.state;
  if (isStopping(step) && (phase !== 'concluding' || isUnsettled(step) || evaluation !== null)) return;
  if ((phase === 'training' || phase === 'paused') && isMerging(step)) return;
  if (phase === 'gathering' || phase === 'measuring') {
    enter(step, 'interrupted', 'stopped before training began');
    return end(step, 'interrupted', 'stopped before training began');
  }
  if (checkpoint !== null) return;
  beginCheckpoint(step, true);
  validateBeforeStop(step);
}

function finishCheckpoint(step: Transition): void {
  const { checkpoint } = step.state;
  if (checkpoint === null || isOver(step.state.phase)) return;
  if (waitsForIslands(step, checkpoint) || waitsForValidation(step, checkpoint)) return;
  const { id, merges } = checkpoint;
  const missing = keysOf(checkpoint.waiting);
  step.update({ checkpoint: null, committed: { id, merges, missing } });
  step.effect({ kind: 'commit', checkpoint: id, missing });
  step.record({ kind: 'checkpoint', checkpoint: id, runStep: runStepOf(step.state), missing });
  if (checkpoint.thenStop) {
    enter(step, 'interrupted', `stopped; checkpoint ${checkpoint.id} is complete`);
    end(step, 'interrupted', `checkpoint ${checkpoint.id}`);
  } else if (step.state.stopRequested) interrupt(step);
}

function fail(step: Transition, reason: string): void {
  enter(step, 'failed', reason);
  end(step, 'failed', reason);
}

export function end(step: Transition, status: 'finished' | 'interrupted' | 'failed', reason: string): void {
  for (const { name } of present(step.state)) step.send(name, { kind: 'stop', reason: status });
  step.effect({ kind: 'end', status, reason });
}

export function enter(step: Transition, phase: Phase, reason: string): void {
  step.update({ phase });
  step.record({ kind: 'phase', phase, reason });
}
