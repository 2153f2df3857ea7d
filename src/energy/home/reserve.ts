import type { Battery } from './battery.ts';
import { checkNumber, WATTS } from './check.ts';

export interface ReserveSettings {
  /** Minimum reserve as a share of the capacity, 0 to 1. */
  readonly minimumShare: number;
  /** Outage duration that the battery must cover; 0 to ignore outages. A storm warning raises it. */
  readonly outageHours: number;
  /** Essential household load, W. */
  readonly baseLoadW: number;
}

const SHARE = { min: 0, max: 1, unit: '(a share)', remedy: 'Give a share of the capacity: 0.2 for 20 %.' };
const OUTAGE = {
  min: 0,
  max: 24 * 31,
  unit: 'h',
  remedy: 'Give the outage duration in hours, or 0 to ignore outages.',
};

/**
 * reserve = max(minimum, outage hours × base load), capped at the capacity. Compute never uses the reserve; the
 * household uses it only during an outage.
 *
 * @throws HelioError HELIO-1010
 */
export function reserveWh(battery: Battery, { minimumShare, outageHours, baseLoadW }: ReserveSettings): number {
  checkNumber('minimumShare', minimumShare, SHARE);
  checkNumber('outageHours', outageHours, OUTAGE);
  checkNumber('baseLoadW', baseLoadW, WATTS);
  // Add discharge losses.
  const outageWh = (outageHours * baseLoadW) / battery.dischargeEfficiency;
  return Math.min(battery.capacityWh, Math.max(minimumShare * battery.capacityWh, outageWh));
}

/** Hours for which the battery alone can supply `loadW` before it reaches `floorWh`; Infinity for zero load. */
export function hoursLeft(battery: Battery, energyWh: number, floorWh: number, loadW: number): number {
  const givesWh = Math.max(0, energyWh - floorWh) * battery.dischargeEfficiency;
  return loadW > 0 ? givesWh / loadW : Number.POSITIVE_INFINITY;
}
