import { overlapScaleOf } from '../../exchange/outer/overlap-scale.ts';
import { isAsynchronous } from '../../exchange/outer/round-properties.ts';
import { innerStepsAt, isPlainRounds } from '../../exchange/outer/settings.ts';
import { areSameBatches, batchAt } from '../../exchange/protocol/ranges.ts';
import { continuesRanges, withRanges } from './assigned-work.ts';
import {
  isDue,
  isWritten,
  markUploaded,
  overlappedWork,
  overlapStepsOf,
  received,
  unmerged,
  withOverlap,
} from './fragment-clock.ts';
import type { IslandState, Keep, Merged, OrderedMessage } from './state.ts';
import { type IslandTransition, noSuchFragment, type Pull } from './transition.ts';

/**
 * One round of a fragment: its inner steps finish (`reportDue`), the coordinator requests the update (`contribute`),
 * and the merged fragment is decoded (`opened`) and applied (`write`).
 */

export const KEEP_NONE: Keep = { kind: 'share', share: 0 };
export const KEEP_ALL: Keep = { kind: 'share', share: 1 };

/** Steps by which the island reads its data ahead of its place in the learning rate schedule. */
export function dataLeadOf({ newest, clocks: [clock], place }: IslandState): number {
  if (clock?.lease === undefined) return newest[0]?.dataLead ?? 0;
  return (batchAt(clock.lease.ranges, clock.steps) ?? place) - place;
}

/** Replaces the round's ranges. The round starts again unless its steps so far are the first of the new ranges. */
export function changeRanges(turn: IslandTransition, message: OrderedMessage & { readonly kind: 'lease' }): void {
  const { version, stepsUntilDue, ranges, overlapSteps } = message;
  const [clock, newest] = [turn.state.clocks[0], turn.state.newest[0]];
  if (clock?.version !== version || newest?.version !== version) return;
  if (clock.stepsUntilDue === stepsUntilDue && clock.lease !== undefined && areSameBatches(clock.lease.ranges, ranges))
    return;
  const keepsSteps = clock.handedIn === null && continuesRanges(clock, clock.steps, ranges);
  const round = keepsSteps
    ? { ...clock, stepsUntilDue, reported: false, heldSinceMs: null, overlap: undefined }
    : received(version, clock.round + 1, stepsUntilDue);
  turn.clock(0, withRanges(withOverlap(round, overlapSteps), message));
  if (round.steps < clock.steps) {
    turn.update({ place: newest.runStep });
    turn.effect({ kind: 'take', fragment: 0, keep: KEEP_NONE, place: newest.runStep });
    for (const feature of turn.features) feature.onMergeApplied?.(turn);
  }
  reportDue(turn);
}

/** Responds to the coordinator's pull by uploading the fragment's update. */
export function contribute(turn: IslandTransition, pull: Pull): void {
  const { fragment } = pull;
  const { outer } = turn.state.work!;
  if (turn.state.clocks[fragment] === undefined) throw noSuchFragment(fragment);
  const extras = turn.features.map((feature) => feature.onPull?.(turn, pull));
  if (outer.exactOverlap) {
    // The coordinator asked for the next update before the previous merge was applied, so apply that first.
    if (isUnwritten(turn.state, fragment)) write(turn, fragment);
    read(turn, fragment);
  }
  allowOverlap(turn, pull);
  snapshotForOverlap(turn, fragment);
  const clock = turn.state.clocks[fragment]!;
  const { version, round } = clock;
  const snapshot = (outer.exactOverlap ? clock.handedIn : clock.overlap?.snapshot) ?? null;
  const { steps, tokens } = snapshot ?? clock;
  const content = { kind: 'contribution', fragment, version, round, steps, tokens } as const;
  const stepsSinceRead = snapshot === null ? null : clock.steps - steps;
  turn.effect(Object.assign({ kind: 'contribute', content, stepsSinceRead } as const, ...extras));
  if (outer.oneStepDelay) nextRound(turn, fragment);
  else if (!outer.exactOverlap) turn.clock(fragment, { ...clock, handedIn: { steps, tokens } });
}

