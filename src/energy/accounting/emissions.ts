/**
 * The one emissions figure that quotes, pages and reports show, and its method. It is marginal where the machines have
 * that signal, and location-based otherwise (docs/guides/emissions.md#energy-accounting).
 */

import type { EnergyTotals } from '../../exchange/protocol/energy.ts';
import type { Origin } from '../figure.ts';

export const EMISSIONS_METHODS = ['marginal', 'location-based'] as const;
export type EmissionsMethod = (typeof EMISSIONS_METHODS)[number];

export interface Emissions {
  readonly gCO2e: number;
  readonly method: EmissionsMethod;
}

export const METHOD_TEXT: Readonly<Record<EmissionsMethod, string>> = {
  marginal:
    'each kWh at the grid’s marginal rate of its time, including solar power that could be exported; curtailed power counts as 0 g',
  'location-based': 'each kWh at the average intensity of its source: the grid, solar panels or a battery',
};

/** An outage of the signal may leave the rest of the machines' energy uncovered without changing the method. */
const MIN_MARGINAL_SHARE = 0.9;

/** Synthetic rates describe no real grid, so they support no claim. */
export const isRealSignal = ({ method }: Origin): boolean => !/synthetic/i.test(method);

/**
 * @param machinesWh the energy of the machines that train, and `totalWh` that with the coordinator and the network
 * @param otherGPerKWh assumed for the energy without a marginal rate
 * @returns undefined if too little of the machines' energy has a marginal rate
 */
export function marginalTotalG(
  known: EnergyTotals['atMarginal'],
  machinesWh: number,
  totalWh: number,
  otherGPerKWh: number,
): number | undefined {
  if (known === undefined || known.wh === 0 || known.wh < MIN_MARGINAL_SHARE * machinesWh) return undefined;
  return Math.max(0, known.grossG - known.curtailedG) + (Math.max(0, totalWh - known.wh) / 1000) * otherGPerKWh;
}

export const emissionsOf = (of: {
  readonly attributionalG: number;
  readonly marginalG?: number | undefined;
}): Emissions =>
  of.marginalG === undefined
    ? { gCO2e: of.attributionalG, method: 'location-based' }
    : { gCO2e: of.marginalG, method: 'marginal' };

/** The emissions to show for a run, job or sweep. Earlier servers send only `gCO2e`, which is location-based. */
export const shownEmissions = (of: {
  readonly gCO2e: number | null;
  readonly emissions?: Emissions | undefined;
}): Emissions | undefined =>
  of.emissions ?? (of.gCO2e === null ? undefined : { gCO2e: of.gCO2e, method: 'location-based' });

/** Figures of different methods are never added, so a total is marginal only if all of its parts are. */
export function totalEmissions(parts: readonly Parameters<typeof shownEmissions>[0][]): Emissions | undefined {
  const known = parts.filter(({ gCO2e }) => gCO2e !== null);
  if (known.length === 0) return undefined;
  const isMarginal = known.every(({ emissions }) => emissions?.method === 'marginal');
  return {
    gCO2e: known.reduce((sum, { gCO2e, emissions }) => sum + (isMarginal ? emissions!.gCO2e : gCO2e!), 0),
    method: isMarginal ? 'marginal' : 'location-based',
  };
}
