import { isAsynchronous } from '../../../exchange/outer/round-properties.ts';
import { markExcluded } from '../faults/index.ts';
import { isMerging } from '../lifecycle/stop-rules.ts';
import { markNewcomer, regularsAmong } from '../membership/newcomers.ts';
import { canUpload } from '../membership/roster.ts';
import { islandsToPull, isPicked, lacksIslands, pickMore } from '../membership/sampling.ts';
import { emptyMap, has, keysOf, mapFrom } from '../persistent-map.ts';
import { planRound } from '../schedule/round-plan.ts';
import { currentPlan, isMeasured } from '../schedule/round-state.ts';
import { nextDue, progressAfterAsyncMerge, progressAfterSyncMerge, trainingIslands } from '../schedule/schedule.ts';
import { endOfSharedRound, sharedProgress, sharedRoundSteps, sharesSteps } from '../schedule/shared-steps.ts';
import type { FragmentState, Island, Pulling, RunSettings, RunState } from '../state.ts';
import { type Collecting, NEVER_MS, type PullPlan, type Transition } from '../transition.ts';
import { doneStepsAfter } from '../work/work-ledger.ts';
import { applyMerge } from './apply-merge.ts';
import { countEarly } from './due-reports.ts';
import { hasArrivedLate, reopenLate, withLate } from './late-updates.ts';
import { pullFor, pullTimeoutMs } from './pull.ts';
import { withMergeWeights } from './weights.ts';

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
export function advanceFragments(tx: Transition): boolean {
  const { merges, fragments } = tx.state;
  countEarly(tx);
  for (const index of fragments.keys()) {
    advanceFragment(tx, index);
    if (tx.state.merges > merges) return true;
  }
  return false;
}

/** open → grace (a quorum is due) → pulling (all are due, or the window closed) → merged, and open again. */
function advanceFragment(tx: Transition, index: number): void {
  const { stage, runStep } = tx.state.fragments[index]!;
  if (runStep >= tx.settings.steps || tx.state.checkpoint?.thenStop === true) return;
  // A stop waits until no merge is in progress. With several fragments, that requires not starting new ones.
  if (tx.state.stopRequested && !('arrived' in stage) && isMerging(tx)) {
    if (stage.untilMs !== undefined) tx.fragment(index, { stage: { kind: 'open' } });
    return;
  }
  const { quorum, graceS, pull: pullMode } = tx.settings.outer;
  const { due: dueNow, lacking } = tx.state.islands.tallies[index]!;
  const due = dueNow.size;
  const allDue = due > 0 && lacking === 0;
  const enough = due > 0 && (quorum === 'all' || due >= quorumNow(tx.state, quorum));
  switch (stage.kind) {
    case 'open':
      if (isBelowMinimum(tx)) return;
      // All punctual islands have left, so only updates that missed an earlier merge remain to be merged.
      if (due === 0 && lacking === 0 && hasArrivedLate(tx.state.fragments[index]!))
        return pull(tx, index, trainingIslands(tx.state));
      if (tx.settings.outer.sampling !== undefined) return advanceRound(tx, index, stage, allDue);
      if (pullMode === 'due') {
        if (allDue || (enough && quorum !== 'all')) return pull(tx, index, dueFor(tx, index));
        return waitForOthers(tx, index, stage);
      }
      if (!enough) return waitForOthers(tx, index, stage);
      if (allDue) return pull(tx, index, islandsWithWork(tx, index));
      return tx.fragment(index, {
        stage: {
          kind: 'grace',
          sinceMs: tx.nowMs,
          untilMs: tx.nowMs + graceS * 1000,
          holdsMs: dueFor(tx, index).reduce((first, island) => Math.min(first, island.due[index]!), NEVER_MS),
        },
      });
    case 'grace':
      if (allDue || tx.nowMs >= closesMs(tx.settings, stage)) pull(tx, index, islandsWithWork(tx, index));
      return;
    case 'pulling':
      if ((stage.open <= 0 || tx.nowMs >= stage.untilMs) && tx.mayMerge) endPull(tx, index, stage);
      return;
    default:
      for (const feature of tx.features) feature.advance?.(tx, index, stage);
  }
}

