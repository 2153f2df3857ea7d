import { z } from 'zod';
import { EMISSIONS_METHODS } from '../../energy/accounting/emissions.ts';

export const emissionsMethodSchema = z.enum(EMISSIONS_METHODS);

/** The figure that every page shows. Absent in earlier versions, whose `gCO2e` beside it is always location-based. */
export const reportedEmissionsSchema = z.object({ gCO2e: z.number(), method: emissionsMethodSchema });

/** GET /v1/market/emissions: by run ID, the emissions of the jobs that a provider has trained. */
export const jobEmissionsSchema = z.record(z.string(), reportedEmissionsSchema);
export type JobEmissions = z.output<typeof jobEmissionsSchema>;
