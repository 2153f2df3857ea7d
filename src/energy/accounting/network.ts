import { HelioError } from '../../util/errors.ts';
import type { Origin } from '../figure.ts';

/** A published estimate of the energy intensity of data transfer. */
export interface NetworkAssumption {
  readonly whPerGB: number;
  readonly source: string;
  readonly vintage: string;
}

/**
 * An upper bound: total network energy divided by total traffic. Network power barely depends on load, so the marginal
 * energy of a run's traffic is far lower, but it is not measured.
 */
export const SUSTAINABLE_WEB_DESIGN: NetworkAssumption = {
  whPerGB: 59,
  source: 'Sustainable Web Design Model 4, operational energy of networks',
  vintage: '2024',
};

const MAX_WH_PER_GB = 100_000;

/** @throws HelioError HELIO-1012 */
export function networkEnergy(
  bytes: number,
  { whPerGB, source, vintage }: NetworkAssumption,
): { readonly wh: number; readonly origin: Origin } {
  if (!(bytes >= 0 && bytes < Number.POSITIVE_INFINITY && whPerGB >= 0 && whPerGB <= MAX_WH_PER_GB))
    throw new HelioError(
      'HELIO-1012',
      `Cannot estimate network energy for ${bytes} bytes at ${whPerGB} Wh/GB.`,
      `Use a byte count of 0 or more and an intensity from 0 to ${MAX_WH_PER_GB} Wh/GB.`,
    );
  return {
    wh: (bytes / 1e9) * whPerGB,
    origin: { quality: 'assumed', method: `${whPerGB} Wh/GB: ${source}`, vintage },
  };
}
