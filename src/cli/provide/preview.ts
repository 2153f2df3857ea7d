/** The preview that `provide` shows: a simulation of the last 24 hours, today and tomorrow. */
import { watts } from '../../energy/policy/rules.ts';
import { ESTIMATE_NOTE, isEstimate, type Share, shareText } from '../../energy/provider/overview/grid-share.ts';
import {
  expectedGridShare,
  isMeteredOnly,
  METERED_ONLY,
  startOfDay,
  usesSun,
  whyNot,
} from '../../energy/provider/setup/day-forecast.ts';
import {
  assumedCloudFactor,
  hasMeter,
  type SiteSimulation,
  simulateSite,
} from '../../energy/provider/setup/simulate-site.ts';
import { minTrainPowerW } from '../../energy/site/site-file.ts';
import type { Site } from '../../energy/site/site-schema.ts';
import { count, watthours } from '../../util/format.ts';
import { dayChart } from './chart.ts';
import type { Readings } from './check-meters.ts';

const DAY_MS = 24 * 3_600_000;

export interface Preview {
  readonly lines: readonly string[];
  /** The fields of `provide --json`. */
  readonly json: Readonly<Record<'last24Hours' | 'today' | 'tomorrow', ReturnType<typeof summaryOf>>>;
}

/** @param readings what the site's meters report now */
export function previewOf(site: Site, readings: Readings, nowMs: number, colorful: boolean): Preview {
  const { timeZone } = site.location;
  const last = simulateSite(site, nowMs - DAY_MS, nowMs);
  const midnight = startOfDay(nowMs, timeZone);
  const today = simulateSite(site, midnight, midnight + DAY_MS);
  const tomorrow = simulateSite(site, midnight + DAY_MS, midnight + 2 * DAY_MS);
  const gridW = readings['grid-power'];
  // A plug on the machine or an inverter alone does not show the household's load. At night, a meter may sleep.
  const isPartial =
    Object.keys(readings).length > 0 && readings['pv-power'] !== 0 && (gridW ?? readings['load-power']) === undefined;
  const shareOf = (...days: SiteSimulation[]): Share => expectedGridShare(site, days, hasMeter(site) && !isPartial);
  const json = {
    last24Hours: summaryOf(last, site, shareOf(last)),
    today: summaryOf(today, site, shareOf(today)),
    tomorrow: summaryOf(tomorrow, site, shareOf(tomorrow)),
  };
  const now =
    gridW === undefined || !usesSun(site)
      ? []
      : [
          '',
          `The home ${gridW < 0 ? 'exports' : 'imports'} ${watts(Math.abs(gridW))} now. Training needs ${watts(minTrainPowerW(site.machine))} of solar surplus.`,
        ];
  if (isMeteredOnly(site)) return { json, lines: [...now, '', `There is no simulated day: ${METERED_ONLY}.`] };
  const clouds = `${Math.round(100 * assumedCloudFactor(site))} % of a clear sky`;
  return {
    json,
    lines: [
      ...now,
      '',
      `The last 24 hours, simulated: ${sentenceOf(last, site, json.last24Hours.gridShare)}.`,
      '',
      ...dayChart('today', today.slots, timeZone, nowMs, colorful),
      '',
      ...dayChart('tomorrow', tomorrow.slots, timeZone, nowMs, colorful),
      '',
      ...gridShareLines(shareOf(today, tomorrow)),
      `Assumed: an average household, ${clouds}, and an otherwise idle machine.`,
      ...(site.policy.mode === 'waste' && site.grid.tariff !== undefined ? ['Negative prices are not simulated.'] : []),
    ],
  };
}

function gridShareLines(share: Share): readonly string[] {
  if (share === null) return [];
  const expected = `Expected from the grid, today and tomorrow: ${shareText(share)} of the training energy.`;
  return isEstimate(share) ? [expected, ESTIMATE_NOTE] : [expected];
}

const summaryOf = (rehearsal: SiteSimulation, site: Site, gridShare: Share) => ({
  trainedHours: rehearsal.trainedHours,
  starts: rehearsal.starts,
  computeWh: rehearsal.computeWh,
  gridShare,
  whyNot: rehearsal.trainedHours === 0 ? whyNot(rehearsal, site) : null,
  hours: rehearsal.slots.map(({ fromMs, pvW, trains }) => ({
    at: new Date(fromMs).toISOString(),
    pvW: Math.round(pvW),
    trains,
  })),
});

function sentenceOf(rehearsal: SiteSimulation, site: Site, gridShare: Share): string {
  const { trainedHours, starts, computeWh } = rehearsal;
  if (trainedHours === 0) return `it would not have trained. Reason: ${whyNot(rehearsal, site)}`;
  const sources = [
    [computeWh.pv, 'solar power'],
    [computeWh.battery, 'battery power'],
    [computeWh.grid, 'grid power'],
  ] as const;
  const used = isEstimate(gridShare)
    ? [watthours(computeWh.pv + computeWh.battery + computeWh.grid), `${shareText(gridShare)} of it from the grid`]
    : sources.filter(([wh]) => wh > 0).map(([wh, source]) => `${watthours(wh)} of ${source}`);
  return `${trainedHours.toFixed(1)} h of training with ${used.join(', ')}, ${count(starts, 'start')}`;
}
