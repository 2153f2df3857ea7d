/**
 * Outer Nesterov learning rate η and momentum μ for Muon as inner optimizer. Measurements:
 * docs/design/decisions.md.
 */

export interface OuterRates {
  readonly rate: number;
  readonly momentum: number;
}

/** Minimum number of islands for each column of the table. */
const ISLANDS = [1, 2, 3, 8, 16] as const;

/** Each row applies from `rounds` rounds upward. */
const ROWS = [
  { rounds: 30, rate: [0.6, 0.7, 0.8, 0.9, 1], momentum: [0.5, 0.6, 0.7, 0.7, 0.7] },
  { rounds: 12, rate: [0.7, 0.8, 0.95, 1.05, 1.1], momentum: [0.4, 0.5, 0.6, 0.6, 0.6] },
  { rounds: 4, rate: [0.8, 0.95, 1, 1.1, 1.2], momentum: [0.3, 0.3, 0.5, 0.5, 0.5] },
  { rounds: 0, rate: [0.8, 0.8, 0.85, 0.85, 0.85], momentum: [0.3, 0.3, 0.3, 0.3, 0.3] },
] as const;

/**
 * With more islands the average update has a smaller norm, which allows a higher learning rate (DiLoCo scaling laws,
 * arXiv 2503.09799, finding 4). With few rounds momentum has no time to build up, so a higher η replaces it.
 *
 * @param rounds merges per fragment in the whole run: steps / H
 */
export function outerRatesOf(islands: number, rounds: number): OuterRates {
  const column = ISLANDS.findLastIndex((min) => islands >= min);
  const { rate, momentum } = ROWS.find((row) => rounds >= row.rounds)!;
  return { rate: rate.at(column)!, momentum: momentum.at(column)! };
}
