/** How a host should attribute the energy that an island has logged but not yet reported, in case no report arrives. Pure. */

import type { EnergyTotals, UnreportedEnergy } from '../../../exchange/protocol/energy.ts';
import { drawnWh } from '../../accounting/index.ts';
import { ROOFTOP_PV } from '../../accounting/intensity.ts';
import { metersOf, type Site } from '../../site/site-schema.ts';

/**
 * A site without meters attributes by a model of an average household, so its shares reveal nothing and are exact. A
 * metered site states only what its mode promises, and public rates.
 *
 * @param gridGPerKWh the grid's current average intensity
 */
export function unreportedOf(
  site: Site,
  logged: EnergyTotals,
  released: EnergyTotals,
  gridGPerKWh: number,
): UnreportedEnergy | undefined {
  const since = (of: (totals: EnergyTotals) => number | undefined): number => (of(logged) ?? 0) - (of(released) ?? 0);
  const wh = since(drawnWh);
  if (!(wh > 0)) return undefined;
  const shareOf = (part: number): number => Math.min(1, Math.max(0, part / wh));
  const rateOf = (g: number, ofWh: number): number => Math.min(5_000, Math.max(0, (1000 * g) / ofWh || 0));
  const isMetered = metersOf(site).length > 0;
  const marginalWh = since(({ atMarginal }) => atMarginal?.wh);
  const curtailedG = isMetered ? 0 : since(({ atMarginal }) => atMarginal?.curtailedG);
  const marginal = {
    marginalShare: shareOf(marginalWh),
    marginalGPerKWh: rateOf(since(({ atMarginal }) => atMarginal?.grossG) - curtailedG, marginalWh),
  };
  if (!isMetered)
    return {
      ...marginal,
      pvShare: shareOf(since(({ computeWh }) => computeWh.pv)),
      batteryShare: shareOf(since(({ computeWh }) => computeWh.battery)),
      gridShare: shareOf(since(({ computeWh }) => computeWh.grid)),
      gPerKWh: rateOf(
        since(({ attributionalG }) => attributionalG),
        wh,
      ),
    };
  const isSolar = site.policy.mode === 'sun' || site.policy.mode === 'sun-and-battery';
  const gPerKWh = isSolar ? ROOFTOP_PV.gPerKWh : gridGPerKWh;
  return { ...marginal, pvShare: isSolar ? 1 : 0, batteryShare: 0, gridShare: 0, gPerKWh };
}
