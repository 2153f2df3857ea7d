import { innerStepsAt } from '../outer/settings.ts';
import { countHiding, type Sum } from '../protocol/secure-sum.ts';
import { standing } from '../protocol/standing.ts';
import { followLinks } from './adaptive-compression.ts';
import { applyMerge } from './apply-merge.ts';
import { boundedClaim, dueFromMs, measured } from './claims.ts';
import {
  isAdmitted,
  isAwaited,
  nextDue,
  type Pulling,
  partOfRound,
  stepsUntilDue,
  training,
  wholeRound,
} from './due.ts';
import type { Event } from './events.ts';
import { askLate, lateArrives, reopenLate, turnOutLate } from './late-merges.ts';
import { hasArrivedLate, lateOf, mayBeLate, mayComeLate, withLate } from './late-updates.ts';
import { isConnected, leave } from './membership.ts';
import { withVotes } from './norm-outliers.ts';
import { isHopeful, patienceMs } from './patience.ts';
import {
  emptyMap,
  entriesOf,
  entryOf,
  has,
  keysOf,
  mapFrom,
  valuesOf,
  withEntry,
  withoutEntry,
} from './persistent-map.ts';
import { directIslands, reduce, weighed } from './reduce-scatter.ts';
import { askForSums } from './relay-aggregation.ts';
import { canHandIn } from './roster.ts';
import { handingIn, isPicked, lacksIslands, pickMore } from './sampling.ts';
import { askForMasks, isBelowMinimum, pullFor, sumOf } from './secure-sum.ts';
import { downlinkOf } from './slow-downlinks.ts';
import type { FragmentState, Island, RunSettings, RunState } from './state.ts';
import { NEVER_MS, type Step } from './step.ts';
import { isMerging } from './stop-rules.ts';

/** Handles an island's report that it has finished its inner steps for a fragment. */

