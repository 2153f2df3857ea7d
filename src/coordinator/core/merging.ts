import { applyMerge } from './apply-merge.ts';
import { countEarly } from './due-reports.ts';
import { hasArrivedLate, reopenLate, withLate } from './late-updates.ts';
import { emptyMap, has, keysOf, mapFrom } from './persistent-map.ts';
import { patienceMs, pullFor } from './pull.ts';
import { canHandIn } from './roster.ts';
import { handingIn, isPicked, lacksIslands, pickMore } from './sampling.ts';
import { nextDue, partOfRound, training, wholeRound } from './schedule.ts';
import type { FragmentState, Island, Pulling, RunSettings, RunState } from './state.ts';
import { isMerging } from './stop-rules.ts';
import { type Collecting, NEVER_MS, type PullPlan, type Transition } from './transition.ts';
import { weighed } from './weights.ts';

/**
 * Decides when a fragment is merged, and from which updates (Decoupled DiLoCo, arXiv 2604.21428).
 *
 * 1. Islands report that they have finished their inner steps (`due-reports.ts`).
 * 2. Once a quorum is due and the grace window has closed, {@link pull} requests their updates.
 * 3. The updates arrive (`updates.ts`), until all are in or the pull times out (`pull.ts`).
 * 4. {@link merge} weights them, and `apply-merge.ts` emits the `merge` effect that the server executes.
 */

/**
 * Advances every fragment, but decides at most one merge per event, so that each merge is committed with the event that
 * caused it. The next event or tick decides the next.
 *
 * @returns whether a merge was decided
 */
export function advanceFragments(step: Transition): boolean {
  const { merges, fragments } = step.state;
  countEarly(step);
  for (const index of fragments.keys()) {
    advanceFragment(step, index);
    if (step.state.merges > merges) return true;
  }
  return false;
}

/** open → grace (a quorum is due) → pulling (all are due, or the window closed) → merged, and open again. */
function advanceFragment(step: Transition, index: number): void {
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
    default:
      for (const feature of step.features) feature.advance?.(step, index, stage);
  }
}

/** Requests updates from islands. */
function pull(step: Transition, index: number, candidates: readonly Island[]): void {
  const plan = step.features.reduce<PullPlan | undefined>(
    (before, { planPull }) => (before === undefined || planPull === undefined ? before : planPull(step, index, before)),
    { islands: candidates },
  );
  // No island is left to ask if all are already uploading late updates.
  if (plan === undefined || (plan.islands.length === 0 && !hasArrivedLate(step.state.fragments[index]!)))
    return step.fragment(index, { stage: { kind: 'open' } });
  const { islands, ...featureFields } = plan;
  step.fragment(index, {
    stage: {
      kind: 'pulling',
      sinceMs: step.nowMs,
      untilMs: step.nowMs + patienceMs(step, islands),
      asked: mapFrom(islands.map(({ name }) => [name, true])),
      arrived: emptyMap,
      open: islands.length,
      ...featureFields,
    },
  });
  for (const island of islands) step.send(island.name, pullFor(step.state.fragments[index]!, index, island)!);
}

/** Ends a pull, once all islands have answered or it has timed out. */
function endPull(step: Transition, index: number, stage: Pulling): void {
  const missing = unanswered(step, stage);
  for (const name of missing) step.island(name, { missed: step.islandOf(name).missed + 1 });
  const complete = { ...stage, arrived: withLate(step.state.fragments[index]!, stage.arrived) };
  if (missing.length > 0) for (const feature of step.features) feature.pullTimedOut?.(step, index, complete, missing);
  aggregateUpdates(step, index, complete);
}

/** Merges the collected updates, unless a feature has to process them first. */
export function aggregateUpdates(step: Transition, index: number, stage: Collecting): void {
  if (!step.features.some((feature) => feature.aggregate?.(step, index, stage))) merge(step, index, stage);
}

/** Decides the merge: the weight of each update, and the step that the run reaches. */
export function merge(step: Transition, index: number, stage: Collecting): void {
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

/** Advances an open fragment under client sampling. */
function advanceRound(step: Transition, index: number, stage: Open, allDue: boolean): void {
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
function waitForBudget(step: Transition, index: number, stage: Open): void {
  const { untilMs = step.nowMs + step.settings.gatherMs } = stage;
  if (step.nowMs >= untilMs) step.update({ isSpent: true });
  else if (stage.untilMs === undefined) step.fragment(index, { stage: { kind: 'open', untilMs } });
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
function waitForOthers(step: Transition, index: number, stage: Open): void {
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
const islandsWithWork = (step: Transition, index: number): readonly Island[] => [
  ...training(step.state),
  ...dueFor(step, index).filter(({ status }) => status === 'away'),
];

/** The islands that are due. O(due islands): call it once per merge. */
const dueFor = (step: Transition, index: number): readonly Island[] =>
  keysOf(step.state.islands.tallies[index]!.due).map((name) => step.islandOf(name));

/** Pulled islands that could have answered but have not. */
const unanswered = (step: Transition, { asked, arrived, open }: Pulling): readonly string[] =>
  open === 0 ? [] : keysOf(asked).filter((name) => !has(arrived, name) && canHandIn(step.islandOf(name)));

type Open = FragmentState['stage'] & { readonly kind: 'open' };

/** Whether fewer islands are training than secure aggregation requires. */
export const isBelowMinimum = ({ settings, state }: Transition): boolean =>
  state.islands.training.size < (settings.outer.secureAggregation?.minSites ?? 0);