function pull(tx: Transition, index: number, candidates: readonly Island[]): void {
  const plan = tx.features.reduce<PullPlan | undefined>(
    (before, { planPull }) => (before === undefined || planPull === undefined ? before : planPull(tx, index, before)),
    { islands: candidates },
  );
  // No update can be requested if every island is still uploading one that missed an earlier merge.
  if (plan === undefined || (plan.islands.length === 0 && !hasArrivedLate(tx.state.fragments[index]!)))
    return tx.fragment(index, { stage: { kind: 'open' } });
  const { islands, ...featureFields } = plan;
  tx.fragment(index, {
    stage: {
      kind: 'pulling',
      sinceMs: tx.nowMs,
      untilMs: tx.nowMs + pullTimeoutMs(tx, islands),
      asked: mapFrom(islands.map(({ name }) => [name, true])),
      arrived: emptyMap,
      open: islands.length,
      ...regularsAmong(islands),
      ...featureFields,
    },
  });
  for (const island of islands) tx.send(island.name, pullFor(tx.state.fragments[index]!, index, island)!);
}

/** Ends a pull, once all islands have answered or it has timed out. */
function endPull(tx: Transition, index: number, stage: Pulling): void {
  const missing = unanswered(tx, stage);
  for (const name of missing) {
    tx.island(name, { missed: tx.islandOf(name).missed + 1 });
    markNewcomer(tx, name);
  }
  const complete = { ...stage, arrived: withLate(tx.state.fragments[index]!, stage.arrived) };
  if (missing.length > 0) for (const feature of tx.features) feature.pullTimedOut?.(tx, index, complete, missing);
  aggregateUpdates(tx, index, { ...complete, arrived: markExcluded(tx, complete.arrived) });
}

/** Merges the collected updates, unless a feature has to process them first. */
export function aggregateUpdates(tx: Transition, index: number, stage: Collecting): void {
  if (!tx.features.some((feature) => feature.aggregate?.(tx, index, stage))) merge(tx, index, stage);
}

/** Decides the merge: the weight of each update, and the step that the run reaches. */
export function merge(tx: Transition, index: number, stage: Collecting): void {
  const contributions = withMergeWeights(tx, stage.arrived);
  if (!contributions.some(({ weight }) => weight > 0)) {
    reopenLate(tx, index, keysOf(stage.arrived));
    return tx.fragment(index, { stage: { kind: 'open' } });
  }
  const doneSteps = sharesSteps(tx.settings) ? doneStepsAfter(tx.state, contributions) : undefined;
  const progress =
    doneSteps === undefined
      ? (isAsynchronous(tx.settings.outer) ? progressAfterAsyncMerge : progressAfterSyncMerge)(tx, index, stage)
      : sharedProgress(tx, doneSteps);
  // The tolerance absorbs rounding errors, e.g. in a sum of thirds.
  const runStep = Math.floor(progress + 1e-6);
  for (const feature of tx.features) feature.beforePlan?.(tx, contributions, runStep);
  const usualStep =
    doneSteps === undefined
      ? nextDue(tx.settings, index, runStep)
      : endOfSharedRound(tx, doneSteps, sharedRoundSteps(tx.settings, tx.state, runStep));
  const nextStep = isMeasured(tx.settings) ? planRound(tx, contributions, runStep, usualStep) : usualStep;
  applyMerge(tx, { fragment: index, contributions, runStep, progress, nextStep }, keysOf(stage.asked));
}

/** Advances an open fragment under client sampling. */
function advanceRound(tx: Transition, index: number, stage: Open, allDue: boolean): void {
  if (lacksIslands(tx, index)) {
    pickMore(tx, index);
    const { differentialPrivacy } = tx.settings.outer;
    if (differentialPrivacy !== undefined && lacksIslands(tx, index)) return waitForBudget(tx, index, stage);
  } else if (allDue) return pull(tx, index, dueFor(tx, index));
  const names = islandsToPull(tx, index);
  if (names === undefined) return waitForOthers(tx, index, stage);
  return pull(tx, index, names.map((name) => tx.islandOf(name)).filter(canUpload));
}

