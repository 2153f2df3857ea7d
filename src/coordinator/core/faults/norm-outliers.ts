/**
 * The islands' recent norms, and the bound above which the server does not even store an update. `screening.ts` judges
 * the stored ones. The bound is a multiple of the median norm. Each island counts once, with its latest update, so no
 * single island can move the bound. Claimed steps can only widen it.
 *
 * The norms are part of the fragment's state, so snapshots and log replay restore them.
 */

export interface NormSample {
  readonly island: string;
  /** The L2 norm of the island's update, as measured by the coordinator. */
  readonly length: number;
  readonly steps: number;
  /** In an open run: the largest norm of the island's merged updates. */
  readonly peak?: number;
  /** Measured training speed (`claims.ts`); null if unknown. */
  readonly stepsPerMs?: number | null;
  /** Self-reported throughput; 0 if not reported. */
  readonly claimedTokensPerS?: number;
}

/** Maximum norm relative to the median, far above any honest update. */
const MAX_NORM_FACTOR = 1_000;
/** Minimum islands for a bound. With fewer, a malicious island could be the median. */
const MIN_ISLANDS = 3;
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

/** Takes the larger middle value, so that the bound errs on the wide side. */
const upperMedian = (values: readonly number[]): number =>
  values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)]!;
