import { boundedClaim, type Claim } from '../merge/claims.ts';
import { upperMedian } from '../schedule/timing.ts';
import type { FragmentState, Pace, RunSettings } from '../state.ts';
import type { Transition } from '../transition.ts';
import { MIN_ISLANDS } from '../validation/evaluation-answers.ts';
import type { NormSample } from './state.ts';

export type { NormSample };

/**
 * The norm limit, above which an update is skipped. It is a multiple of the median norm. Each island counts once, with
 * its latest update, so no single island can move it. Claimed steps can only widen it.
 *
 * The norms are part of the fragment's state, so snapshots and log replay restore them.
 */

/** Maximum norm relative to the median, far above any honest update. */
const MAX_NORM_FACTOR = 1_000;
/** Maximum stored entries; the oldest are dropped first. */
const MAX_VOTES = 256;

/** Adds new norms. Rejected updates count too, so that a few islands with small norms cannot lock out a majority. */
export function withNormSamples(votes: readonly NormSample[], fresh: readonly NormSample[]): readonly NormSample[] {
  const voted = new Set(fresh.map(({ island }) => island));
  return [...votes.filter(({ island }) => !voted.has(island)), ...subsample(fresh)].slice(-MAX_VOTES);
}

/** Subsamples evenly by norm, which preserves the median regardless of island names. */
function subsample(votes: readonly NormSample[]): readonly NormSample[] {
  if (votes.length <= MAX_VOTES) return votes;
  const byLength = votes.toSorted((a, b) => a.length - b.length);
  return Array.from({ length: MAX_VOTES }, (_, i) => byLength[Math.floor(((i + 0.5) * votes.length) / MAX_VOTES)]!);
}

/** The largest allowed ‖Δₘ‖ for an update's bounded step count; infinite while too few norms are known. */
export function normBoundFor(votes: readonly NormSample[], steps: number): number {
  const usual = votes.length < MIN_ISLANDS ? 0 : upperMedian(votes.map((vote) => vote.length));
  if (usual === 0) return Number.POSITIVE_INFINITY;
  const usualSteps = upperMedian(votes.map((vote) => vote.steps));
  return MAX_NORM_FACTOR * usual * Math.max(1, steps / Math.max(1, usualSteps));
}

export function maxUpdateNorm(
  settings: Pick<RunSettings, 'outer' | 'tokensPerStep'>,
  fragment: Pick<FragmentState, 'pace' | 'lengths'>,
  pace: Pace,
  claim: Claim,
  nowMs: number,
): number {
  return normBoundFor(fragment.lengths, boundedClaim(settings, fragment, pace, claim, nowMs).steps);
}

/** A fragment's norms with new ones. In an open run, islands that have left do not set the limit for those that stay. */
export function normsWith(tx: Transition, index: number, fresh: readonly NormSample[]): readonly NormSample[] {
  const { lengths } = tx.state.fragments[index]!;
  const counts = ({ island }: NormSample): boolean => tx.islandOf(island).status !== 'gone';
  return withNormSamples(tx.settings.open === undefined ? lengths : lengths.filter(counts), fresh);
}
