/** Client sampling: which islands train in a round (McMahan et al., arXiv 1602.05629, algorithm 1). */
export interface Sampling {
  /** Exactly one is set: a fixed number of islands, or each island's probability (Poisson sampling). */
  readonly sites?: number | undefined;
  readonly share?: number | undefined;
  /** Sample uniformly, or in proportion to `siteWeights`. */
  readonly by: 'chance' | 'weight';
  /** Fraction of extra islands selected to allow for stragglers. A round ends once the target number finish. */
  readonly spare: number;
  /** After this time, the round ends as soon as one island has finished. The others upload partial work. */
  readonly deadlineS?: number | undefined;
}

export const targetUpdates = ({ sites, share = 1 }: Pick<Sampling, 'sites' | 'share'>, islands: number): number =>
  Math.min(islands, sites ?? Math.max(1, Math.round(share * islands)));

/** Number of islands selected per round, including spares. */
export const selectedPerRound = (sampling: Pick<Sampling, 'sites' | 'share' | 'spare'>, islands: number): number =>
  Math.min(islands, Math.ceil(targetUpdates(sampling, islands) * (1 + sampling.spare)));

/** Bound on one island's rounds: the mean plus three standard deviations. Differential privacy enforces it. */
export function maxRoundsPerIsland(sampling: Sampling, islands: number, rounds: number): number {
  const usual = (rounds * selectedPerRound(sampling, islands)) / islands;
  return Math.min(rounds, Math.ceil(usual + 3 * Math.sqrt(usual)));
}

/** Number of islands that evaluate the model in a sampled run: as many as train per round, and at least 10. */
export const panelSize = (sampling: Sampling, islands: number): number =>
  Math.max(10, targetUpdates(sampling, islands));
