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

/** A fragment from one merge to the next: who is due, who is asked, how long a merge waits, and what is merged (Decoupled DiLoCo, arXiv 2604.21428). */

export function islandDue(step: Step, { island, fragment, version, slackMs }: Event & { readonly kind: 'due' }): void {
  const { settings, state, nowMs } = step;
  const known = state.fragments[fragment];
  if (known === undefined || !isAdmitted(settings, known, version) || !isPicked(step, fragment, island)) return;
  const { paces, due, status, sent } = step.islandOf(island);
  if (has(lateOf(known), island)) return;
  if (status === 'away') return partlyDue(step, island, fragment);
  // A merge has crossed it on its way: all would be asked for a round that has only begun.
  if (version < sent[fragment]! && mayBeLate(settings.outer)) return;
  const key = `${island} ${fragment}`;
  // Once a version is enough: what is said again would fill the log.
  if (due[fragment] !== null || entryOf(state.early, key)?.version === known.version) return;
  const fromMs = dueFromMs(settings, known, paces[fragment]!, plannedOf(step, island, fragment), nowMs);
  if (fromMs > nowMs) {
    const early = { island, fragment, version: known.version, fromMs, holdsMs: nowMs + slackMs };
    return step.update({
      early: withEntry(state.early, key, early),
      earlyFromMs: Math.min(state.earlyFromMs, nextLookMs(fromMs)),
    });
  }
  showPace(step, island, fragment);
  countDue(step, island, fragment, nowMs + slackMs);
}

function showPace(step: Step, island: string, fragment: number): void {
  const { paces } = step.islandOf(island);
  const pace = measured(paces[fragment]!, plannedOf(step, island, fragment), step.nowMs);
  step.island(island, { paces: paces.with(fragment, pace) });
}

/**
 * An island that its owner's rules have stopped hands in what it has, however little: one step, if there was time for it. It holds already, so no window
 * closes for it.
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

/** Steps from when an island writes a fragment to when it is due: with an exact overlap it has gone on for that since it read it. */
function plannedOf({ settings, state }: Step, island: string, fragment: number): number {
  const { exactOverlap, overlapSteps } = settings.outer;
  const steps = stepsUntilDue(settings, state, fragment, island);
  return exactOverlap && state.fragments[fragment]!.version > 0 ? Math.max(1, steps - overlapSteps) : steps;
}

/** All who were due too early are looked at together, so many times a second at most: they may be many, each with a time of its own. */
const nextLookMs = (fromMs: number): number => Math.min(NEVER_MS, Math.ceil(fromMs / EARLY_LOOK_MS) * EARLY_LOOK_MS);
const EARLY_LOOK_MS = 250;

function countDue(step: Step, island: string, fragment: number, holdsMs: number): void {
  const { stage } = step.state.fragments[fragment]!;
  const isAsked = 'asked' in stage && has(stage.asked, island);
  // By the time that the others are due its update should be here.
  if (step.islandOf(island).earlyShare !== undefined && !isAsked) return askLate(step, fragment, [island]);
  step.island(island, { due: step.islandOf(island).due.with(fragment, holdsMs), overdue: false });
  if (stage.kind === 'grace')
    step.fragment(fragment, { stage: { ...stage, holdsMs: Math.min(stage.holdsMs, holdsMs) } });
}

/** Whoever was due too early is due now. What was said before a merge, or by one that has left since, is forgotten. */
function countEarly(step: Step): void {
  const { early, earlyFromMs, fragments } = step.state;
  if (early.size === 0 || step.nowMs < earlyFromMs) return;
  const standing = valuesOf(early).filter(
    ({ island, fragment, version }) =>
      fragments[fragment]!.version === version && step.islandOf(island).status === 'training',
  );
  const waiting = standing.filter(({ fromMs }) => fromMs > step.nowMs);
  step.update({
    early: mapFrom(waiting.map((one) => [`${one.island} ${one.fragment}`, one])),
    earlyFromMs: nextLookMs(waiting.reduce((first, { fromMs }) => Math.min(first, fromMs), NEVER_MS)),
  });
  for (const { island, fragment, fromMs, holdsMs } of standing) {
    if (fromMs > step.nowMs) continue;
    // All may be faster than they were: then each round shows it a little more.
    showPace(step, island, fragment);
    countDue(step, island, fragment, holdsMs);
  }
}

