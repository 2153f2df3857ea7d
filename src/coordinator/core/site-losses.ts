import { hasLoneSuspect } from './blame.ts';
import { withdrawResults } from './confirmation.ts';
import type { Evaluation } from './evaluation-state.ts';
import { allIslands } from './roster.ts';
import { countTraining } from './schedule.ts';
import {
  blamesIslands,
  changeConduct,
  conductOf,
  hidesUpdates,
  mayBeRenamed,
  suspensionOf,
  watchOf,
} from './suspension.ts';
import type { Transition } from './transition.ts';

/**
 * The sites of a federation validate on their own data, so the run's loss depends on which of them answer, and no site
 * can check another. An open run therefore compares each site with its own earlier results.
 */

/** Multiples of a site's lowest loss: for a rise, and for one that needs no majority. */
const RISE_FACTOR = 1.25;
const RUIN_FACTOR = 3;

export const comparesSites = (tx: Transition): boolean => tx.settings.evaluation.own === true && blamesIslands(tx);

/** The number of islands that must agree on a verdict. */
export function minWitnesses({ settings, state }: Transition): number {
  const min = countTraining(state) > 1 ? 2 : 1;
  if (settings.open === undefined) return min;
  if (settings.evaluation.own !== true) return 1;
  // Unproven sites may all be one machine, which must not keep the others from a verdict.
  const sites = allIslands(state.islands).filter(
    (site) => site.measured !== undefined && conductOf(site).isProven === true && !suspensionOf(state, site.name),
  );
  // So may proven ones, if each has left before the next joined.
  const byAge = sites.toSorted((a, b) => conductOf(a).joinIndex - conductOf(b).joinIndex);
  const youngest = new Map(byAge.map((site) => [site.invitation, site]));
  const machines = sites.filter((site) => {
    const last = youngest.get(site.invitation)!;
    return last === site || !mayBeRenamed(last, site);
  });
  return Math.max(min, (machines.length >> 1) + 1);
}

/** Notes the sites' results. @returns each as a multiple of that site's lowest, for the sites that have validated before */
export function noteSiteLosses(tx: Transition, { parts, overflowed = [] }: Evaluation): readonly number[] {
  // Under site-level differential privacy, the state holds no site's loss.
  if (!comparesSites(tx) || tx.settings.outer.differentialPrivacy !== undefined) return [];
  const rises = overflowed.map(() => Number.POSITIVE_INFINITY);
  for (const { island, lossSum, tokens } of parts.flatMap(({ answers }) => answers)) {
    if (tokens === 0) continue;
    const [loss, { minLoss }] = [lossSum / tokens, conductOf(tx.islandOf(island))];
    if (minLoss !== undefined) rises.push(loss === minLoss ? 1 : loss / minLoss);
    if (minLoss === undefined || loss < minLoss) changeConduct(tx, island, { minLoss: loss });
  }
  return rises;
}

/** Whether a few sites show enough for a rollback. One does only if a site has trained alone, which left no other witness. */
export const showsRuin = (tx: Transition, rises: readonly number[]): boolean =>
  tx.settings.divergence?.maxRollbacks !== undefined &&
  !hidesUpdates(tx.settings) &&
  rises.length >= (hasLoneSuspect(tx) ? 1 : 2) &&
  rises.every((rise) => rise > RUIN_FACTOR);

/**
 * Whether a high loss would be due to the model, rather than to the choice of sites. If it is not, a best model that
 * only one site has measured is withdrawn: that site's data are easier, or its results false.
 */
export function isComparable(tx: Transition, rises: readonly number[], loss: number, sites: number): boolean {
  if (!comparesSites(tx)) return true;
  const { first, best } = watchOf(tx);
  const risen = rises.filter((rise) => rise > RISE_FACTOR).length;
  if (rises.length > 0 ? 2 * risen >= rises.length : best?.witness === undefined) return true;
  if (best?.witness !== undefined && loss > RISE_FACTOR * best.medianLoss && (rises.length > 0 || sites > 1)) {
    // After a first site has made the run diverge, a loss above its initial one may be further damage.
    const hasDiverged = suspensionOf(tx.state, best.witness)?.cause === 'divergence';
    withdrawResults(tx, best.witness, hasDiverged || loss < (first?.medianLoss ?? 0));
  }
  return false;
}
