import { batteryOf, checkHome, type Home, NO_BATTERY, reserveWh } from '../home/index.ts';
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

/** The battery reserve, including the outage reserve, as a state of charge in %; 0 without a battery. */
export const reservePercentOf = ({ battery, reserveWh }: Home): number =>
  battery.capacityWh === 0 ? 0 : (100 * reserveWh) / battery.capacityWh;