export function islandDue(step: Step, { island, fragment, version, slackMs }: Event & { readonly kind: 'due' }): void {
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

function recordPace(step: Step, island: string, fragment: number): void {
  const { paces } = step.islandOf(island);
  const pace = measured(paces[fragment]!, plannedOf(step, island, fragment), step.nowMs);
  step.island(island, { paces: paces.with(fragment, pace) });
}

/**
 * Marks an away island as due with whatever it has trained, if it had time for at least one step. It has already
 * stopped, so it does not shorten the grace window.
 */
function partlyDue(step: Step, island: string, index: number): void {
  const { paces, due } = step.islandOf(island);
  if (
    due[index] !== null ||
    dueFromMs(step.settings, step.state.fragments[index]!, paces[index]!, 1, step.nowMs) > step.nowMs
  )
    return;
  countDue(step, island, index, NEVER_MS);
}

/** Steps from applying a merge until the fragment is due. With exact overlap, the overlap steps are already done. */
function plannedOf({ settings, state }: Step, island: string, fragment: number): number {
  const { exactOverlap, overlapSteps } = settings.outer;
  const steps = stepsUntilDue(settings, state, fragment, island);
  return exactOverlap && state.fragments[fragment]!.version > 0 ? Math.max(1, steps - overlapSteps) : steps;
}

/** Rounds a time up, so that the many early reports are re-examined in batches. */
const nextCheckMs = (fromMs: number): number => Math.min(NEVER_MS, Math.ceil(fromMs / EARLY_CHECK_MS) * EARLY_CHECK_MS);
const EARLY_CHECK_MS = 250;

function countDue(step: Step, island: string, fragment: number, holdsMs: number): void {
  const { stage } = step.state.fragments[fragment]!;
  const isAsked = 'asked' in stage && has(stage.asked, island);
  if (step.islandOf(island).earlyShare !== undefined && !isAsked) return askLate(step, fragment, [island]);
  step.island(island, { due: step.islandOf(island).due.with(fragment, holdsMs), overdue: false });
  if (stage.kind === 'grace')
    step.fragment(fragment, { stage: { ...stage, holdsMs: Math.min(stage.holdsMs, holdsMs) } });
}

/** Counts the early reports whose time has come. Drops those that precede a merge, or whose island has left. */
function countEarly(step: Step): void {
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

export function contributed(step: Step, event: Event & { readonly kind: 'contributed' }): void {
  const fragment = step.state.fragments[event.fragment];
  if (fragment === undefined || !isAwaited(step.settings, step.state, event)) return;
  const late = entryOf(lateOf(fragment), event.island);
  // This offer answers an earlier pull; the update itself will follow.
  if (late !== undefined && event.isOffered) return;
  const { sinceMs } = late ?? (fragment.stage as Pulling);
  const { island, round, steps: claimedSteps, tokens: claimedTokens, length, isOffered, relay } = event;
  const { paces } = step.islandOf(island);
  const pace = paces[event.fragment]!;
  const claim = { claimedSteps, claimedTokens };
  const { steps, tokens } = boundedClaim(step.settings, fragment, pace, claim, step.nowMs);
  const behind = fragment.version - event.version;
  // An island that was pulled before it was due is timed by the steps in its update.
  const { stepsPerMs } = step.islandOf(island).due[event.fragment] === null ? measured(pace, steps, sinceMs) : pace;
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
    step.island(island, { paces: paces.with(event.fragment, { ...pace, workSinceMs: sinceMs }) });
    return lateArrives(step, event, arrived);
  }
  const stage = fragment.stage as Pulling;
  step.fragment(event.fragment, {
    stage: { ...stage, arrived: withEntry(stage.arrived, island, arrived), open: stage.open - 1 },
  });
  const before = step.islandOf(island).answerMs ?? 0;
  const answerMs = step.nowMs - sinceMs;
  // The response time estimate rises at once and decays slowly, so that timeouts err on the long side.
  step.island(island, {
    missed: 0,
    paces: paces.with(event.fragment, { ...pace, stepsPerMs, workSinceMs: sinceMs }),
    answerMs: Math.max(answerMs, 0.75 * before + 0.25 * answerMs),
  });
}

/**
 * Handles an update that is rejected without penalty. The island reconnects and restarts from the current fragment. The
 * merge does not wait for it, but its norm still counts toward the median.
 */
export function leftOut(step: Step, event: Event & { readonly kind: 'left-out' }): void {
  const { island, fragment: index, round, steps, length, reason } = event;
  const fragment = step.state.fragments[index];
  const { merged } = step.islandOf(island);
  if (fragment !== undefined && has(lateOf(fragment), island) && round > merged[index]!)
    return discardRound(step, island, index, round, reason);
  if (fragment?.stage.kind !== 'pulling' || !has(fragment.stage.asked, island) || round <= merged[index]!) return;
  const { stage, lengths } = fragment;
  step.fragment(index, {
    lengths: length === undefined ? lengths : withVotes(lengths, [{ island, length, steps }]),
    stage: {
      ...stage,
      asked: withoutEntry(stage.asked, island),
      open: stage.open - (canHandIn(step.islandOf(island)) && !has(stage.arrived, island) ? 1 : 0),
    },
  });
  discardRound(step, island, index, round, reason);
}

function discardRound(step: Step, island: string, index: number, round: number, reason: string): void {
  const { merged } = step.islandOf(island);
  step.island(island, { merged: merged.with(index, round) });
  step.record({ kind: 'left-out', island, fragment: index, reason });
  if (!isConnected(step.islandOf(island))) return;
  const what = `HELIO-4007: an update to fragment ${index} was left out: ${reason}.`;
  step.send(island, { kind: 'standing', ...standing('joining', 'contribution-left-out', what) });
  leave(step, island, 'reconnects because its update was left out', 'contribution-left-out');
  step.effect({ kind: 'disconnect', island });
}

/**
 * Advances every fragment, but decides at most one merge per event, so that each merge is committed with the event that
 * caused it. The next event or tick decides the next.
 *
 * @returns whether a merge was decided
 */
export function advanceFragments(step: Step): boolean {
  const { merges, fragments } = step.state;
  countEarly(step);
  for (const index of fragments.keys()) {
    advanceFragment(step, index);
    if (step.state.merges > merges) return true;
  }
  return false;
}

/** open → grace (a quorum is due) → pulling (all are due, or the window closed) → merged, and open again. */
function advanceFragment(step: Step, index: number): void {
  const { stage, runStep } = step.state.fragments[index]!;
  if (runStep >= step.settings.steps || step.state.checkpoint?.thenStop === true) return;
  // A stop waits until no merge is in progress. With several fragments, that requires not starting new ones.
  if (step.state.stopRequested && !('arrived' in stage) && isMerging(step)) {
    if (stage.untilMs !== undefined) step.fragment(index, { stage: { kind: 'open' } });
    return;
  }
  const { quorum, graceS, pull: pullMode } = step.settings.outer;
  const { due: dueNow, lacking } = step.state.islands.tallies[index]!;
  const due = dueNow.size;
  const allDue = due > 0 && lacking === 0;
  const enough = due > 0 && (quorum === 'all' || due >= quorumNow(step.state, quorum));
  switch (stage.kind) {
    case 'open':
      if (isBelowMinimum(step)) return;
      // All other islands have left, so only late updates remain to be merged.
      if (due === 0 && lacking === 0 && hasArrivedLate(step.state.fragments[index]!))
        return pull(step, index, training(step.state));
      if (step.settings.outer.sampling !== undefined) return advanceRound(step, index, stage, allDue);
      if (pullMode === 'due') {
        if (allDue || (enough && quorum !== 'all')) return pull(step, index, dueFor(step, index));
        return waitForOthers(step, index, stage);
      }
      if (!enough) return waitForOthers(step, index, stage);
      if (allDue) return pull(step, index, islandsWithWork(step, index));
      return step.fragment(index, {
        stage: {
          kind: 'grace',
          sinceMs: step.nowMs,
          untilMs: step.nowMs + graceS * 1000,
          holdsMs: dueFor(step, index).reduce((first, island) => Math.min(first, island.due[index]!), NEVER_MS),
        },
      });
    case 'grace':
      if (allDue || step.nowMs >= closesMs(step.settings, stage)) pull(step, index, islandsWithWork(step, index));
      return;
    case 'pulling':
      if ((stage.open <= 0 || step.nowMs >= stage.untilMs) && step.mayMerge) endPull(step, index, stage);
      return;
    case 'summing':
      if (stage.isDone && step.mayMerge) summedUp(step, index, stage);
      return;
    case 'reducing':
      if (stage.isReduced && step.mayMerge) merge(step, index, stage);
      return;
    case 'unmasking':
      if (step.nowMs >= stage.untilMs) dropSum(step, index, stage, 'too few committee members answered in time');
      return;
  }
}

/** Ends a pull, once all islands have answered or it has timed out. */
function endPull(step: Step, index: number, stage: Pulling): void {
  const missing = unanswered(step, stage);
  for (const name of missing) step.island(name, { missed: step.islandOf(name).missed + 1 });
  if (stage.sum !== undefined) return endSecurePull(step, index, stage.sum, stage);
  const all = { ...stage, arrived: withLate(step.state.fragments[index]!, stage.arrived) };
  const contributions = weighed(step, all.arrived);
  // A butterfly offer is valid for this merge only. If nothing is merged, all islands are asked again.
  const sending = missing.filter((name) => stage.direct?.includes(name) !== true);
  if (contributions.some(({ weight }) => weight > 0)) turnOutLate(step, index, sending, stage.sinceMs);
  if (!askForSums(step, index, all, contributions)) summedUp(step, index, all);
}

/** Advances an open fragment under client sampling. */
function advanceRound(step: Step, index: number, stage: Open, allDue: boolean): void {
  if (lacksIslands(step, index)) {
    pickMore(step, index);
    const { differentialPrivacy } = step.settings.outer;
    if (differentialPrivacy !== undefined && lacksIslands(step, index)) return waitForBudget(step, index, stage);
  } else if (allDue) return pull(step, index, dueFor(step, index));
  const names = handingIn(step, index);
  if (names === undefined) return waitForOthers(step, index, stage);
  return pull(step, index, names.map((name) => step.islandOf(name)).filter(canHandIn));
}

/** The connected islands have spent their privacy budget. Waits for others to return, and otherwise ends the run. */
function waitForBudget(step: Step, index: number, stage: Open): void {
  const { untilMs = step.nowMs + step.settings.gatherMs } = stage;
  if (step.nowMs >= untilMs) step.update({ isSpent: true });
  else if (stage.untilMs === undefined) step.fragment(index, { stage: { kind: 'open', untilMs } });
}

/** Starts unmasking. With too few real updates to hide each other, the sum stays masked and the pull is repeated. */
function endSecurePull(step: Step, index: number, sum: Sum, stage: Pulling): void {
  const { outer } = step.settings;
  const { secureAggregation, sampling, graceS } = outer;
  const { runStep } = step.state.fragments[index]!;
  const steps = valuesOf(stage.arrived).map((contribution) => contribution.steps);
  if (countHiding(steps, innerStepsAt(outer, runStep)) < secureAggregation!.minSites) {
    const { round } = step.state.fragments[index]!;
    // Pulled islands block for the grace window and then need time to train; an earlier pull would get the same update.
    const untilMs = step.nowMs + 1000 * (graceS + (sampling?.deadlineS ?? 0));
    return step.fragment(index, {
      stage: { kind: 'open' },
      ...(round === undefined || sampling?.deadlineS === undefined ? {} : { round: { ...round, untilMs } }),
    });
  }
  askForMasks(step, index, sum, stage);
}

/** Merges a secure sum whose masks were recovered, or drops it. */
export function unmasked(step: Step, { fragment, session, masks }: Event & { readonly kind: 'unmasked' }): void {
  const { stage } = step.state.fragments[fragment]!;
  if (stage.kind !== 'unmasking' || stage.sum.session !== session) return;
  if (masks) merge(step, fragment, stage);
  else dropSum(step, fragment, stage, 'the shares from a participant or from committee members are inconsistent');
}

/**
 * Drops a secure sum and its rounds. The coordinator may have learned the sum anyway, so no round may be uploaded
 * again.
 */
function dropSum(step: Step, index: number, { arrived }: Unmasking, why: string): void {
  step.fragment(index, { stage: { kind: 'open' } });
  for (const [island, { round }] of entriesOf(arrived))
    discardRound(step, island, index, round, `the secure sum could not be unmasked: ${why}`);
}

/** The effective quorum: overdue islands lower it, so that they do not block the others. */
function quorumNow({ islands }: RunState, quorum: number): number {
  const connected = islands.training.size;
  return connected < quorum ? quorum : Math.max(1, Math.min(quorum, connected - islands.overdue));
}

/**
 * Waits for a quorum after the first island is due. At the timeout, the islands that are not due are marked overdue, so
 * that a connected island which never reports cannot stall the run.
 */
function waitForOthers(step: Step, index: number, stage: Open): void {
  const { tallies, training: connected } = step.state.islands;
  const { leaseMs, outer } = step.settings;
  // With fewer connected islands than the quorum, there is no timeout.
  const canReachQuorum = outer.quorum === 'all' || connected.size >= outer.quorum;
  if (tallies[index]!.due.size === 0 || !canReachQuorum) {
    if (stage.untilMs !== undefined) step.fragment(index, { stage: { kind: 'open' } });
    return;
  }
  if (stage.untilMs === undefined) {
    const tookMs = dueFor(step, index).reduce((most, { paces }) => {
      const { receivedMs } = paces[index]!;
      return receivedMs === null ? most : Math.max(most, step.nowMs - receivedMs);
    }, 0);
    const waitMs = Math.max(leaseMs, 1000 * outer.graceS, STRAGGLER_FACTOR * tookMs);
    return step.fragment(index, { stage: { ...stage, untilMs: step.nowMs + waitMs } });
  }
  if (step.nowMs < stage.untilMs) return;
  for (const { name, due } of training(step.state))
    if (due[index] === null && isPicked(step, index, name)) step.island(name, { overdue: true });
  step.fragment(index, { stage: { kind: 'open' } });
  advanceFragment(step, index);
}

/** How many times as long as the first due island the others may take. */
const STRAGGLER_FACTOR = 8;

/**
 * When a grace window closes. With overlap, it closes before the first island would block (Decoupled DiLoCo, arXiv
 * 2604.21428). With exact overlap, faster islands block instead, so that all merge at the same step.
 */
const closesMs = (
  { outer }: RunSettings,
  { untilMs, holdsMs }: FragmentState['stage'] & { readonly kind: 'grace' },
): number => (outer.overlapSteps === 0 || outer.exactOverlap ? untilMs : Math.min(untilMs, holdsMs));

/** The next time at which a timeout expires, if any. The caller should send a tick then. */
export function deadlineMs(
  settings: RunSettings,
  { fragments, early, earlyFromMs, islands }: RunState,
): number | undefined {
  let first = early.size === 0 ? NEVER_MS : earlyFromMs;
  for (const [index, { stage, round }] of fragments.entries()) {
    if (stage.kind === 'open') first = Math.min(first, stage.untilMs ?? NEVER_MS);
    // A round's deadline applies only once an island has finished.
    if (stage.kind === 'open' && islands.tallies[index]!.due.size > 0)
      first = Math.min(first, round?.untilMs ?? NEVER_MS);
    if (stage.kind === 'grace') first = Math.min(first, closesMs(settings, stage));
    if (stage.kind === 'pulling' || stage.kind === 'unmasking') first = Math.min(first, stage.untilMs);
  }
  return first === NEVER_MS ? undefined : first;
}

/** Training islands, plus away islands with unmerged work. */
const islandsWithWork = (step: Step, index: number): readonly Island[] => [
  ...training(step.state),
  ...dueFor(step, index).filter(({ status }) => status === 'away'),
];

/** The islands that are due. O(due islands): call it once per merge. */
const dueFor = (step: Step, index: number): readonly Island[] =>
  keysOf(step.state.islands.tallies[index]!.due).map((name) => step.islandOf(name));

/** Pulled islands that could have answered but have not. */
const unanswered = (step: Step, { asked, arrived, open }: Pulling): readonly string[] =>
  open === 0 ? [] : keysOf(asked).filter((name) => !has(arrived, name) && canHandIn(step.islandOf(name)));

function pull(step: Step, index: number, due: readonly Island[]): void {
  const sum = sumOf(step, index, due);
  // Islands refuse a sum with too few participants. This happens if one disconnects after the first is due.
  if (sum !== undefined && sum.sites.length < step.settings.outer.secureAggregation!.minSites)
    return step.fragment(index, { stage: { kind: 'open' } });
  const islands =
    sum === undefined ? islandsToAwait(step, index, due) : sum.sites.map(({ island }) => step.islandOf(island));
  // All connected islands are already uploading late updates.
  if (islands.length === 0 && !hasArrivedLate(step.state.fragments[index]!))
    return step.fragment(index, { stage: { kind: 'open' } });
  const direct = directIslands(step.settings.outer, islands);
  step.fragment(index, {
    stage: {
      kind: 'pulling',
      sinceMs: step.nowMs,
      untilMs: step.nowMs + patienceMs(step, islands),
      asked: mapFrom(islands.map(({ name }) => [name, true])),
      arrived: emptyMap,
      open: islands.length,
      ...(sum === undefined ? {} : { sum }),
      ...(direct.length === 0 ? {} : { direct }),
    },
  });
  for (const island of islands) step.send(island.name, pullFor(step.state.fragments[index]!, index, island)!);
}

/**
 * The islands that the merge waits for. Skips those with a pending late update, and asks slow ones for a late update
 * instead.
 */
function islandsToAwait(step: Step, index: number, islands: readonly Island[]): readonly Island[] {
  const followed = followLinks(
    step,
    index,
    islands.filter((island) => downlinkOf(island) !== 'receiving'),
  );
  const late = lateOf(step.state.fragments[index]!);
  const free = late.size === 0 ? followed : followed.filter(({ name }) => !has(late, name));
  const { version } = step.state.fragments[index]!;
  const slow = free.filter(
    (island) => island.earlyShare !== undefined || (mayComeLate(step.settings) && !isHopeful(island, version)),
  );
  if (slow.length === 0) return free;
  askLate(
    step,
    index,
    slow.map(({ name }) => name),
  );
  return free.filter((island) => !slow.includes(island));
}

function summedUp(step: Step, index: number, stage: Pick<Pulling, 'asked' | 'arrived'>): void {
  if (valuesOf(stage.arrived).some(({ isOffered }) => isOffered)) reduce(step, index, stage);
  else merge(step, index, stage);
}

function merge(step: Step, index: number, stage: Pick<Pulling, 'asked' | 'arrived'>): void {
  const progress = (step.settings.outer.pull === 'due' ? partOfRound : wholeRound)(step, index, stage);
  const contributions = weighed(step, stage.arrived);
  if (!contributions.some(({ weight }) => weight > 0)) {
    reopenLate(step, index, keysOf(stage.arrived));
    return step.fragment(index, { stage: { kind: 'open' } });
  }
  // The tolerance absorbs rounding errors, e.g. in a sum of thirds.
  const runStep = Math.floor(progress + 1e-6);
  const nextStep = nextDue(step.settings, index, runStep);
  applyMerge(step, { fragment: index, contributions, runStep, progress, nextStep }, keysOf(stage.asked));
}

type Open = FragmentState['stage'] & { readonly kind: 'open' };
type Unmasking = FragmentState['stage'] & { readonly kind: 'unmasking' };
