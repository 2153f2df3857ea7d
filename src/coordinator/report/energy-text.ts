import { type Emissions, emissionsOf, METHOD_TEXT } from '../../energy/accounting/emissions.ts';
import { estimateEnergy, SUSTAINABLE_WEB_DESIGN } from '../../energy/accounting/index.ts';
import { QUALITIES, type Quality, qualityOfTotal } from '../../energy/figure.ts';
import { gramsCO2e, percent, watthours } from '../../util/format.ts';
import type { EnergyFactors, RunEnergy } from '../features/energy/run-energy.ts';

/** Describes a run's energy and emissions for reports. Every figure states how it was obtained. */

/** Energy and emission totals with their methods, as stored in a summary. */
export interface EnergySummary {
  readonly energyWh: number;
  readonly energyMethod: string;
  readonly gCO2e: number;
  readonly carbonMethod: string;
  readonly energyQuality: Quality;
}

/** @param cpuS CPU seconds of all the run's processes, used if no island has an energy log */
export function energySummary(energy: RunEnergy, cpuS: number, factors: EnergyFactors): EnergySummary {
  const { totalWh, attributionalG, withBooks, parts, unreportedWh } = energy;
  const estimate = estimateEnergy(cpuS, factors.wattsPerCore, factors.intensityGPerKWh);
  const network = parts.networkWh === 0 ? '' : `; ${networkText(parts.networkWh)}`;
  const methods =
    withBooks === 0 && unreportedWh === undefined
      ? { energyMethod: `${estimate.energyMethod}${network}`, carbonMethod: estimate.carbonMethod }
      : {
          energyMethod: `${loggedText(energy)}${unreportedText(energy)}; ${estimatedText(energy, factors)}${network}`,
          carbonMethod: `location-based, with the average intensity of each energy source, and ${factors.intensityGPerKWh} g/kWh (assumed) for energy that was not logged; operational only`,
        };
  return { energyWh: totalWh, gCO2e: attributionalG, energyQuality: qualityOfTotal(energy.qualityWh), ...methods };
}

/** A page's explanation of its energy figure. The two methods give very different figures for the same work. */
export function energyBasisOf(
  { withBooks, islands, unreportedWh }: RunEnergy,
  { wattsPerCore }: EnergyFactors,
): string {
  const cpuTime = `estimated from CPU time, at ${wattsPerCore} W per busy core`;
  if (withBooks === 0 && unreportedWh === undefined)
    return `The energy is ${cpuTime}. That leaves out any GPU and the rest of the computer, so a machine's own energy log shows more for the same work.`;
  const others =
    withBooks > 0 && withBooks < islands ? ` For ${islands - withBooks} of ${islands} machines, it is ${cpuTime}.` : '';
  return `The energy is that of whole computers, from their meters or the power that their owners have stated. An estimate from CPU time shows less for the same work.${others}`;
}

/** Such as "12.3 gCO2e (marginal)". */
export const emissionsText = ({ gCO2e, method }: Emissions): string => `${gramsCO2e(gCO2e)} (${method})`;

type Stored = Pick<EnergySummary, 'gCO2e' | 'carbonMethod'> & { readonly energy?: RunEnergy };

/** The figure that a report shows. A summary's own `gCO2e` and `carbonMethod` are always location-based. */
export const summaryEmissions = ({ gCO2e, energy }: Stored): Emissions =>
  emissionsOf({ attributionalG: gCO2e, marginalG: energy?.marginalG });

export const emissionsMethodText = (summary: Stored): string =>
  summaryEmissions(summary).method === 'marginal'
    ? `${METHOD_TEXT.marginal}; an assumed intensity for the coordinator and the network; operational only`
    : summary.carbonMethod;

const loggedText = ({ islands, withBooks }: RunEnergy): string =>
  `self-reported energy logs of ${withBooks} of ${islands} island${islands === 1 ? '' : 's'}`;

