/** η and μ of Nesterov outside, for islands with Muon inside. Measured: docs/design/decisions.md. */

export interface OuterRates {
  readonly rate: number;
  readonly momentum: number;
}

/** From so many islands on a column holds. */
const ISLANDS = [1, 2, 3, 8, 16] as const;

/** From so many rounds on a row holds. */
const ROWS = [
  { rounds: 30, rate: [0.6, 0.7, 0.8, 0.9, 1], momentum: [0.5, 0.6, 0.7, 0.7, 0.7] },
  { rounds: 12, rate: [0.7, 0.8, 0.95, 1.05, 1.1], momentum: [0.4, 0.5, 0.6, 0.6, 0.6] },
  { rounds: 4, rate: [0.8, 0.95, 1, 1.1, 1.2], momentum: [0.3, 0.3, 0.5, 0.5, 0.5] },
  { rounds: 0, rate: [0.8, 0.8, 0.85, 0.85, 0.85], momentum: [0.3, 0.3, 0.3, 0.3, 0.3] },
] as const;

/**
 * The more islands, the shorter their average, and the longer a step along it may be (as in the scaling laws of DiLoCo, arXiv 2503.09799, finding 4).
 * The longer H, the fewer rounds: momentum has no time to build up then, and η takes its place.
 *
 * @param rounds merges of a fragment in the whole run: steps / H
 */
export function outerRatesOf(islands: number, rounds: number): OuterRates {
  const column = ISLANDS.findLastIndex((least) => islands >= least);
  const { rate, momentum } = ROWS.find((row) => rounds >= row.rounds)!;
  return { rate: rate.at(column)!, momentum: momentum.at(column)! };
}
