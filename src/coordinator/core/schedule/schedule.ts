import { innerStepsAt, type OuterSettings } from '../../../exchange/outer/settings.ts';
import { isMomentum } from '../../../exchange/outer/shared-momentum.ts';
import type { ControlMessage, Event } from '../events.ts';
import { canUpload, islandOf, trainingNames } from '../membership/roster.ts';
import { maxProgress } from '../merge/claims.ts';
import { isLateAwaited, lateOf } from '../merge/late-updates.ts';
import { emptyMap, entriesOf, entryOf, has, valuesOf } from '../persistent-map.ts';
import type { FragmentState, Island, Pulling, RunSettings, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import { assignedWorkOf } from '../work/work-ledger.ts';
import { countsMeanSteps, currentPlan, dataLeadOf, innerStepsOf } from './round-state.ts';
import type { RoundPlan } from './schedule-state.ts';
import { sharedRoundSteps, sharesSteps } from './shared-steps.ts';

/** The merge schedule: when each fragment is due, and whether an island's update is still accepted. */

/** All training islands. O(islands): call it once per merge, not once per event. */
export const trainingIslands = ({ islands }: Pick<RunState, 'islands'>): readonly Island[] =>
  trainingNames(islands).map((name) => islandOf(islands, name)!);

export const countTraining = ({ islands }: Pick<RunState, 'islands'>): number => islands.training.size;

export const dueStepOf = (
  { innerSteps, fragments }: Pick<OuterSettings, 'innerSteps' | 'fragments'>,
  fragment: number,
): number => Math.max(1, Math.round(((fragment + 1) * innerSteps) / fragments));

/** When a fragment is first due after step `from`. Fragments are staggered evenly over the H inner steps. */
export function firstDue(settings: RunSettings, fragment: number, from: number): number {
  const { outer, steps } = settings;
  if (isMomentum(outer, fragment)) return momentumDue(settings, from);
  return Math.min(steps, from + dueStepOf(outer, fragment));
}

/** When a fragment is due next, after a merge at the run's step `runStep`. */
export function nextDue(settings: RunSettings, fragment: number, runStep: number): number {
  if (isMomentum(settings.outer, fragment)) return momentumDue(settings, runStep);
  const { startSteps } = settings.outer;
  if (runStep < startSteps) return Math.min(settings.steps, runStep + 1);
  if (startSteps > 0 && runStep === startSteps) return firstDue(settings, fragment, runStep);
  return Math.min(settings.steps, runStep + innerStepsAt(settings.outer, runStep));
}

/** The shared momentum is due with the model's last fragment, every `shareMomentumEvery` rounds. */
function momentumDue(settings: RunSettings, from: number): number {
  const { fragments, shareMomentumEvery } = settings.outer;
  let due = from;
  for (let round = 0; round < shareMomentumEvery!; round++) due = nextDue(settings, fragments - 1, due);
  return due;
}

/** Whether version `base` of a fragment is within `maxStaleness`. */
export const isFreshEnough = ({ outer }: RunSettings, { version }: FragmentState, base: number): boolean =>
  base <= version && version - base <= outer.maxStaleness;

type Claim = Pick<Event & { readonly kind: 'contributed' }, 'island' | 'fragment' | 'version' | 'round'>;

/** Whether an update was requested, and its round has not been merged yet. */
export function isAwaited(settings: RunSettings, state: RunState, claim: Claim): boolean {
  const { island, fragment, version, round } = claim;
  const known = state.fragments[fragment];
  const late = known && entryOf(lateOf(known), island);
  if (late !== undefined) {
    const { merged } = islandOf(state.islands, island)!;
    return round > merged[fragment]! && isLateAwaited(late, version, settings.outer);
  }
  if (known?.stage.kind !== 'pulling' || !has(known.stage.asked, island)) return false;
  // Accept one update per island and merge: a duplicate would only fill the buffer.
  if (has(known.stage.arrived, island)) return false;
  const from = islandOf(state.islands, island)!;
  // The island has since received a merge that lacks this update, and carries that work over into its next round.
  const { carryOver, exactOverlap } = settings.outer;
  if ((carryOver || exactOverlap) && version < from.sent[fragment]!) return false;
  return isNext(settings, known, from, claim);
}

/**
 * Whether to accept an upload that is starting: it is requested now, or may be by the time it completes. A pull that
 * times out empty is retried at once, and the island does not restart its upload for that.
 */
export function acceptsUpload(settings: RunSettings, state: RunState, begun: Claim): boolean {
  if (isAwaited(settings, state, begun)) return true;
  const known = state.fragments[begun.fragment];
  const from = islandOf(state.islands, begun.island);
  return known?.stage.kind === 'open' && from !== undefined && isNext(settings, known, from, begun);
}

/** Whether an upload in progress can still be merged, now or after the next pull. */
export function mayBeAwaited(settings: RunSettings, state: RunState, begun: Claim): boolean {
  const [known, from] = [state.fragments[begun.fragment], islandOf(state.islands, begun.island)];
  if (known === undefined || from === undefined) return false;
  return isAwaited(settings, state, begun) || isNext(settings, known, from, begun);
}

/** Whether the round is unmerged and its base version is recent enough. */
const isNext = (settings: RunSettings, known: FragmentState, from: Island, { fragment, version, round }: Claim) =>
  canUpload(from) && round > from.merged[fragment]! && isFreshEnough(settings, known, version);

function newestRound({ fragments, islands }: RunState, fragment: number, island: string): number {
  const { stage, ...rest } = fragments[fragment]!;
  const arrived = 'arrived' in stage ? (entryOf(stage.arrived, island)?.round ?? 0) : 0;
  const late = entryOf(lateOf(rest), island)?.arrived?.round ?? 0;
  return Math.max(arrived, late, islandOf(islands, island)!.merged[fragment]!);
}

/** An island's steps in a planned round. One that joins midway gets those that fit its last known speed. */
function plannedSteps(plan: RoundPlan, { schedule }: RunState, island: string): number {
  const stepMs = entryOf(schedule!.islands, island)?.stepMs ?? null;
  const fitting = stepMs === null ? innerStepsOf(plan) : Math.floor(plan.roundMs / stepMs);
  return entryOf(plan.steps, island) ?? Math.min(plan.maxSteps, fitting);
}

/** Inner steps until an island that receives a fragment now must report it due; 0 if the run has no work for it. */
export const stepsUntilDue = (settings: RunSettings, state: RunState, fragment: number, island: string): number =>
  state.work === undefined
    ? scheduledSteps(settings, state, fragment, island)
    : (assignedWorkOf(state, island)?.steps ?? 0);

/**
 * The inner steps that the schedule gives an island in this round; 0 if the fragment is finished. With
 * `stepsBySpeed`, slower islands take proportionally fewer (dynamic local updates, arXiv 2401.09135, section 5). An
 * island with a slow uplink also takes fewer (`earlyShare`).
 */
export function scheduledSteps(settings: RunSettings, state: RunState, fragment: number, island: string): number {
  const { nextStep, runStep, fastest } = state.fragments[fragment]!;
  const known = islandOf(state.islands, island)!;
  const { earlyShare = 1 } = known;
  const plan = currentPlan(settings, state);
  if (plan !== undefined) return Math.max(1, Math.round(earlyShare * plannedSteps(plan, state, island)));
  const isShared = sharesSteps(settings) && runStep < settings.steps;
  const length = isShared ? sharedRoundSteps(settings, state, runStep) : nextStep - runStep;
  const steps = length === 0 ? 0 : Math.max(1, Math.round(earlyShare * length));
  if (!settings.outer.stepsBySpeed || steps === 0 || fastest === null) return steps;
  const own = claimedSpeedOf(known);
  return own === 0 ? steps : Math.max(1, Math.min(steps, Math.round((steps * own) / fastest)));
}

/** Keeps reported throughput finite, for sums and JSON. */
const MAX_SPEED = 1e12;

/** The island's reported tokens per second of compute since it connected; 0 if it has reported none. */
export const claimedSpeedOf = ({ progress }: Island): number =>
  progress === null || progress.computeS === 0 ? 0 : Math.min(MAX_SPEED, progress.tokens / progress.computeS);

/** The run's step after an asynchronous merge: the merged steps are averaged over all training islands. */
export function progressAfterAsyncMerge(tx: Transition, index: number, { arrived }: Pick<Pulling, 'arrived'>): number {
  const steps = valuesOf(arrived).reduce((sum, contribution) => sum + contribution.steps, 0);
  const { progress } = tx.state.fragments[index]!;
  return Math.min(tx.settings.steps, progress + steps / Math.max(1, countTraining(tx.state)));
}

/** The run's step after a synchronous merge: as scheduled, unless the islands trained fewer steps. */
export function progressAfterSyncMerge(tx: Transition, index: number, { arrived }: Pick<Pulling, 'arrived'>): number {
  const { progress, nextStep, runStep } = tx.state.fragments[index]!;
  const trained = countsMeanSteps(tx)
    ? meanSteps(tx, arrived)
    : maxProgress(valuesOf(arrived).map(({ steps }) => steps));
  return Math.min(Math.max(nextStep, runStep), Math.max(progress, runStep) + trained);
}

/** The round's steps per island that it was meant for. No island counts with more steps than it was asked for. */
function meanSteps(tx: Transition, arrived: Pulling['arrived']): number {
  const { settings, state } = tx;
  const plan = currentPlan(settings, state);
  const steps = entriesOf(arrived).reduce(
    (sum, [island, update]) => sum + Math.min(update.steps, stepsUntilDue(settings, state, 0, island)),
    0,
  );
  // The next plan is credited with the remainder.
  return plan === undefined ? steps / islandsInRound(tx) : Math.floor((steps + plan.creditedSteps) / plan.islands);
}

/** The number of islands that the round in progress was meant for. */
export const islandsInRound = ({ settings, state }: Transition): number =>
  currentPlan(settings, state)?.islands ??
  Math.max(1, trainingIslands(state).filter(({ expected }) => expected[0]).length);

/** The schedule that is sent to an island along with a fragment's parameters. */
export function fragmentCursorOf(settings: RunSettings, state: RunState, fragment: number, island: string) {
  const { version } = state.fragments[fragment]!;
  return {
    fragment,
    version,
    stepsUntilDue: stepsUntilDue(settings, state, fragment, island),
    round: newestRound(state, fragment, island),
    ...dataCursorOf(settings, state, island),
  };
}

type DataCursor = Pick<
  ControlMessage & { readonly kind: 'place' },
  'dataLead' | 'ranges' | 'scheduleStride' | 'rateFactor' | 'overlapScale'
>;

/** Where an island reads in its data, in the form that it understands. */
function dataCursorOf({ expectedIslands }: RunSettings, state: RunState, island: string): DataCursor {
  const { work, mergedByIsland = emptyMap } = state;
  const leadOf = (dataLead: number): DataCursor => (dataLead === 0 ? {} : { dataLead });
  if (work === undefined) return leadOf(dataLeadOf(state, island));
  const { follows } = islandOf(state.islands, island)!;
  const { ranges = [], scheduleStride = 1, rateFactor } = assignedWorkOf(state, island) ?? {};
  const { overlapScale } = work;
  if (follows === 'ranges')
    return {
      ranges,
      ...(scheduleStride !== 1 && { scheduleStride }),
      ...(rateFactor && { rateFactor }),
      ...(overlapScale && { overlapScale }),
    };
  const { runStep } = state.fragments[0]!;
  // An island with a shard of its own continues where its merged steps ended.
  const hasShard = follows === undefined && expectedIslands > 1;
  return leadOf((hasShard ? (entryOf(mergedByIsland, island)?.steps ?? 0) : (ranges[0]?.[0] ?? runStep)) - runStep);
}
