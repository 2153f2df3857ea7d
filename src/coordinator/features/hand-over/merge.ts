import type { Event } from '../../core/events.ts';
import {
  type HandOverEvent,
  type HandOverState,
  NO_HAND_OVERS,
  type Turn,
} from '../../core/feature-state/hand-over-state.ts';
import { canUpload, islandOf, trainingNames } from '../../core/membership/roster.ts';
import { startingAt } from '../../core/merge/claims.ts';
import { keysOf } from '../../core/persistent-map.ts';
import { type Island, STANDBY } from '../../core/state.ts';
import { type MergeHooks, NEVER_MS, type Transition } from '../../core/transition.ts';
import { releaseEvaluation, wakeEvaluation } from '../../core/validation/evaluation.ts';
import { awaitWork } from '../../core/work/assign-work.ts';

/**
 * Decides which islands train a run that hands over (`outer.handOver`). The others are on standby: they have the model
 * and receive the merges, but take no steps. One takes over when the last training island has stopped and its work has
 * arrived. Further islands start with the run or at a merge, where the next round is divided among them.
 */

const stateOf = (tx: Transition): HandOverState => tx.state.handOver ?? NO_HAND_OVERS;
const change = (tx: Transition, changed: Partial<HandOverState>): void =>
  tx.update({ handOver: { ...stateOf(tx), ...changed } });
const turnOf = (tx: Transition, name: string): Turn | undefined =>
  stateOf(tx).turns.find(({ island }) => island === name);
const without = (names: readonly string[], name: string): readonly string[] => names.filter((each) => each !== name);

function setStage(tx: Transition, island: string, stage: Turn['stage']): void {
  change(tx, { turns: stateOf(tx).turns.map((turn) => (turn.island === island ? { island, stage } : turn)) });
}

export const handOverHooks: MergeHooks = {
  holdsBack(tx, name) {
    if (tx.settings.handsOver !== true) return false;
    if (sharesFirstRound(tx, name)) change(tx, { turns: [...stateOf(tx).turns, { island: name, stage: 'training' }] });
    const mayTrain = !stateOf(tx).relieved.includes(name) && (turnOf(tx, name) !== undefined || isVacantFor(tx, name));
    if (mayTrain) beginTurn(tx, name);
    else putOnStandby(tx, name);
    return !mayTrain;
  },

  // The steps of an island that was replaced would repeat those of its successor.
  takeDue: (tx, _, name) => tx.settings.handsOver === true && turnOf(tx, name) === undefined,

  beforeAdvance(tx) {
    if (tx.settings.handsOver !== true) return;
    const { turns, vacantSinceMs } = stateOf(tx);
    if (tx.state.islands.training.size > 0)
      return vacantSinceMs === null ? undefined : change(tx, { vacantSinceMs: null });
    if (vacantSinceMs === null) change(tx, { vacantSinceMs: tx.nowMs });
    for (const { island, stage } of turns) if (stage === 'training' && canUpload(tx.islandOf(island))) stop(tx, island);
    const [next] = candidates(tx);
    if (next === undefined || tx.state.stopRequested || !isVacantFor(tx, next)) return;
    leaveStandby(tx, next, 'takes over');
    beginTurn(tx, next);
    if (tx.state.phase === 'training' || tx.state.phase === 'paused') tx.send(next, { kind: 'start' });
  },

  beforePlan(tx, contributions, runStep) {
    if (tx.settings.handsOver !== true) return;
    change(tx, {
      current: contributions.flatMap(({ island, steps }) => (steps > 0 ? [island] : [])),
      restarted: [],
    });
    const islands = chooseIslands(tx, tx.settings.steps - runStep);
    const [source] = stateOf(tx).current.filter((name) => islands.includes(name));
    // The request precedes the merged model, so the island answers it before its next step.
    if (source !== undefined && runStep < tx.settings.steps)
      tx.effect({ kind: 'back-up-optimizer', island: source, merges: tx.state.merges + 1 });
  },

  afterMerge(tx) {
    if (tx.settings.handsOver !== true) return;
    const islands = trainingNames(tx.state.islands);
    // An island that stops alone keeps its turn, because it may have steps left that overlapped this merge.
    if (islands.length === 0) return;
    const added = islands.filter((name) => turnOf(tx, name) === undefined);
    change(tx, { turns: islands.map((island) => ({ island, stage: 'training' })) });
    for (const name of added) {
      offerState(tx, name);
      tx.send(name, { kind: 'start' });
    }
  },
};

/** Before the run's first step there is no optimizer state to wait for. */
function sharesFirstRound(tx: Transition, name: string): boolean {
  const { maxIslands, relieved } = stateOf(tx);
  const { size } = tx.state.islands.training;
  const isWanted = size > 1 && size <= (maxIslands ?? size) && !relieved.includes(name);
  return tx.state.phase === 'measuring' && isWanted && turnOf(tx, name) === undefined;
}