export function contributed(step: Step, event: Event & { readonly kind: 'contributed' }): void {
  const fragment = step.state.fragments[event.fragment];
  if (fragment === undefined || !isAwaited(step.settings, step.state, event)) return;
  const late = entryOf(lateOf(fragment), event.island);
  // It answers an earlier request: the update itself follows.
  if (late !== undefined && event.isOffered) return;
  const { sinceMs } = late ?? (fragment.stage as Pulling);
  const { island, round, steps: claimedSteps, tokens: claimedTokens, length, isOffered, relay } = event;
  const { paces } = step.islandOf(island);
  const pace = paces[event.fragment]!;
  const claim = { claimedSteps, claimedTokens };
  const { steps, tokens } = boundedClaim(step.settings, fragment, pace, claim, step.nowMs);
  const behind = fragment.version - event.version;
  // One that was not due shows its pace by what it hands in.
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
    // How long it took says nothing of those that are waited for, nor how much it did of a round.
    step.island(island, { paces: paces.with(event.fragment, { ...pace, workSinceMs: sinceMs }) });
    return lateArrives(step, event, arrived);
  }
  const stage = fragment.stage as Pulling;
  step.fragment(event.fragment, {
    stage: { ...stage, arrived: withEntry(stage.arrived, island, arrived), open: stage.open - 1 },
  });
  const before = step.islandOf(island).answerMs ?? 0;
  const answerMs = step.nowMs - sinceMs;
  // Up at once, down slowly: a deadline should rather be late than early.
  step.island(island, {
    missed: 0,
    paces: paces.with(event.fragment, { ...pace, stepsPerMs, workSinceMs: sinceMs }),
    answerMs: Math.max(answerMs, 0.75 * before + 0.25 * answerMs),
  });
}

/**
 * A contribution that is not merged, and no offence. Its round is over: the island connects anew, and goes on from the fragment as it is now. Nobody waits
 * for it, and its length has its vote.
 */
export function leftOut(step: Step, event: Event & { readonly kind: 'left-out' }): void {
  const { island, fragment: index, round, steps, length, reason } = event;
  const fragment = step.state.fragments[index];
  const { merged } = step.islandOf(island);
  if (fragment !== undefined && has(lateOf(fragment), island) && round > merged[index]!)
    return beginAnew(step, island, index, round, reason);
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
  beginAnew(step, island, index, round, reason);
}

function beginAnew(step: Step, island: string, index: number, round: number, reason: string): void {
  const { merged } = step.islandOf(island);
  step.island(island, { merged: merged.with(index, round) });
  step.record({ kind: 'left-out', island, fragment: index, reason });
  if (!isConnected(step.islandOf(island))) return;
  const what = `HELIO-4007: a contribution to fragment ${index} was left out: ${reason}.`;
  step.send(island, { kind: 'standing', ...standing('joining', 'contribution-left-out', what) });
  leave(step, island, 'connects anew, as a contribution was left out', 'contribution-left-out');
  step.effect({ kind: 'disconnect', island });
}

