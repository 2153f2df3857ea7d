import { innerRateFactor } from '../../../exchange/outer/elastic.ts';
import {
  countBatches,
  joinRanges,
  MAX_ASSIGNED_RANGES,
  type Ranges,
  sliceRanges,
} from '../../../exchange/protocol/ranges.ts';
import { trainingNames } from '../membership/roster.ts';
import { lateOf } from '../merge/late-updates.ts';
import { emptyMap, entriesOf, entryOf, has, mapFrom, withEntries, withEntry, withoutEntry } from '../persistent-map.ts';
import { currentPlan, plannedOverlapSteps } from '../schedule/round-state.ts';
import { countTraining, scheduledSteps } from '../schedule/schedule.ts';
import { divideSteps } from '../schedule/step-shares.ts';
import type { Island, MergedUpdate, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import {
  assignedWorkOf,
  completedSteps,
  isFromEarlierRound,
  takeBatches,
  unassignedSteps,
  withFreed,
  withSubstituted,
} from './work-ledger.ts';
import type { AssignedWork } from './work-state.ts';

/**
 * Assigns the batches of the run's one data order to islands, for one round at a time: the merge completes the batches
 * of each update, and frees all others. An island that has contributed first gets the rest of its last ranges again,
 * which it has prefetched, or has trained on during the merge. `features/work/` assigns between merges.
 */

/** Batches of the next round that an island learns in advance, so that it does not wait for data after a merge. */
const LOOK_AHEAD_STEPS = 32;

interface Request {
  readonly island: Island;
  readonly steps: number;
  /** The batches with which the ranges should begin. They are neither free nor assigned. */
  readonly kept: Ranges;
}

/**
 * Completes the work of a merged round, and assigns the next.
 *
 * @param before the state before the merge
 * @param receivers the islands that get the merged model
 */
export function assignNextRound(
  tx: Transition,
  before: RunState,
  updates: readonly MergedUpdate[],
  receivers: readonly string[],
): void {
  const updateOf = new Map(updates.map((update) => [update.island, update]));
  const isReceiver = new Set(receivers);
  const { version } = before.fragments[0]!;
  const pending = lateOf(tx.state.fragments[0]!);
  const late: [string, AssignedWork][] = [];
  const kept = new Map<string, Ranges>();
  const freed: Ranges[] = [];
  let { doneSteps, substituted } = before.work!;
  const held = [...entriesOf(before.work!.leases), ...entriesOf(before.work!.late)];
  for (const [i, [name, assigned]] of held.entries()) {
    const isCurrent = i < before.work!.leases.size;
    const update = isCurrent !== isFromEarlierRound(before, name) ? updateOf.get(name) : undefined;
    const askedAt = entryOf(pending, name)?.version;
    if (update === undefined && askedAt !== undefined && (askedAt === version) === isCurrent) {
      late.push([name, assigned]);
      continue;
    }
    const merged = update === undefined ? 0 : completedSteps(assigned, update);
    doneSteps += merged;
    if (assigned.follows === undefined)
      substituted = withSubstituted(substituted, sliceRanges(assigned.ranges, 0, merged));
    const keeps = merged > 0 && isCurrent && isReceiver.has(name) ? maxKeptSteps(tx.islandOf(name), assigned) : 0;
    if (isCurrent) kept.set(name, sliceRanges(assigned.ranges, merged, merged + keeps));
    freed.push(sliceRanges(assigned.ranges, merged + keeps));
  }
  const roundMs = tx.trainedMs - before.mergedAtMs;
  const work = withFreed({ ...before.work!, doneSteps, substituted }, freed.flat());
  tx.update({ work: { ...work, leases: emptyMap, late: mapFrom(late), waiting: emptyMap, idle: undefined, roundMs } });
  grant(
    tx,
    receivers.map((name) => requestOf(tx, tx.islandOf(name), kept.get(name) ?? [])),
  );
  for (const name of trainingNames(tx.state.islands))
    if (assignedWorkOf(tx.state, name) === undefined) leaveIdle(tx, name);
}

/** An island that has stopped keeps only what it may have trained on during the merge. */
const maxKeptSteps = ({ status, follows }: Island, { ranges, maxOverlapSteps }: AssignedWork): number =>
  status === 'training' && follows === 'ranges' ? countBatches(ranges) : maxOverlapSteps;

/** An island that follows ranges can get its work when it starts. Any other needs it with each version of the model. */
function requestOf({ settings, state }: Transition, island: Island, kept: Ranges): Request {
  const needsWork = island.status === 'training' || island.follows !== 'ranges';
  return { island, kept, steps: needsWork ? scheduledSteps(settings, state, 0, island.name) : countBatches(kept) };
}

/** Gives idle islands work for the round in progress, as far as any is left. */
export function assignWork(tx: Transition, names: readonly string[]): void {
  grant(
    tx,
    names.map((name) => requestOf(tx, tx.islandOf(name), [])),
  );
}

/** Queues a training island for work, unless it has some. */
export function awaitWork(tx: Transition, name: string): void {
  const { work } = tx.state;
  if (work === undefined || has(work.leases, name) || has(work.waiting, name)) return;
  tx.update({ work: { ...work, waiting: withEntry(work.waiting, name, true as const) } });
}

/** No work is left for this island, so the merge does not wait for it. */
export function leaveIdle(tx: Transition, name: string): void {
  awaitWork(tx, name);
  const { expected, due } = tx.islandOf(name);
  if (expected[0] === true || due[0] !== null) tx.island(name, { expected: [false], due: [null] });
}

export function revokeWork(tx: Transition, name: string, kind: 'leases' | 'late' = 'leases'): void {
  const work = tx.state.work!;
  const assigned = entryOf(work[kind], name);
  if (assigned !== undefined)
    tx.update({ work: { ...withFreed(work, assigned.ranges), [kind]: withoutEntry(work[kind], name) } });
}

function grant(tx: Transition, requests: readonly Request[]): void {
  let left = requests.reduce((sum, { kept }) => sum + countBatches(kept), unassignedSteps(tx.settings, tx.state.work!));
  const groups = Map.groupBy(requests, (request) => priorityOf(tx.state, request));
  const rounds = PRIORITIES.flatMap((priority) => {
    const fitted = fitInto(left, groups.get(priority) ?? []);
    left -= sumOfSteps(fitted);
    return fitted;
  });
  const extras = fitInto(
    left,
    rounds.map((request) => ({ ...request, steps: extraSteps(tx, request) })),
  );
  const lengths = rounds.map(({ steps }, i) => steps + extras[i]!.steps);
  const returned = rounds.flatMap(({ kept }, i) => sliceRanges(kept, lengths[i]!));
  // In the data order, the batches of every island's round precede all prefetched batches.
  const { work, taken } = takeBatches(withFreed(tx.state.work!, returned), [
    ...rounds.map(({ kept, steps }) => steps - countBatches(kept)),
    ...rounds.map(({ kept, steps }, i) => lengths[i]! - Math.max(steps, countBatches(kept))),
  ]);
  const advance = expectedAdvance(tx, rounds);
  const rateFactor = rateFactorOf(tx, rounds);
  let { waiting } = work;
  const granted: [string, AssignedWork][] = [];
  const unused: Ranges[] = [];
  for (const [i, { island, steps: asked, kept }] of rounds.entries()) {
    if (asked === 0) continue;
    const { name, follows } = island;
    const all = joinRanges([...sliceRanges(kept, 0, lengths[i]), ...taken[i]!, ...taken[rounds.length + i]!]);
    const ranges = all.slice(0, follows === 'offset' ? 1 : MAX_ASSIGNED_RANGES);
    unused.push(all.slice(ranges.length));
    const steps = Math.min(asked, countBatches(ranges));
    const maxOverlapSteps = Math.min(countBatches(ranges) - steps, overlapSteps(tx, island, steps));
    const schedule = { scheduleStride: (advance ?? asked) / asked, ...(rateFactor !== 1 && { rateFactor }) };
    granted.push([name, { ranges, steps, maxOverlapSteps, ...schedule, follows }]);
    waiting = withoutEntry(waiting, name);
  }
  tx.update({ work: { ...withFreed(work, unused.flat()), leases: withEntries(work.leases, granted), waiting } });
}

/** The last batches of a run go to the islands that will deliver them soonest. */
const PRIORITIES = ['punctual', 'delayed', 'absent'] as const;

function priorityOf({ fragments }: RunState, { island }: Request): (typeof PRIORITIES)[number] {
  const { name, status, overdue, downlink } = island;
  if (status !== 'training') return 'absent';
  return overdue === true || downlink !== undefined || has(lateOf(fragments[0]!), name) ? 'delayed' : 'punctual';
}

const sumOfSteps = (requests: readonly Request[]): number => requests.reduce((sum, { steps }) => sum + steps, 0);

/** Scales the requests down to `max` steps in all. With fewer steps than requests, the largest get one each. */
function fitInto(max: number, requests: readonly Request[]): readonly Request[] {
  if (sumOfSteps(requests) <= max) return requests;
  const served = requests
    .filter(({ steps }) => steps > 0)
    .sort((a, b) => b.steps - a.steps)
    .slice(0, max);
  const shares = divideSteps(
    max,
    served.map(({ steps }) => ({ stepMs: 1 / steps, owed: 0 })),
  );
  const shareOf = new Map(served.map((request, i) => [request, shares[i]!.steps]));
  return requests.map((request) => ({ ...request, steps: shareOf.get(request) ?? 0 }));
}

/** The batches that an island gets beyond its round. */
function extraSteps(tx: Transition, { island, steps }: Request): number {
  const { settings, state } = tx;
  if (island.status !== 'training') return 0;
  const lookAhead = island.follows === 'ranges' ? Math.min(steps, LOOK_AHEAD_STEPS) : 0;
  const extra = Math.max(lookAhead, overlapSteps(tx, island, steps));
  if (settings.work?.totalSteps !== undefined) return extra;
  // Batches that the last round does not reach would be gaps in the data order.
  const { runStep, nextStep } = state.fragments[0]!;
  return Math.min(extra, Math.ceil((steps * (settings.steps - nextStep)) / Math.max(1, nextStep - runStep)));
}

/** The most steps with which an island may overlap the merge (`overlap.ts`). */
function overlapSteps({ settings, state }: Transition, { follows }: Island, steps: number): number {
  // Such an island could not skip the batches that others have assigned in the meantime.
  if (follows === 'offset' && countTraining(state) > 1) return 0;
  const plan = currentPlan(settings, state);
  if (plan !== undefined) return plannedOverlapSteps(plan, steps);
  return settings.outer.adaptiveOverlap === true ? steps : 0;
}

function rateFactorOf({ settings, state }: Transition, rounds: readonly Request[]): number {
  const { maxInnerRateFactor = 1 } = settings.outer;
  if (maxInnerRateFactor === 1) return 1;
  const stepsOf = new Map(entriesOf(state.work!.leases).map(([name, { steps }]) => [name, steps]));
  for (const { island, steps } of rounds) stepsOf.set(island.name, steps);
  const steps = trainingNames(state.islands).map((name) => stepsOf.get(name) ?? 0);
  return innerRateFactor(steps, settings.outer);
}

/** The run's steps in this round, over which each island spreads its part of the learning rate schedule. */
function expectedAdvance({ settings, state }: Transition, rounds: readonly Request[]): number | undefined {
  if (settings.work?.totalSteps === undefined) return undefined;
  const training = rounds.filter(({ island }) => island.status === 'training');
  if (training.length === 0) return undefined;
  const { runStep, nextStep } = state.fragments[0]!;
  const joinsOthers = training.length < countTraining(state) && state.work!.leases.size > 0;
  return joinsOthers ? Math.max(1, nextStep - runStep) : sumOfSteps(training) / settings.expectedIslands || undefined;
}
