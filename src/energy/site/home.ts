import { batteryOf, checkHome, type Home, householdShare, NO_BATTERY, reserveWh } from '../home/index.ts';
import { localTime } from '../policy/local-time.ts';
import { HOUR_MS, type Series, seriesOf } from '../series.ts';
import type { Site } from './site-schema.ts';

/** The dispatch model's battery, reserve and grid limits. Throws HELIO-1010, but never for a site from `parseSite`. */
export function homeOf({ battery: has, household, solar, grid }: Site): Home {
  const battery =
    has === undefined ? NO_BATTERY : batteryOf(has.capacityWh, has.chargeW, has.dischargeW, has.roundTripEfficiency);
  const reserve = {
    minimumShare: (has?.reservePercent ?? 0) / 100,
    outageHours: has?.outageHours ?? 0,
    baseLoadW: household.averageW,
  };
  const home = {
    battery,
    reserveWh: reserveWh(battery, reserve),
    exportLimitW: solar?.exportLimitW ?? Number.POSITIVE_INFINITY,
    importLimitW: grid.importLimitW ?? Number.POSITIVE_INFINITY,
  };
  checkHome(home);
  return home;
}

/** The household's load where no meter measures it, W: its average, shaped by a typical day. */
export const modelledLoadW = ({ household, location }: Site, atMs: number): number =>
  household.averageW * householdShare(localTime(atMs, location.timeZone).minute / 60);

/** {@link modelledLoadW} in 15-minute steps. */
export function loadForecast(site: Site, fromMs: number, hours: number): Series {
  const stepMs = HOUR_MS / 4;
  const startMs = Math.floor(fromMs / stepMs) * stepMs;
  const values = Array.from({ length: 4 * hours }, (_, i) => modelledLoadW(site, startMs + (i + 0.5) * stepMs));
  return seriesOf(startMs, stepMs, values, { quality: 'assumed', method: 'an average household' });
}

/** The battery reserve, including the outage reserve, as a state of charge in %; 0 without a battery. */
export const reservePercentOf = ({ battery, reserveWh }: Home): number =>
  battery.capacityWh === 0 ? 0 : (100 * reserveWh) / battery.capacityWh;
