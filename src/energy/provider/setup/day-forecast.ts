/** When a site is expected to train today, from a simulation of its energy policy. */
import { clockTime } from '../../policy/local-time.ts';
import { watts } from '../../policy/rules.ts';
import { GridEstimate, RunningGridEstimate } from '../../site/grid-estimate.ts';
import { minTrainPowerW } from '../../site/site-file.ts';
import type { Site } from '../../site/site-schema.ts';
import { gridShareOf, type Share } from '../overview/grid-share.ts';
import {
  assumedCloudFactor,
  hasMeter,
  isBatteryEstimated,
  type SiteSimulation,
  SLOT_MS,
  type Slot,
  simulateSite,
} from './simulate-site.ts';

export interface DayForecast {
  /** Half hours from the site's midnight. */
  readonly slots: readonly Pick<Slot, 'fromMs' | 'pvW' | 'trains'>[];
  readonly spans: SiteSimulation['spans'];
  readonly trainedHours: number;
  readonly energyWh: SiteSimulation['computeWh'];
  readonly gridShare: Share;
  /** Why the machine is not expected to train; null if it is. */
  readonly whyNot: string | null;
  /** The assumed fraction of clear-sky irradiance. */
  readonly cloudFactor: number;
}

/**
 * @param isMetered whether a meter shows the home's surplus
 * @returns null if the meters alone decide, because the site file describes no panels
 */
export function forecastToday(site: Site, nowMs: number, isMetered: boolean = hasMeter(site)): DayForecast | null {
  if (isMeteredOnly(site)) return null;
  const midnightMs = startOfDay(nowMs, site.location.timeZone);
  const day = simulateSite(site, midnightMs, midnightMs + 48 * SLOT_MS);
  return {
    slots: day.slots.map(({ fromMs, pvW, trains }) => ({ fromMs, pvW: Math.round(pvW), trains })),
    spans: day.spans,
    trainedHours: day.trainedHours,
    energyWh: day.computeWh,
    gridShare: expectedGridShare(site, [day], isMetered),
    whyNot: day.trainedHours === 0 ? whyNot(day, site) : null,
    cloudFactor: assumedCloudFactor(site),
  };
}

/** A metered home follows its real surplus. The share of any other home with panels includes the forecast's error. */
export function expectedGridShare(site: Site, days: readonly SiteSimulation[], isMetered: boolean): Share {
  if (isMetered || site.solar === undefined) return gridShareOf(days.map(({ computeWh }) => computeWh));
  const training = days.flatMap(({ slots }) => slots.map(({ fromMs, computeWh }) => ({ fromMs, wh: computeWh })));
  const wh = training.reduce((sum, part) => sum + part.wh, 0);
  return gridShareOf([], { wh, gridWh: new GridEstimate(site).gridWh(training) });
}

/** The slots of a simulation, with the solar energy that {@link expectedGridShare} leaves in a home without a meter. */
export function expectedSlots(site: Site, { slots }: SiteSimulation): readonly Slot[] {
  if (hasMeter(site) || site.solar === undefined) return slots;
  const estimate = new RunningGridEstimate(site);
  return slots.map((slot) => ({
    ...slot,
    sunWh: slot.computeWh - estimate.add({ fromMs: slot.fromMs, wh: slot.computeWh }),
  }));
}

/** When the training that is forecast for this moment ends; undefined if there is none, or it lasts past midnight. */
export function expectedEndMs({ slots }: DayForecast, nowMs: number): number | undefined {
  const ahead = slots.filter(({ fromMs }) => fromMs + SLOT_MS > nowMs);
  const last = ahead.find(({ trains }) => trains < 1);
  const endMs = last === undefined ? 0 : last.fromMs + last.trains * SLOT_MS;
  return endMs > nowMs ? endMs : undefined;
}

export const usesSun = ({ policy: { mode } }: Site): boolean => mode === 'sun' || mode === 'sun-and-battery';
export const isMeteredOnly = (site: Site): boolean => site.solar === undefined && usesSun(site);
export const METERED_ONLY =
  'the meters decide when it trains, and a simulation needs the size of the panels (--pv-peak)';

/** Why the policy did not train even at the moment with the most solar power to spare. */
export function whyNot({ best }: SiteSimulation, site: Site): string {
  if (isMeteredOnly(site)) return METERED_ONLY;
  if (best === undefined) return 'no time was simulated';
  const { atMs, pvW, loadW, standing } = best;
  if (standing.reason !== 'no-sun') return (standing.next?.what ?? standing.reason).replace(/\.$/, '');
  if (pvW < 1) return 'the panels produce nothing at this location and time of year';
  const neededW = minTrainPowerW(site.machine);
  const [battery, remedy] =
    site.battery === undefined || pvW - loadW < neededW
      ? ['', '']
      : isBatteryEstimated(site)
        ? [
            ', the battery has no meter and may need the rest',
            '. With a meter, training can start once the battery is full',
          ]
        : [', the rest charges the battery', ''];
  return `at best (${clockTime(atMs, site.location.timeZone)}) the panels produce ${watts(pvW)}, the household uses ${watts(loadW)}${battery}, and training needs ${watts(neededW)} of surplus${remedy}`;
}

/** Midnight at the site, to the half hour. It is an hour off on the day on which daylight saving time changes. */
export function startOfDay(nowMs: number, timeZone: string): number {
  const [hour, minute] = clockTime(nowMs, timeZone).split(':').map(Number);
  const slot = Math.floor(nowMs / SLOT_MS) * SLOT_MS;
  return slot - Math.floor((60 * hour! + minute!) / 30) * SLOT_MS;
}
