import { HelioError } from '../../util/errors.ts';

/** Inputs for a run's share of a machine's embodied emissions: ISO/IEC 21031, M = TE × (TiR / EL) × (RR / ToR). */
export interface Embodied {
  /** TE: total embodied emissions of the machine according to its manufacturer, gCO2e. */
  readonly totalG: number;
  /** EL: expected lifetime, h. */
  readonly lifeHours: number;
  /** TiR: time reserved by the run, h. */
  readonly reservedHours: number;
  /** RR / ToR: reserved share of the machine, in (0, 1]. */
  readonly share: number;
}

/** @throws HelioError HELIO-1012 */
export function embodiedG({ totalG, lifeHours, reservedHours, share }: Embodied): number {
  const sound = totalG >= 0 && totalG < 1e12 && lifeHours > 0 && reservedHours >= 0 && share >= 0 && share <= 1;
  if (!sound || reservedHours > lifeHours)
    throw new HelioError(
      'HELIO-1012',
      `Cannot compute embodied emissions from ${totalG} g, ${reservedHours} of ${lifeHours} hours, share ${share}.`,
      "Use the whole machine's emissions in grams, reserved hours within its lifetime, and a share from 0 to 1.",
    );
  return totalG * (reservedHours / lifeHours) * share;
}

/** Software Carbon Intensity (ISO/IEC 21031:2024): (O + M) per R, location-based, without contracts or offsets. */
export interface CarbonRate {
  readonly gPerUnit: number;
  readonly operationalG: number;
  readonly embodiedG: number;
  readonly units: number;
  readonly unit: string;
}

/** @throws HelioError HELIO-1012 if `units` is not positive or emissions are negative */
export function softwareCarbonIntensity(
  operationalG: number,
  embodied: number,
  units: number,
  unit: string,
): CarbonRate {
  if (!(units > 0 && operationalG >= 0 && embodied >= 0))
    throw new HelioError(
      'HELIO-1012',
      `Cannot compute SCI from ${operationalG} + ${embodied} g over ${units} ${unit}.`,
      'Emissions must be 0 g or more, and the number of units must be positive.',
    );
  return { gPerUnit: (operationalG + embodied) / units, operationalG, embodiedG: embodied, units, unit };
}