/** Lets an island that is waiting at the end of its round train while its update is merged, if the pull says so. */
function allowOverlap(turn: IslandTransition, { fragment, overlapSteps = 0 }: Pull): void {
  const clock = turn.state.clocks[fragment]!;
  const isWaiting = clock.overlap === undefined && clock.handedIn === null && clock.steps === clock.stepsUntilDue;
  if (overlapSteps > 0 && isWaiting && isPlainRounds(turn.state.work!.outer))
    turn.clock(fragment, withOverlap({ ...clock, heldSinceMs: null }, overlapSteps));
}

/**
 * In an overlapped round, takes the snapshot that is uploaded; later steps belong to the next round. It is taken again
 * only if the island has trained beyond the overlap, as it does while the coordinator is unreachable.
 */
function snapshotForOverlap(turn: IslandTransition, fragment: number): void {
  const clock = turn.state.clocks[fragment]!;
  const { overlap, steps, tokens } = clock;
  if (overlap === undefined || steps === 0) return;
  if (overlap.snapshot !== null && steps - overlap.snapshot.steps <= overlap.steps) return;
  turn.effect({ kind: 'read', fragment });
  turn.clock(fragment, { ...clock, overlap: { ...overlap, snapshot: { steps, tokens } } });
}

/** Snapshots a fragment, once per round. */
function read(turn: IslandTransition, fragment: number): void {
  const clock = turn.state.clocks[fragment]!;
  if (clock.handedIn !== null) return;
  turn.effect({ kind: 'read', fragment });
  turn.clock(fragment, markUploaded(clock));
}

/** One-step delay: starts the next round from the latest merged version, which may be unchanged. */
function nextRound(turn: IslandTransition, fragment: number): void {
  const { version, runStep, stepsUntilDue } = turn.state.newest[fragment]!;
  const clock = turn.state.clocks[fragment]!;
  turn.effect({ kind: 'rebase', fragment, version });
  turn.update({ place: Math.max(turn.state.place, runStep) });
  turn.effect({ kind: 'take', fragment, keep: KEEP_NONE, place: turn.state.place });
  const steps = version === clock.version ? innerStepsAt(turn.state.work!.outer, turn.state.place) : stepsUntilDue;
  turn.clock(fragment, received(version, clock.round + 1, steps));
}

/** Starts training. With client sampling, the island first applies the latest model, since its older work is stale. */
export function begin(turn: IslandTransition): void {
  if (turn.state.work?.outer.sampling !== undefined)
    for (const fragment of turn.state.clocks.keys()) if (isUnwritten(turn.state, fragment)) write(turn, fragment);
  const resumed = turn.state.isResuming === true ? { isResumed: true } : {};
  const clocks = turn.state.clocks.map((clock) => ({ ...clock, ...resumed, reported: false }));
  if (turn.state.relief !== undefined) turn.update({ relief: undefined });
  turn.update({ training: true, isResuming: false, clocks });
  reportDue(turn);
}

/** Handles a decoded merged fragment. In plain DiLoCo it is applied at once. */
export function opened(turn: IslandTransition, content: Merged): void {
  const { fragment, runStep } = content;
  const { outer } = turn.state.work!;
  turn.update({ opened: turn.state.opened + 1 });
  if (!isNewerVersion(turn.state, content)) {
    // A later version, sent for evaluation, overtook the decoding. An island that has uploaded must still end its
    // round, or it would wait for this merge forever.
    const { handedIn, version } = turn.state.clocks[fragment]!;
    if (handedIn === null || outer.exactOverlap || content.version <= version) return;
    write(turn, fragment);
    return reportDue(turn);
  }
  turn.update({ newest: turn.state.newest.with(fragment, content) });
  if (outer.oneStepDelay) {
    turn.update({ place: Math.max(turn.state.place, runStep) });
    turn.effect({ kind: 'take', fragment, keep: KEEP_ALL, place: turn.state.place });
    const clock = turn.state.clocks[fragment]!;
    // If a merge outlasts a round, this round's starting weights may exceed the staleness limit. Start a new round, or
    // the coordinator would never request this island's update again.
    if (content.version - clock.version > outer.maxStaleness) nextRound(turn, fragment);
    // The merge cleared this island's "inner steps finished" (`due`) message at the coordinator, so resend it.
    else turn.clock(fragment, { ...clock, reported: false });
  } else if (outer.exactOverlap) {
    // Load the merged parameters for evaluation only. Training continues from the local parameters for now.
    turn.effect({ kind: 'take', fragment, keep: KEEP_ALL, place: turn.state.place });
    writeAll(turn);
  } else write(turn, fragment);
  // The next round's inner steps may already be complete; if so, tell the coordinator.
  reportDue(turn);
}

