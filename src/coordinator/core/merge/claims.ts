import { isAsynchronous } from '../../../exchange/outer/round-properties.ts';
import { maxInnerSteps } from '../../../exchange/outer/settings.ts';
import type { NormSample } from '../faults/state.ts';
import type { FragmentState, Pace, RunSettings } from '../state.ts';

/**
 * Bounds the step and token counts that islands report. A count is named `claimed…` until it has been bounded by the
 * elapsed time on the coordinator's clock, the median training speed, and the run's settings. Merge weights, stop rules
 * and the run's step use only bounded counts.
 *
 * The coordinator measures each island's speed (`pace`) as steps per time from broadcast to due. Using the median keeps
 * one malicious island from changing the bounds of the others.
 */

export const UNKNOWN_PACE: Pace = { workSinceMs: null, receivedMs: null, stepsPerMs: null };

/** The timing of an island that starts a round now. */
export const startingAt = ({ stepsPerMs }: Pace, nowMs: number): Pace => ({
  workSinceMs: nowMs,
  receivedMs: nowMs,
  stepsPerMs,
});

/** Maximum speed relative to the median, e.g. a GPU among small CPUs. */
const MAX_SPEEDUP = 64;
/** With `stepsBySpeed`: maximum claimed speed relative to the median. Limits how far others' step counts shrink. */
const MAX_CLAIMED_SPEEDUP = 8;
/** Synchronous merges: maximum speed relative to the median, as an island that finishes early shortens all rounds. */
const MAX_SYNC_SPEEDUP = 4;
/** Maximum rounds of work in one update while no median speed is known. */
const MAX_UNTIMED_ROUNDS = 4;
/** With a measured schedule, an update may always hold this many of the longest planned rounds. */
const MAX_PLANNED_ROUNDS = 2;
/** A merge advances the run by at most this multiple of the mean steps, excluding the fastest quarter of islands. */
const MAX_PROGRESS_FACTOR = 4;
const MIN_ISLANDS = 3;

/** Median steps per millisecond; null while too few islands have been measured. */
export function medianPace(votes: readonly NormSample[]): number | null {
  const paces = votes.flatMap(({ stepsPerMs }) => (typeof stepsPerMs === 'number' ? [stepsPerMs] : []));
  return paces.length < MIN_ISLANDS ? null : paces.toSorted((a, b) => a - b)[paces.length >> 1]!;
}

/**
 * The highest reported throughput in tokens per second, capped at a multiple of the median. Slower islands take
 * proportionally fewer steps.
 *
 * @returns null if no island has reported one
 */
export function fastestSpeed(votes: readonly NormSample[]): number | null {
  const claimed = votes.flatMap(({ claimedTokensPerS = 0 }) => (claimedTokensPerS > 0 ? [claimedTokensPerS] : []));
  if (claimed.length === 0) return null;
  const sorted = claimed.toSorted((a, b) => a - b);
  const capped =
    sorted.length < MIN_ISLANDS ? Number.POSITIVE_INFINITY : MAX_CLAIMED_SPEEDUP * sorted[(sorted.length - 1) >> 1]!;
  return Math.min(sorted.at(-1)!, capped);
}

export interface Claim {
  readonly claimedSteps: number;
  readonly claimedTokens: number;
}

/** Caps the claimed steps and tokens at what the elapsed time allows. */
export function boundedClaim(
  { outer, tokensPerStep }: Pick<RunSettings, 'outer' | 'tokensPerStep'>,
  { pace: usual, isMomentum, maxSteps = 0 }: Pick<FragmentState, 'pace' | 'isMomentum' | 'maxSteps'>,
  { workSinceMs }: Pace,
  claim: Claim,
  nowMs: number,
): { readonly steps: number; readonly tokens: number } {
  const timeFor =
    usual === null || workSinceMs === null
      ? MAX_UNTIMED_ROUNDS * (maxInnerSteps(outer) * (isMomentum ? outer.shareMomentumEvery! : 1) + outer.overlapSteps)
      : Math.ceil(MAX_SPEEDUP * usual * Math.max(0, nowMs - workSinceMs));
  return cappedClaim({ tokensPerStep }, claim, Math.max(1, timeFor, MAX_PLANNED_ROUNDS * maxSteps));
}

/** Caps the claimed steps at `maxSteps`, and the tokens in proportion. */
export function cappedClaim(
  { tokensPerStep }: Pick<RunSettings, 'tokensPerStep'>,
  { claimedSteps, claimedTokens }: Claim,
  maxSteps: number,
): { readonly steps: number; readonly tokens: number } {
  const steps = Math.min(claimedSteps, maxSteps);
  const share = claimedSteps === 0 ? 0 : steps / claimedSteps;
  return {
    steps,
    // Logs from earlier versions lack `tokensPerStep`, so their token claims have no per-step limit.
    tokens: Math.min(Math.floor(claimedTokens * share), steps * (tokensPerStep ?? Number.MAX_SAFE_INTEGER)),
  };
}

/** Whether the claimed tokens fit into the claimed steps. An update that claims more is not merged. */
export const isConsistent = (
  { tokensPerStep }: Pick<RunSettings, 'tokensPerStep'>,
  { claimedSteps, claimedTokens }: Claim,
): boolean => tokensPerStep === undefined || claimedTokens <= claimedSteps * tokensPerStep;

/** The earliest time, from now on, at which an island can plausibly have finished `planned` inner steps. */
export function dueFromMs(
  { outer }: Pick<RunSettings, 'outer'>,
  { pace: usual, maxSteps }: Pick<FragmentState, 'pace' | 'maxSteps'>,
  { receivedMs }: Pace,
  planned: number,
  nowMs: number,
): number {
  // A planned round has its own timeout (`merging.ts`), so an early island cannot shorten it.
  if (usual === null || receivedMs === null || maxSteps !== undefined) return nowMs;
  const sooner = isAsynchronous(outer) ? MAX_SPEEDUP : MAX_SYNC_SPEEDUP;
  return Math.max(nowMs, receivedMs + planned / (sooner * usual));
}

/** Updates an island's measured speed. @param steps taken since it received the fragment */
export const withMeasuredSpeed = (pace: Pace, steps: number, nowMs: number): Pace =>
  pace.receivedMs === null || steps === 0
    ? pace
    : { ...pace, stepsPerMs: steps / Math.max(1, nowMs - pace.receivedMs) };

/** The most steps by which a merge may advance the run, so that the run does not get ahead of most islands. */
export function maxProgress(steps: readonly number[]): number {
  const sorted = steps.toSorted((a, b) => a - b);
  if (sorted.length < MIN_ISLANDS) return sorted.at(-1) ?? 0;
  const capped = sorted.slice(0, -Math.max(1, Math.floor(sorted.length / 4)));
  return (MAX_PROGRESS_FACTOR * capped.reduce((sum, each) => sum + each, 0)) / capped.length;
}