const unreportedText = ({ unreportedWh }: RunEnergy): string =>
  unreportedWh === undefined
    ? ''
    : `; incomplete: ${watthours(unreportedWh)} was logged but not reported by source, and any use after an island's last message is missing`;

const estimatedText = ({ estimatedWh, unreportedWh = 0, parts }: RunEnergy, { wattsPerCore }: EnergyFactors): string =>
  `the remaining ${watthours(estimatedWh - unreportedWh - parts.networkWh)}, including the coordinator's ${watthours(parts.coordinatorWh)}, from CPU seconds × ${wattsPerCore} W per busy core (assumed)`;

const networkText = (wh: number): string =>
  `the network ${watthours(wh)} (assumed: ${SUSTAINABLE_WEB_DESIGN.whPerGB} Wh/GB, ${SUSTAINABLE_WEB_DESIGN.source})`;

/** Formats the energy shares by data quality, as in "measured 80 %, modelled 5 %, assumed 15 %". */
export const qualityShares = ({ qualityWh, totalWh }: Pick<RunEnergy, 'qualityWh' | 'totalWh'>): string =>
  QUALITIES.filter((quality) => qualityWh[quality] > 0)
    .map((quality) => `${quality} ${percent(qualityWh[quality] / totalWh)}`)
    .join(', ');

const SOURCES = [
  ['sun', 'pv'],
  ['battery', 'battery'],
  ['grid', 'grid'],
  ['unallocated', 'unallocated'],
] as const;

/** Formats the energy shares by source, as in "sun 60 %, battery 10 %, grid 25 %, unallocated 5 %". */
export const sourceShares = ({ computeWh, totalWh }: Pick<RunEnergy, 'computeWh' | 'totalWh'>): string =>
  SOURCES.filter(([, source]) => computeWh[source] > 0)
    .map(([name, source]) => `${name} ${percent(computeWh[source] / totalWh)}`)
    .join(', ');

const costText = ({ cost }: Pick<RunEnergy, 'cost'>): string =>
  cost.map(({ amount, currency }) => `${Number(amount.toPrecision(3))} ${currency}`).join(' + ');

/** Other plants replace solar power that would have been exported. Only curtailed power emits nothing. */
const marginalText = ({ marginal: { g, lostExportG, extraImportWh } }: RunEnergy): string =>
  extraImportWh === 0 && g === 0 && lostExportG === 0
    ? 'marginal emissions: none recorded; the figures above use average intensity, and show no marginal saving'
    : `marginal emissions, where the intensity is known: ${gramsCO2e(g + lostExportG)}, of which ${gramsCO2e(g)} for ${watthours(extraImportWh)} of extra grid import and ${gramsCO2e(lostExportG)} for lost solar export`;

/** One line per accounting method. The methods are alternatives and must not be added. Empty without energy logs. */
export function energyAccountingLines(energy: RunEnergy): readonly string[] {
  if (energy.withBooks === 0) return [];
  const { counterfactualG, storedDebtWh, market, cost, embodiedG, withEmbodied, islands } = energy;
  const debt =
    Math.abs(storedDebtWh) < 1 ? '' : `; batteries hold ${watthours(storedDebtWh)} less than without training`;
  return [
    `by source: ${sourceShares(energy)}`,
    `by method: ${qualityShares(energy)}`,
    `counterfactual (caused by training): ${gramsCO2e(counterfactualG)}${debt}`,
    energy.marginalG === undefined
      ? marginalText(energy)
      : `location-based, as an alternative: ${gramsCO2e(energy.attributionalG)}`,
    ...(market.wh === 0 ? [] : [`market-based, by contract: ${gramsCO2e(market.g)} for ${watthours(market.wh)}`]),
    ...(cost.length === 0 ? [] : [`grid energy cost, where a tariff is known: ${costText(energy)}`]),
    ...(embodiedG === null
      ? []
      : [`embodied emissions: ${gramsCO2e(embodiedG)}, reported for ${withEmbodied} of ${islands} machines`]),
  ];
}
