import { LIFECYCLE_G_PER_KWH } from '../accounting/index.ts';
import type { FleetHome } from './fleet.ts';

/**
 * Attributional intensity of a home's next kWh, gCO2e/kWh, as instantaneous carbon tools compute it: PV and battery
 * energy at the PV intensity, the rest at the grid average.
 *
 * @param ofYear hour of the year
 */
export function bySourceG({ home, pvW, loadW, machineW, zone }: FleetHome, ofYear: number, heldWh: number): number {
  const pv = LIFECYCLE_G_PER_KWH['solar-rooftop'];
  const sun = Math.min(machineW, Math.max(0, pvW[ofYear]! - loadW[ofYear]!)) / machineW;
  const battery = heldWh - home.reserveWh > machineW ? 1 - sun : 0;
  return sun * pv + (battery * pv) / 0.9 + (1 - sun - battery) * zone.averageG[ofYear]!;
}
