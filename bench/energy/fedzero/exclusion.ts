/** An owner's participation count, and whether it is currently excluded. */
export interface Participation {
  readonly name: string;
  readonly participatedRounds: number;
  readonly excluded: boolean;
}

/**
 * FedZero's client exclusion (selection_strategy.py). Participants of the last round are excluded. Each is readmitted
 * with probability min(α / (rounds − ω), 1), or always if rounds ≤ ω, the mean participation.
 *
 * @param random uniform in [0, 1), seeded by the caller
 */
export function exclusionAfterRound(
  owners: readonly Participation[],
  participants: ReadonlySet<string>,
  random: () => number,
  alpha = 1,
): readonly Participation[] {
  const rounds = owners.map(({ name, participatedRounds }) => participatedRounds + (participants.has(name) ? 1 : 0));
  const mean = rounds.reduce((a, b) => a + b, 0) / Math.max(1, owners.length);
  return owners.map(({ name, excluded }, i) => {
    const above = rounds[i]! - mean;
    const waits = excluded || participants.has(name);
    const released = above <= 0 || random() < Math.min(alpha / above, 1);
    return { name, participatedRounds: rounds[i]!, excluded: waits && !released };
  });
}
