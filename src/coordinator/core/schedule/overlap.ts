import { codecFor } from '../../../exchange/outer/codecs/index.ts';
import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { isPlainRounds } from '../../../exchange/outer/settings.ts';
import { islandOf } from '../membership/roster.ts';
import type { RunSettings, RunState } from '../state.ts';
import { assignedWorkOf } from '../work/work-ledger.ts';
import { mergeBytesOf } from './download-time.ts';
import { currentPlan, plannedOverlapSteps } from './round-state.ts';
import { claimedSpeedOf, stepsUntilDue } from './schedule.ts';

/**
 * Decides whether an island trains on during a merge (`outer.adaptiveOverlap`). Such steps start from stale parameters,
 * which raises the loss (docs/results/training.md#overlap), so only islands that would wait for their link
 * overlap. The island uploads the same steps as in a blocking round, so the merge schedule does not depend on this
 * decision, and islands that ignore it can take part.
 */

/** An island's link as the coordinator measures it; null while unknown. */
export interface MeasuredLink {
  readonly inBitsPerS: number | null;
  readonly outBitsPerS: number | null;
  readonly roundTripMs: number | null;
}

/** An island blocks if its link takes less than this share of a round's training time. */
const MAX_BLOCKED_SHARE = 0.02;
/** A stale step raises the loss at most as much as leaving out this part of a step (docs/design/decisions.md). */
const STALE_STEP_COST = 0.3;
/** Overlap hides at most one round. If the link takes longer than this many, the speedup does not repay the loss. */
const MAX_LINK_ROUNDS = 2;
/** Shorter times cannot be told from scheduling delays. */
const MIN_LINK_MS = 50;
/** Safety factor for varying bandwidth and retransmissions. */
const SAFETY_FACTOR = 1.5;
/** An island handles the request for its update, and the merged fragment, only at the end of a step. */
const BOUNDARY_STEPS = 2;

/** The overlap of a planned round (`round-plan.ts`), which needs no measured link; undefined without a plan. */
export function plannedOverlapOf(
  settings: RunSettings,
  state: RunState,
  name: string,
): { readonly overlapSteps?: number } | undefined {
  const plan = currentPlan(settings, state);
  if (plan === undefined) return undefined;
  if (islandOf(state.islands, name)!.earlyShare !== undefined) return {};
  const overlapSteps =
    assignedWorkOf(state, name)?.maxOverlapSteps ?? plannedOverlapSteps(plan, stepsUntilDue(settings, state, 0, name));
  return overlapSteps > 0 ? { overlapSteps } : {};
}

/** @returns the field that the island's `place` message gets, if the round that starts now overlaps its merge */
export function overlapOf(
  settings: RunSettings,
  state: RunState,
  name: string,
  link: MeasuredLink,
  fragments: readonly Fragment[],
): { readonly overlapSteps?: number } {
  const wait = waitOf(settings, state, name, link, fragments);
  if (wait === undefined || wait.linkSteps < 1) return {};
  return { overlapSteps: Math.min(Math.ceil(SAFETY_FACTOR * wait.linkSteps) + BOUNDARY_STEPS, wait.maxSteps) };
}

/**
 * A link that takes only a part of a step is overlapped by one step, which the `pull` allows. An earlier start would
 * delay the upload until the end of that step, and so make a second step stale.
 *
 * @returns the field that the island's `pull` message gets
 */
export function uploadOverlapOf(
  settings: RunSettings,
  state: RunState,
  name: string,
  link: MeasuredLink,
  fragments: readonly Fragment[],
): { readonly overlapSteps?: number } {
  if (currentPlan(settings, state) !== undefined) return {};
  const { linkSteps = 0 } = waitOf(settings, state, name, link, fragments) ?? {};
  return linkSteps >= STALE_STEP_COST && linkSteps < 1 ? { overlapSteps: 1 } : {};
}

/** The steps that an island's link takes, and the most that may overlap them; undefined if the island must block. */
function waitOf(
  { outer, steps, tokensPerStep, rl }: RunSettings,
  state: RunState,
  name: string,
  link: MeasuredLink,
  fragments: readonly Fragment[],
): { readonly linkSteps: number; readonly maxSteps: number } | undefined {
  if (outer.adaptiveOverlap !== true || outer.schedule === 'fixed' || !isPlainRounds(outer) || rl === true)
    return undefined;
  const island = islandOf(state.islands, name)!;
  const tokensPerS = claimedSpeedOf(island);
  // An island that uploads early already overlaps with the others' training.
  if (tokensPerS === 0 || tokensPerStep === undefined || island.earlyShare !== undefined) return undefined;
  const upBytes = codecFor(island.thin?.codec ?? outer.upCodec, fragments[0]!).mostBytes;
  // Two round trips: the report that the round is over and the request for the update, then the update and the result.
  const linkMs =
    2 * (link.roundTripMs ?? 0) +
    transferMs(upBytes, link.inBitsPerS) +
    transferMs(mergeBytesOf(outer, fragments), link.outBitsPerS);
  const { runStep, nextStep } = state.fragments[0]!;
  const assigned = assignedWorkOf(state, name);
  if (state.work !== undefined && assigned === undefined) return undefined;
  const roundSteps = assigned?.steps ?? nextStep - runStep;
  const linkSteps = (linkMs * tokensPerS) / (1_000 * tokensPerStep);
  const rounds = linkSteps / roundSteps;
  if (linkMs < MIN_LINK_MS || rounds < MAX_BLOCKED_SHARE || rounds > MAX_LINK_ROUNDS) return undefined;
  const maxSteps = Math.min(roundSteps, assigned?.maxOverlapSteps ?? steps - nextStep);
  return maxSteps > 0 ? { linkSteps, maxSteps } : undefined;
}

const transferMs = (bytes: number, bitsPerS: number | null): number => (bitsPerS ? (8_000 * bytes) / bitsPerS : 0);
