import { HelioError } from '../../util/errors.ts';

/** Metered energy flows of a home over one interval, all ≥ 0. */
export interface MeasuredHome {
  readonly pvWh: number;
  readonly importWh: number;
  readonly exportWh: number;
  readonly chargeWh: number;
  readonly dischargeWh: number;
}

/** Energy by source and destination. */
export interface MeasuredSplit {
  readonly pvWh: number;
  readonly batteryWh: number;
  readonly gridWh: number;
  /** Compute energy that the home's meters do not explain. */
  readonly unallocatedWh: number;
  readonly pvToBatteryWh: number;
  readonly gridToBatteryWh: number;
  readonly householdWh: number;
}

/**
 * Splits metered energy between household and compute in the dispatch order of balance.ts: the household gets solar
 * power first, then the battery; compute gets the remainder, then the grid. Any shortfall is `unallocated`.
 *
 * @param computeWh reading of the machine's own meter
 * @throws HelioError HELIO-1012 for a negative or non-finite value
 */
export function splitMeasured(home: MeasuredHome, computeWh: number): MeasuredSplit {
  for (const [name, value] of Object.entries({ ...home, computeWh })) {
    if (value >= 0 && value < Number.POSITIVE_INFINITY) continue;
    throw new HelioError(
      'HELIO-1012',
      `${name} of the interval is ${value}.`,
      'Energy must be 0 Wh or more. Omit intervals that the meter missed; the model is used for them.',
    );
  }
  const { pvWh, importWh, exportWh, chargeWh, dischargeWh } = home;
  const householdWh = Math.max(0, pvWh + importWh + dischargeWh - exportWh - chargeWh - computeWh);
  const pvToLoad = Math.min(pvWh, householdWh);
  const pv = Math.min(pvWh - pvToLoad, computeWh);
  const pvToBattery = Math.min(pvWh - pvToLoad - pv, chargeWh);
  const batteryToLoad = Math.min(dischargeWh, householdWh - pvToLoad);
  const battery = Math.min(dischargeWh - batteryToLoad, computeWh - pv);
  const gridToLoad = Math.min(importWh, householdWh - pvToLoad - batteryToLoad);
  const grid = Math.min(importWh - gridToLoad, computeWh - pv - battery);
  return {
    pvWh: pv,
    batteryWh: battery,
    gridWh: grid,
    unallocatedWh: computeWh - pv - battery - grid,
    pvToBatteryWh: pvToBattery,
    gridToBatteryWh: chargeWh - pvToBattery,
    householdWh,
  };
}
