/** Composes the releases in a privacy ledger. */
import { epsilonOf } from '../differential/accountant.ts';
import { nearlyExactEpsilon } from '../differential/loss-distribution.ts';
import { epsilonOfSteps, type NoisySteps } from '../differential/sampled-gaussian.ts';
import type { Release } from './entries.ts';

/**
 * The privacy cost of releases for one row: DP-SGD steps, and the zCDP parameter ρ of the sums with discrete Gaussian
 * noise.
 */
export interface RowCost {
  readonly steps: readonly NoisySteps[];
  readonly rho: number;
}

/** Merges steps with equal noise and sampling rate, because the accountants take time for each group. */
export function groupSteps(steps: readonly NoisySteps[]): readonly NoisySteps[] {
  return [...Map.groupBy(steps, ({ noise, rate }) => `${noise} ${rate}`).values()].map((same) => ({
    noise: same[0]!.noise,
    rate: same[0]!.rate,
    steps: same.reduce((sum, each) => sum + each.steps, 0),
  }));
}

/** ρ of one round of site-level DP for a row, which can move the clipped update by twice the clipping norm. */
export const rhoOfRound = (noise: number): number => 2 / noise ** 2;
export const rhoOfAnswer = (noise: number, measures: number): number => measures / (2 * noise ** 2);

export function rowCostOf(releases: readonly Release[]): RowCost {
  const rhoOf = (release: Release): number => {
    if (release.kind === 'answer') return rhoOfAnswer(release.noise, release.steps);
    return release.kind === 'round' && release.hasStepNoise !== true ? rhoOfRound(release.noise) : 0;
  };
  return {
    steps: groupSteps(releases.filter((release) => release.kind === 'steps')),
    rho: releases.reduce((sum, release) => sum + rhoOf(release), 0),
  };
}

/** Above this ε, the grid of the privacy loss distribution is too coarse, and the Rényi bound is used. */
const MAX_EXACT_EPSILON = 200;

/** ε at δ for one row after all of `costs`. The sums are proven only for zCDP, so they compose by Rényi divergence. */
export function rowEpsilon(costs: readonly RowCost[], delta: number): number {
  const steps = groupSteps(costs.flatMap((cost) => cost.steps)).filter((each) => each.steps > 0);
  const rho = costs.reduce((sum, cost) => sum + cost.rho, 0);
  const noise = Math.sqrt(1 / (2 * rho));
  if (steps.length === 0) return epsilonOf({ noise, delta }, 1);
  if (rho > 0) return epsilonOfSteps([...steps, { noise, rate: 1, steps: 1 }], delta);
  const bound = epsilonOfSteps(steps, delta);
  return bound > MAX_EXACT_EPSILON ? bound : nearlyExactEpsilon(steps, delta);
}

/** ε at δ for a site's whole data set after the rounds of site-level DP among `releases`. */
export function siteEpsilon(releases: readonly Release[], delta: number): number {
  const precision = releases.reduce((sum, each) => sum + (each.kind === 'round' ? each.noise ** -2 : 0), 0);
  return epsilonOf({ noise: precision ** -0.5, delta }, 1);
}

/** ε with two decimals, rounded up so that it is never understated. */
export const epsilonText = (epsilon: number): string => (Math.ceil(100 * epsilon - 1e-9) / 100 + 0).toFixed(2);
