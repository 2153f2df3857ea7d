import type { Battery } from '../home/battery.ts';

/** A battery's energy and its emissions. Discharge has the mean intensity of the charging mix, increased by losses. */
export interface StoredCarbon {
  readonly energyWh: number;
  readonly grams: number;
}

/** @param gPerKWh assumed intensity of the initial charge */
export const storedAt = (energyWh: number, gPerKWh: number): StoredCarbon => ({
  energyWh,
  grams: (energyWh / 1000) * gPerKWh,
});

/** @param wh AC energy, before charging losses */
export function charged(stored: StoredCarbon, wh: number, gPerKWh: number, battery: Battery): StoredCarbon {
  return {
    energyWh: stored.energyWh + wh * battery.chargeEfficiency,
    grams: stored.grams + (wh / 1000) * gPerKWh,
  };
}

/**
 * Discharges `wh` of AC energy. If all charging had one intensity, discharge has that intensity ÷ round-trip
 * efficiency.
 *
 * @param otherwiseGPerKWh intensity of energy discharged beyond the tracked charge (meter drift)
 * @returns the remaining store and the emissions of the discharged energy
 */
export function discharged(
  stored: StoredCarbon,
  wh: number,
  battery: Battery,
  otherwiseGPerKWh: number,
): { readonly stored: StoredCarbon; readonly grams: number } {
  const takenWh = wh / battery.dischargeEfficiency;
  const knownWh = Math.min(takenWh, stored.energyWh);
  const grams = stored.energyWh > 0 ? stored.grams * (knownWh / stored.energyWh) : 0;
  return {
    stored: { energyWh: stored.energyWh - knownWh, grams: stored.grams - grams },
    grams: grams + ((takenWh - knownWh) / 1000) * otherwiseGPerKWh,
  };
}

/** Rescales the store to a measured energy, keeping its mean intensity. */
export function anchored(stored: StoredCarbon, energyWh: number, otherwiseGPerKWh: number): StoredCarbon {
  if (stored.energyWh <= 0) return storedAt(energyWh, otherwiseGPerKWh);
  return { energyWh, grams: stored.grams * (energyWh / stored.energyWh) };
}