/** The connected islands have spent their privacy budget. Waits for others to return, and otherwise ends the run. */
function waitForBudget(tx: Transition, index: number, stage: Open): void {
  const { untilMs = tx.nowMs + tx.settings.gatherMs } = stage;
  if (tx.nowMs >= untilMs) tx.update({ isSpent: true });
  else if (stage.untilMs === undefined) tx.fragment(index, { stage: { kind: 'open', untilMs } });
}

/** The effective quorum. Islands that did not finish their steps in time lower it, so they do not block the others. */
function quorumNow({ islands }: RunState, quorum: number): number {
  const connected = islands.training.size;
  return connected < quorum ? quorum : Math.max(1, Math.min(quorum, connected - islands.overdue));
}

/**
 * Waits for a quorum after the first island is due. At the timeout, the islands that are not due are marked overdue, so
 * that a connected island which never reports cannot stall the run.
 */
function waitForOthers(tx: Transition, index: number, stage: Open): void {
  const { tallies, training: connected } = tx.state.islands;
  const { leaseMs, outer } = tx.settings;
  // While fewer islands are connected than the quorum needs, the merge waits without a timeout.
  const canReachQuorum = outer.quorum === 'all' || connected.size >= outer.quorum;
  if (tallies[index]!.due.size === 0 || !canReachQuorum) {
    if (stage.untilMs !== undefined) tx.fragment(index, { stage: { kind: 'open' } });
    return;
  }
  if (stage.untilMs === undefined) {
    const tookMs = dueFor(tx, index).reduce((max, { paces }) => {
      const { receivedMs } = paces[index]!;
      return receivedMs === null ? max : Math.max(max, tx.nowMs - receivedMs);
    }, 0);
    // In a planned round, all islands should finish together. One that needs twice its time uploads what it has.
    const roundMs = currentPlan(tx.settings, tx.state)?.roundMs ?? STRAGGLER_FACTOR * tookMs;
    const waitMs = Math.max(leaseMs, 1000 * outer.graceS, roundMs);
    return tx.fragment(index, { stage: { ...stage, untilMs: tx.nowMs + waitMs } });
  }
  if (tx.nowMs < stage.untilMs) return;
  for (const { name, due } of trainingIslands(tx.state))
    if (due[index] === null && isPicked(tx, index, name)) tx.island(name, { overdue: true });
  tx.fragment(index, { stage: { kind: 'open' } });
  advanceFragment(tx, index);
}

/** The other islands may take this many times as long as the first island that finished its inner steps. */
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
    // A round's deadline applies only once at least one island has finished its inner steps.
    if (stage.kind === 'open' && islands.tallies[index]!.due.size > 0)
      first = Math.min(first, round?.untilMs ?? NEVER_MS);
    if (stage.kind === 'grace') first = Math.min(first, closesMs(settings, stage));
    if (stage.kind === 'pulling' || stage.kind === 'unmasking') first = Math.min(first, stage.untilMs);
  }
  return first === NEVER_MS ? undefined : first;
}

/** Training islands, plus away islands with unmerged work. */
const islandsWithWork = (tx: Transition, index: number): readonly Island[] => [
  ...trainingIslands(tx.state),
  ...dueFor(tx, index).filter(({ status }) => status === 'away'),
];

/** The islands that have finished their inner steps for a fragment. Linear in their number: call it once per merge. */
const dueFor = (tx: Transition, index: number): readonly Island[] =>
  keysOf(tx.state.islands.tallies[index]!.due).map((name) => tx.islandOf(name));

/** Islands that were asked for an update and can upload, but have not. */
const unanswered = (tx: Transition, { asked, arrived, open }: Pulling): readonly string[] =>
  open === 0 ? [] : keysOf(asked).filter((name) => !has(arrived, name) && canUpload(tx.islandOf(name)));

type Open = FragmentState['stage'] & { readonly kind: 'open' };

/** Whether fewer islands are training than secure aggregation requires. */
export const isBelowMinimum = ({ settings, state }: Transition): boolean =>
  state.islands.training.size < (settings.outer.secureAggregation?.minSites ?? 0);
