import { MAX_POWER_W } from '../home/check.ts';
import type { Home } from '../home/index.ts';
import { HomeAhead } from '../schedule/caused.ts';

/** Maximum intensity that an island may report, g/kWh. Leaves room for battery losses on top of the dirtiest grid. */
const MAX_G_PER_KWH = 5_000;

/** Hourly forecast of a home: mean powers in W and grid intensity; NaN if unknown. */
export interface HomeHours {
  readonly pvW: readonly number[];
  readonly loadW: readonly number[];
  readonly intensityGPerKWh: readonly number[];
  /** Solar power available to training, and additional grid power that training would use. */
  readonly sunW: readonly number[];
  readonly gridW: readonly number[];
}

/**
 * Counterfactual emissions per kWh of non-solar training in each hour, g/kWh. Without a battery this is the grid
 * intensity. With one, it is the intensity at the later time when the depleted battery forces grid import. From the
 * first unknown hour on, the grid intensity is used.
 *
 * @param storedWh current battery energy
 */
export function causedByGridG(home: Home, storedWh: number, hours: HomeHours): readonly number[] {
  const { pvW, loadW, intensityGPerKWh, sunW, gridW } = hours;
  if (home.battery.capacityWh === 0) return intensityGPerKWh;
  const unknown = intensityGPerKWh.findIndex((g, hour) => Number.isNaN(g + pvW[hour]! + loadW[hour]!));
  const length = unknown < 0 ? intensityGPerKWh.length : unknown;
  // Clamp implausible meter readings.
  const clamped = (values: readonly number[]): readonly number[] =>
    values.slice(0, length).map((w) => Math.min(MAX_POWER_W, Math.max(0, w)));
  const outlook = {
    hours: 1,
    pvW: clamped(pvW),
    loadW: clamped(loadW),
    intensityGPerKWh: intensityGPerKWh.slice(0, length),
  };
  const ahead = new HomeAhead(home);
  const gramsOf = (hour: number, watts: number): number =>
    watts > 0 ? ahead.causedGPerKWh(outlook, storedWh, hour, Math.min(MAX_POWER_W, watts)) * watts : 0;
  return intensityGPerKWh.map((g, hour) => {
    const more = gridW[hour]!;
    if (hour >= length || !(more > 0)) return g;
    return Math.min(
      MAX_G_PER_KWH,
      Math.max(0, (gramsOf(hour, sunW[hour]! + more) - gramsOf(hour, sunW[hour]!)) / more),
    );
  });
}
