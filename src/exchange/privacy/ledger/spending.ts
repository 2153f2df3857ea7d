/** Summarizes a data set's part of the privacy ledger for its owner. */
import type { Cap, Release } from './entries.ts';
import { rowCostOf, rowEpsilon, siteEpsilon } from './totals.ts';

export interface RunSpending {
  readonly run: string;
  /** Unix time of the last release, in seconds. */
  readonly atS: number;
  /** ε per row of the releases with noise. */
  readonly epsilon: number;
  /** DP-SGD steps, rounds of site-level DP, and noisy answers. */
  readonly steps: number;
  readonly rounds: number;
  readonly answers: number;
  /** ε for the whole data set; null without site-level DP. */
  readonly siteEpsilon: number | null;
  /** Whether something was released without noise, which no ε bounds. */
  readonly isUnprotected: boolean;
}

export interface Spending {
  readonly paths: readonly string[];
  /** ε per row over all runs, including `earlierEpsilon`. */
  readonly epsilon: number;
  readonly delta: number;
  /** ε of the queries that were answered before version 0.4.0. */
  readonly earlierEpsilon: number;
  readonly caps: readonly Cap[];
  readonly runs: readonly RunSpending[];
}

export function spendingOf(
  {
    releases,
    ...data
  }: Pick<Spending, 'paths' | 'caps' | 'earlierEpsilon'> & { readonly releases: readonly Release[] },
  delta: number,
): Spending {
  const runs = [...Map.groupBy(releases, ({ run }) => run)].map(([run, own]): RunSpending => {
    const count = (kind: Release['kind']): number => own.filter((release) => release.kind === kind).length;
    const cost = rowCostOf(own);
    return {
      run,
      atS: Math.floor(own.reduce((latest, { atS }) => Math.max(latest, atS), 0)),
      epsilon: rowEpsilon([cost], delta),
      steps: cost.steps.reduce((sum, { steps }) => sum + steps, 0),
      rounds: count('round'),
      answers: count('answer'),
      siteEpsilon: count('round') === 0 ? null : siteEpsilon(own, delta),
      isUnprotected: count('plain') > 0,
    };
  });
  return { ...data, epsilon: rowEpsilon([rowCostOf(releases)], delta) + data.earlierEpsilon, delta, runs };
}
