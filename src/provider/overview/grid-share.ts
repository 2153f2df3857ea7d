/** The share of training energy that comes from the grid. The provider's page and the terminal use the same words. */
import { percent } from '../../util/format.ts';

interface EnergyBySource {
  readonly pv: number;
  readonly battery: number;
  readonly grid: number;
  readonly unallocated?: number;
}

/** Shares are from 0 to 1, and null without training. */
export interface GridShare {
  /** In today's forecast; undefined if the home has none. */
  readonly expected?: number | null | undefined;
  /** In the last four weeks. */
  readonly past: number | null;
  /** Whether the home follows an estimate of its solar surplus, because it has no meter. */
  readonly isEstimated: boolean;
}

/** Energy of unknown source counts as grid energy. @returns null if no energy was used */
export function gridShareOf(...periods: readonly EnergyBySource[]): number | null {
  const gridWh = periods.reduce((sum, { grid, unallocated = 0 }) => sum + grid + unallocated, 0);
  const totalWh = periods.reduce((sum, { pv, battery }) => sum + pv + battery, gridWh);
  return totalWh > 0 ? gridWh / totalWh : null;
}

export function gridShareText({ expected, past }: GridShare): string {
  const before = `${past === null ? 'no training' : percent(past)} in the last four weeks`;
  if (expected === undefined) return before;
  return `${expected === null ? 'no training' : percent(expected)} expected today, ${before}`;
}

/** The range is that of the yearly grid shares in `npm run bench energy -- --only solar-share`. */
export const UNMETERED_WARNING =
  'Without a meter, clouds and appliances go unnoticed, so expect more: about 20 to 50 % in our simulation of 15 real homes.';