/**
 * Takes every fragment as far as it goes. One merge an event at most, so that each is committed with the event that decided it; the next event, a tick
 * at the latest, decides the next.
 *
 * @returns whether there was one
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

/** open → (quorum is due) grace → (everybody is due, or the window closed) pulling → merged, and open again. */
function advanceFragment(step: Step, index: number): void {
  const { stage, runStep } = step.state.fragments[index]!;
  if (runStep >= step.settings.steps || step.state.checkpoint?.thenStop === true) return;
  // A stop waits until no merge is under way. Of several fragments one always may be, unless no other begins.
  if (step.state.stopRequested && !('arrived' in stage) && isMerging(step)) {
    if (stage.untilMs !== undefined) step.fragment(index, { stage: { kind: 'open' } });
    return;
  }
  const { quorum, graceS, pull: who } = step.settings.outer;
  const { due: dueNow, lacking } = step.state.islands.tallies[index]!;
  const due = dueNow.size;
  const allDue = due > 0 && lacking === 0;
  const enough = due > 0 && (quorum === 'all' || due >= quorumNow(step.state, quorum));
  switch (stage.kind) {
    case 'open':
      if (isBelowMinimum(step)) return;
      // The others have gone, and what came of those with thin links is all that there is.
      if (due === 0 && lacking === 0 && hasArrivedLate(step.state.fragments[index]!))
        return pull(step, index, training(step.state));
      if (step.settings.outer.sampling !== undefined) return advanceRound(step, index, stage, allDue);
      if (who === 'due') {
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
      if (step.nowMs >= stage.untilMs) dropSum(step, index, stage, 'too few of its committee answered in time');
      return;
  }
}

/** All have answered, or their time is over. */
function endPull(step: Step, index: number, stage: Pulling): void {
  const missing = unanswered(step, stage);
  for (const name of missing) step.island(name, { missed: step.islandOf(name).missed + 1 });
  if (stage.sum !== undefined) return sumUp(step, index, stage.sum, stage);
  const all = { ...stage, arrived: withLate(step.state.fragments[index]!, stage.arrived) };
  const contributions = weighed(step, all.arrived);
  // An offer is good for this merge alone; and where nothing is merged, all are asked again.
  const sending = missing.filter((name) => stage.direct?.includes(name) !== true);
  if (contributions.some(({ weight }) => weight > 0)) turnOutLate(step, index, sending, stage.sinceMs);
  if (!askForSums(step, index, all, contributions)) summedUp(step, index, all);
}

/** Where some of the islands train a round. */
function advanceRound(step: Step, index: number, stage: Open, allDue: boolean): void {
  if (lacksIslands(step, index)) {
    pickMore(step, index);
    const { differentialPrivacy } = step.settings.outer;
    if (differentialPrivacy !== undefined && lacksIslands(step, index)) return waitInVain(step, index, stage);
  } else if (allDue) return pull(step, index, dueFor(step, index));
  const names = handingIn(step, index);
  if (names === undefined) return waitForOthers(step, index, stage);
  return pull(step, index, names.map((name) => step.islandOf(name)).filter(canHandIn));
}

/** Those who are there have said all that they may. Others may come back; if none does, the run ends with what it has. */
function waitInVain(step: Step, index: number, stage: Open): void {
  const { untilMs = step.nowMs + step.settings.gatherMs } = stage;
  if (step.nowMs >= untilMs) step.update({ isSpent: true });
  else if (stage.untilMs === undefined) step.fragment(index, { stage: { kind: 'open', untilMs } });
}

/** Where fewer handed in than a sum needs, nothing is opened, and they are asked again. */
function sumUp(step: Step, index: number, sum: Sum, stage: Pulling): void {
  const { outer } = step.settings;
  const { secureAggregation, sampling, graceS } = outer;
  const { runStep } = step.state.fragments[index]!;
  const steps = valuesOf(stage.arrived).map((contribution) => contribution.steps);
  if (countHiding(steps, innerStepsAt(outer, runStep)) < secureAggregation!.minSites) {
    const { round } = step.state.fragments[index]!;
    // Whoever was asked holds for the grace, and then needs time to train on: asked before, it would send the same again.
    const untilMs = step.nowMs + 1000 * (graceS + (sampling?.deadlineS ?? 0));
    return step.fragment(index, {
      stage: { kind: 'open' },
      ...(round === undefined || sampling?.deadlineS === undefined ? {} : { round: { ...round, untilMs } }),
    });
  }
  askForMasks(step, index, sum, stage);
}

/** The masks are off, or cannot be taken off. */
export function unmasked(step: Step, { fragment, session, masks }: Event & { readonly kind: 'unmasked' }): void {
  const { stage } = step.state.fragments[fragment]!;
  if (stage.kind !== 'unmasking' || stage.sum.session !== session) return;
  if (masks) merge(step, fragment, stage);
  else dropSum(step, fragment, stage, 'what one of its sites or some of its committee gave does not fit');
}

/** A sum that was not opened may be known to the coordinator all the same: so none of its rounds is handed in again. */
function dropSum(step: Step, index: number, { arrived }: Unmasking, why: string): void {
  step.fragment(index, { stage: { kind: 'open' } });
  for (const [island, { round }] of entriesOf(arrived))
    beginAnew(step, island, index, round, `the secure sum could not be opened: ${why}`);
}

/** The quorum counts connected islands; one that is overdue does not block the others. */
function quorumNow({ islands }: RunState, quorum: number): number {
  const there = islands.training.size;
  return there < quorum ? quorum : Math.max(1, Math.min(quorum, there - islands.overdue));
}

/**
 * Somebody is due, and too few others are. They are waited for while they may just be slow; after that, who is not due counts as overdue until it is:
 * one that is there and never says that it is due stops nobody.
 */
function waitForOthers(step: Step, index: number, stage: Open): void {
  const { tallies, training: there } = step.state.islands;
  const { leaseMs, outer } = step.settings;
  // Without enough connected islands for a quorum, the wait has no limit.
  const isThere = outer.quorum === 'all' || there.size >= outer.quorum;
  if (tallies[index]!.due.size === 0 || !isThere) {
    if (stage.untilMs !== undefined) step.fragment(index, { stage: { kind: 'open' } });
    return;
  }
  if (stage.untilMs === undefined) {
    const tookMs = dueFor(step, index).reduce((most, { paces }) => {
      const { receivedMs } = paces[index]!;
      return receivedMs === null ? most : Math.max(most, step.nowMs - receivedMs);
    }, 0);
    const waitMs = Math.max(leaseMs, 1000 * outer.graceS, SLOWER * tookMs);
    return step.fragment(index, { stage: { ...stage, untilMs: step.nowMs + waitMs } });
  }
  if (step.nowMs < stage.untilMs) return;
  for (const { name, due } of training(step.state))
    if (due[index] === null && isPicked(step, index, name)) step.island(name, { overdue: true });
  step.fragment(index, { stage: { kind: 'open' } });
  advanceFragment(step, index);
}

/** How many times as long as the first due island another may take, on a slow machine. */
const SLOWER = 8;

/**
 * When a grace window closes: with overlap already before the first island would hold (Decoupled DiLoCo, arXiv 2604.21428: the grace is
 * no longer than the overlap that is left). With an exact overlap whoever is ahead holds, so that all are merged as of the same step.
 */
const closesMs = (
  { outer }: RunSettings,
  { untilMs, holdsMs }: FragmentState['stage'] & { readonly kind: 'grace' },
): number => (outer.overlapSteps === 0 || outer.exactOverlap ? untilMs : Math.min(untilMs, holdsMs));

/** When time alone decides something next, if it does: a grace window or the wait for contributions ends. Whoever drives the machine ticks then. */
export function deadlineMs(
  settings: RunSettings,
  { fragments, early, earlyFromMs, islands }: RunState,
): number | undefined {
  let first = early.size === 0 ? NEVER_MS : earlyFromMs;
  for (const [index, { stage, round }] of fragments.entries()) {
    if (stage.kind === 'open') first = Math.min(first, stage.untilMs ?? NEVER_MS);
    // The time of a round is over once somebody has finished.
    if (stage.kind === 'open' && islands.tallies[index]!.due.size > 0)
      first = Math.min(first, round?.untilMs ?? NEVER_MS);
    if (stage.kind === 'grace') first = Math.min(first, closesMs(settings, stage));
    if (stage.kind === 'pulling' || stage.kind === 'unmasking') first = Math.min(first, stage.untilMs);
  }
  return first === NEVER_MS ? undefined : first;
}

/** Those that train, and those that are away and have something to hand in. */
const islandsWithWork = (step: Step, index: number): readonly Island[] => [
  ...training(step.state),
  ...dueFor(step, index).filter(({ status }) => status === 'away'),
];

/** Those that are due: for what is done once a merge of them. */
const dueFor = (step: Step, index: number): readonly Island[] =>
  keysOf(step.state.islands.tallies[index]!.due).map((name) => step.islandOf(name));

/** Of those that were asked, who could answer and has not. */
const unanswered = (step: Step, { asked, arrived, open }: Pulling): readonly string[] =>
  open === 0 ? [] : keysOf(asked).filter((name) => !has(arrived, name) && canHandIn(step.islandOf(name)));

function pull(step: Step, index: number, due: readonly Island[]): void {
  const sum = sumOf(step, index, due);
  // Islands leave a coordinator that asks so few: somebody was lost since the first were due.
  if (sum !== undefined && sum.sites.length < step.settings.outer.secureAggregation!.minSites)
    return step.fragment(index, { stage: { kind: 'open' } });
  const islands = sum === undefined ? askedNow(step, index, due) : sum.sites.map(({ island }) => step.islandOf(island));
  // Updates of all who are there are on their way.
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

/** All but those whose update is on its way, or has come for this merge; and those that nobody is to wait for. */
function askedNow(step: Step, index: number, islands: readonly Island[]): readonly Island[] {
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

/** What lay at relays is here: what islands offer is added up next, if there is any. */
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
  // A sum of thirds is a whole number again.
  const runStep = Math.floor(progress + 1e-6);
  const nextStep = nextDue(step.settings, index, runStep);
  applyMerge(step, { fragment: index, contributions, runStep, progress, nextStep }, keysOf(stage.asked));
}

type Open = FragmentState['stage'] & { readonly kind: 'open' };
type Unmasking = FragmentState['stage'] & { readonly kind: 'unmasking' };