/** Applies the latest global parameters of a fragment, replacing or mixing with the local ones, and starts a round. */
function write(turn: IslandTransition, fragment: number): void {
  const { work, clocks, newest, place } = turn.state;
  const { version, round, runStep, stepsUntilDue, overlapSteps, ranges } = newest[fragment]!;
  const { overlapScale = overlapScaleOf(work!.outer) } = newest[fragment]!;
  const { carryOver, exactOverlap, localShare } = work!.outer;
  const clock = clocks[fragment]!;
  const ahead = overlappedWork(clock, round);
  const overlapped = ahead !== null && continuesRanges(clock, ahead.steps, ranges) ? ahead : null;
  const carried = carryOver || exactOverlap ? unmerged(clock, round) : overlapped;
  const keep: Keep =
    carried === null || (exactOverlap && !carryOver)
      ? { kind: 'share', share: localShare }
      : { kind: 'moved', from: carried.since, ...(overlapped === null ? {} : { scale: overlapScale }) };
  const next = received(version, Math.max(clock.round, round) + 1, stepsUntilDue, carried);
  turn.clock(fragment, withRanges(withOverlap(next, overlapSteps), newest[fragment]!));
  turn.update({ place: Math.max(exactOverlap ? place : 0, nextPlace(turn.state, runStep)) });
  turn.effect({ kind: 'take', fragment, keep, place: turn.state.place });
  turn.effect({ kind: 'rebase', fragment, version });
  if (overlapped !== null) for (const feature of turn.features) feature.onOverlapKept?.(turn);
  for (const feature of turn.features) feature.onMergeApplied?.(turn);
}

const isUnwritten = ({ clocks, newest }: IslandState, fragment: number): boolean =>
  newest[fragment]!.version > clocks[fragment]!.version;

/** Exact overlap: applies the merged fragments that are scheduled for this step. */
export function writeAll(turn: IslandTransition): void {
  const { work, clocks, newest } = turn.state;
  if (work?.outer.exactOverlap !== true) return;
  for (const [fragment, clock] of clocks.entries())
    if (isUnwritten(turn.state, fragment) && isWritten(clock, work.outer, newest[fragment]!.stepsUntilDue))
      write(turn, fragment);
}

/** Whether a decoded fragment is still the latest. A newer one may have arrived in full after a reconnection. */
export const isNewerVersion = (
  { newest }: Pick<IslandState, 'newest'>,
  { fragment, version }: Pick<Merged, 'fragment' | 'version'>,
): boolean => version > newest[fragment]!.version;

/** The schedule step to resume at. With asynchronous merges, `runStep` is a mean, so a faster island keeps its own. */
function nextPlace({ work, place, newest, clocks }: IslandState, runStep: number): number {
  if (isAsynchronous(work!.outer)) return Math.max(place, runStep);
  const places = clocks.map(({ version, steps }, fragment) => {
    const known = newest[fragment]!;
    // A fragment received only for evaluation does not count: its steps are relative to an earlier version.
    return known.version === version ? known.runStep + steps : 0;
  });
  return Math.max(...places);
}

/** Tells the coordinator which fragments have completed their inner steps. */
export function reportDue(turn: IslandTransition): void {
  const { link, work, clocks, stepMs, rest } = turn.state;
  if (rest !== null) return;
  // Snapshot each fragment as soon as its inner steps are complete, even while disconnected.
  if (work?.outer.exactOverlap === true)
    for (const [fragment, clock] of clocks.entries()) if (isDue(clock)) read(turn, fragment);
  for (const [fragment, clock] of clocks.entries())
    if (isDue(clock) && clock.overlap?.snapshot === null) snapshotForOverlap(turn, fragment);
  if (link !== 'joined') return;
  for (const [fragment, clock] of clocks.entries()) {
    if (!isDue(clock)) continue;
    const ahead = clock.stepsUntilDue + overlapStepsOf(clock, work!.outer) - clock.steps;
    const slackMs = Math.max(0, Math.min(1e9, Math.round(ahead * stepMs)));
    turn.effect({ kind: 'send', message: { kind: 'due', fragment, version: clock.version, slackMs } });
    turn.clock(fragment, { ...turn.state.clocks[fragment]!, reported: true });
  }
}
