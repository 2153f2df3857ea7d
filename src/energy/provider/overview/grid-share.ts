/** The share of training energy that comes from the grid. It is worded here for the provider's page and the terminal. */

import { percent } from '../../../util/format.ts';
import type { Range } from '../../site/grid-estimate.ts';

interface EnergyBySource {
  readonly pv: number;
  readonly battery: number;
  readonly grid: number;
}

/** From 0 to 1. It is a range if no meter shows the source of the energy, and null without training. */
export type Share = number | Range | null;

export interface GridShare {
  /** In today's forecast; undefined if the home has none. */
  readonly expected?: Share | undefined;
  /** In the last four weeks. */
  readonly past: Share;
  /** So far today, and in this month. */
  readonly today: Share;
  readonly month: Share;
}

/**
 * Energy of unknown source, as during a meter's failure, is left out.
 *
 * @param known training whose sources are known
 * @param estimated other training: its energy, and the estimate of its grid energy
 */
export function gridShareOf(
  known: readonly EnergyBySource[],
  estimated?: { readonly wh: number; readonly gridWh: Range },
): Share {
  const gridWh = known.reduce((sum, { grid }) => sum + grid, 0);
  const totalWh = known.reduce((sum, { pv, battery }) => sum + pv + battery, gridWh + (estimated?.wh ?? 0));
  if (!(totalWh > 0)) return null;
  if (estimated === undefined || estimated.wh === 0) return gridWh / totalWh;
  const shareAt = (key: keyof Range): number => Math.min(1, (gridWh + estimated.gridWh[key]) / totalWh);
  return { low: shareAt('low'), mid: shareAt('mid'), high: shareAt('high') };
}

export function shareText(share: Share): string {
  if (share === null) return 'no training';
  if (typeof share === 'number') return percent(share);
  const [low, mid, high] = [share.low, share.mid, share.high].map((value) => Math.round(100 * value));
  return `about ${mid} %${low === high ? '' : ` (${low} to ${high} %)`}`;
}

export function gridShareText({ expected, past }: Pick<GridShare, 'expected' | 'past'>): string {
  const before = `${shareText(past)} in the last four weeks`;
  return expected === undefined ? before : `${shareText(expected)} expected today, ${before}`;
}

/** One sentence for a homeowner: the last four weeks, or today's forecast before any training. */
export function gridShareForOwner({
  expected = null,
  past,
}: Pick<GridShare, 'expected' | 'past'>): { readonly sentence: string; readonly note?: string } | undefined {
  const share = past ?? expected;
  if (share === null) return undefined;
  const whole = (value: number): number => Math.round(100 * value);
  const amount = typeof share === 'number' ? percent(share) : `roughly ${whole(share.mid)} %`;
  const sentence =
    past === null
      ? `Today, expect to buy ${amount} of the electricity for training from the grid.`
      : `In the last four weeks, you bought ${amount} of the electricity for training from the grid.`;
  if (typeof share === 'number') return { sentence };
  const [low, high] = [whole(share.low), whole(share.high)];
  const range = low === high ? '' : `, so the true figure may be anywhere from ${low} to ${high} %`;
  return {
    sentence,
    note: `Without a meter, clouds and appliances go unnoticed${range}. A meter keeps training on solar power.`,
  };
}

export const isEstimate = (share: Share | undefined): boolean => typeof share === 'object' && share !== null;

/** A `lower-bound` includes records that were logged without the forecast's error. */
export type Certainty = 'estimate' | 'lower-bound';

/** Qualifies a figure that follows from the grid energy, such as its cost. */
export const qualified = (figure: string, certainty: Certainty | undefined): string =>
  certainty === undefined ? figure : `${certainty === 'estimate' ? 'about' : 'at least'} ${figure}`;

export const ESTIMATE_NOTE =
  'Without a meter, clouds and appliances go unnoticed. The range spans sunny and dull weather, and small and large households. A meter keeps training on solar power.';
