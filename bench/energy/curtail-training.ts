import { HOUR_MS, type Series, valueAt } from '../../src/energy/series.ts';
import { SIZES } from '../quality/trial.ts';
import { byDefault } from '../quality/trials.ts';
import { trainOnSchedule } from './scheduled-training.ts';

/**
 * Trains a small model in virtual time on sites that pause when their grid is carbon-intensive. The baseline is one
 * always-on machine.
 */

export interface Sites {
  /** Marginal emissions of each site's grid, at any resolution. */
  readonly grids: readonly Series[];
  readonly startMs: number;
  /** Total work, summed over sites. */
  readonly siteHours: number;
  /** Steps of the small model that represent one hour of a site's GPUs. */
  readonly stepsPerHour: number;
  /** A site trains while marginal emissions are below this value, in g/kWh. */
  readonly thresholdG: number;
}

export interface Losses {
  /** Held-out loss in nats per token. */
  readonly sites: number;
  readonly central: number;
  readonly merges: number;
  /** Fraction of trained tokens that were merged. */
  readonly merged: number;
  /** Training energy beyond the baseline's, as a fraction of it. Idle power is not counted. */
  readonly extraEnergy: number;
}

/** Both sides use a run file's defaults, which adapt the outer rates to the number of sites in each merge. */
export async function lossesOf(sites: Sites, seed: number): Promise<Losses> {
  const { grids, startMs, siteHours, stepsPerHour, thresholdG } = sites;
  const steps = siteHours * stepsPerHour;
  const tokens = steps * SIZES.small.batch * SIZES.small.context;
  // One step takes one virtual second.
  const hourMs = 1_000 * stepsPerHour;
  const everyMs = (hourMs * Math.min(...grids.map(({ stepMs }) => stepMs))) / HOUR_MS;
  const central = await trainOnSchedule({ ...byDefault('small', steps, 1), seed }, tokens, {
    everyMs,
    trains: () => true,
  });
  const settings = byDefault('small', activeHours(sites) * stepsPerHour, grids.length);
  const { loss, merges, mergedTokens, trainedTokens } = await trainOnSchedule({ ...settings, seed }, tokens, {
    everyMs,
    trains: (site, atMs) => valueAt(grids[site]!, startMs + (atMs * HOUR_MS) / hourMs) < thresholdG,
  });
  const extraEnergy = trainedTokens / central.trainedTokens - 1;
  return { sites: loss, central: central.loss, merges, merged: mergedTokens / trainedTokens, extraEnergy };
}

/** The hours in which at least one site trains, until the work is done. */
function activeHours({ grids, startMs, siteHours, thresholdG }: Sites): number {
  let [left, hours] = [siteHours, 0];
  for (let atMs = startMs; left > 0; atMs += HOUR_MS) {
    const values = grids.map((grid) => valueAt(grid, atMs));
    if (values.every(Number.isNaN)) throw new Error(`The grid data end with ${left} site-hours of work left.`);
    const training = values.filter((g) => g < thresholdG).length;
    left -= training;
    if (training > 0) hours++;
  }
  return hours;
}