/** Whether an island may take over: no other trains, has work on its way, or is likely to reconnect. */
function isVacantFor(tx: Transition, name: string): boolean {
  const { state, settings, nowMs } = tx;
  if (trainingNames(state.islands).some((other) => other !== name)) return false;
  const { turns, vacantSinceMs } = stateOf(tx);
  const mayReconnect = ({ name, status, left }: Island): boolean =>
    nowMs < (vacantSinceMs ?? nowMs) + settings.leaseMs &&
    (status === 'joining' ||
      (status === 'gone' &&
        (left === 'connection-lost' ||
          left === 'connected-again' ||
          (state.phase === 'gathering' && state.returning.includes(name)))));
  const isAwaited = ({ island, stage }: Turn): boolean => {
    const other = tx.islandOf(island);
    if (stage === 'training') return canUpload(other) || mayReconnect(other);
    return stage === 'stopping' || (canUpload(other) && other.due[0] !== null);
  };
  return state.fragments[0]!.stage.kind === 'open' && !turns.some((turn) => turn.island !== name && isAwaited(turn));
}

/** The islands on standby that may train, the one that has waited longest first. */
function candidates(tx: Transition): readonly string[] {
  const { relieved } = stateOf(tx);
  return keysOf(tx.state.islands.away)
    .map((name) => tx.islandOf(name))
    .filter(({ name, rest }) => rest?.isStandby === true && !relieved.includes(name))
    .sort((a, b) => a.rest!.sinceMs - b.rest!.sinceMs)
    .map(({ name }) => name);
}

/** At a merge: adds or removes islands to match the limit. @returns those that train the next round */
function chooseIslands(tx: Transition, stepsLeft: number): readonly string[] {
  const training = trainingNames(tx.state.islands);
  if (training.length === 0 || stepsLeft <= 0) return training.slice(0, 1);
  const max = Math.min(stepsLeft, stateOf(tx).maxIslands ?? Number.POSITIVE_INFINITY);
  const chosen = [...training, ...candidates(tx)].slice(0, max);
  for (const name of training.slice(max)) putOnStandby(tx, name);
  for (const name of chosen.slice(training.length)) leaveStandby(tx, name, 'joins to shorten the run');
  return chosen;
}

function beginTurn(tx: Transition, island: string): void {
  if (turnOf(tx, island) === undefined) change(tx, { turns: [{ island, stage: 'training' }] });
  else setStage(tx, island, 'training');
  offerState(tx, island);
}

function offerState(tx: Transition, island: string): void {
  const { current, restarted } = stateOf(tx);
  const isCurrent = current.includes(island);
  if (tx.state.merges === 0 || tx.state.phase === 'concluding' || (isCurrent && !restarted.includes(island))) return;
  tx.effect({ kind: 'load-optimizer', island, ifNewer: isCurrent });
}

function stop(tx: Transition, island: string): void {
  setStage(tx, island, 'stopping');
  tx.effect({ kind: 'relieve', island });
}

function putOnStandby(tx: Transition, name: string): void {
  const rest = { sinceMs: tx.nowMs, untilMs: NEVER_MS, connected: true, isStandby: true } as const;
  tx.island(name, { status: 'away', rest, overdue: false });
  releaseEvaluation(tx, name);
  tx.send(name, { kind: 'wait' });
  tx.send(name, { kind: 'standing', ...STANDBY });
  tx.record({ kind: 'island', island: name, status: 'away', reason: 'on standby' });
}

function leaveStandby(tx: Transition, name: string, reason: string): void {
  const { rest: _, ...island } = tx.islandOf(name);
  tx.put({
    ...island,
    status: 'training',
    paces: island.paces.map((pace) => startingAt(pace, tx.nowMs)),
    expected: [true],
    due: [null],
  });
  tx.update({ aloneSinceMs: null });
  awaitWork(tx, name);
  wakeEvaluation(tx);
  tx.record({ kind: 'island', island: name, status: 'training', reason });
}

export function handleHandOverEvent(tx: Transition, event: HandOverEvent): void {
  if (tx.settings.handsOver !== true) return;
  if (event.kind === 'islands-limited') {
    if (event.maxIslands !== stateOf(tx).maxIslands) change(tx, { maxIslands: event.maxIslands });
    return;
  }
  const { name } = event;
  if (event.kind === 'handed-over')
    return turnOf(tx, name)?.stage === 'stopping' ? setStage(tx, name, 'stopped') : undefined;
  const { relieved } = stateOf(tx);
  const island = islandOf(tx.state.islands, name);
  if (island === undefined || relieved.includes(name) === event.isRelieved) return;
  change(tx, { relieved: event.isRelieved ? [...relieved, name] : without(relieved, name) });
  if (!event.isRelieved || island.status !== 'training') return;
  putOnStandby(tx, name);
  stop(tx, name);
}

/** A new process has lost the optimizer state in its memory, and is no longer the one that the host relieved. */
export function noteNewProcess(tx: Transition, { island, holds }: Event & { readonly kind: 'joined' }): void {
  if (tx.state.handOver === undefined || holds.length > 0) return;
  const { current, restarted, relieved } = stateOf(tx);
  const others = without(restarted, island);
  change(tx, {
    relieved: without(relieved, island),
    restarted: current.includes(island) ? [...others, island] : others,
  });
}

/** After a coordinator restart, no upload is in progress, and earlier timestamps are meaningless. */
export function resumeHandOver(tx: Transition): void {
  if (tx.state.handOver === undefined) return;
  if (tx.settings.handsOver !== true) return tx.update({ handOver: undefined });
  change(tx, { vacantSinceMs: null, turns: stateOf(tx).turns.map(({ island }) => ({ island, stage: 'training' })) });
}
