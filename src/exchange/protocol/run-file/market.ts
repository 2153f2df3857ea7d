import { z } from 'zod';

/** Criteria for ranking the offers that match an order. */
export const PREFERENCES = ['price', 'carbon', 'reliability', 'speed'] as const;
export type Preference = (typeof PREFERENCES)[number];

/** As `restrictTo`, stands for every approved machine. No group can have this name. */
export const ALL_APPROVED = 'approved';

/** The `market` section of a run file: requirements for rented islands. It is not sent to islands. */
export const marketSchema = z.strictObject({
  prefer: z
    .enum(PREFERENCES)
    .optional()
    .describe(
      'How matching bids are ranked: by lowest price (default), lowest carbon intensity, highest reliability, or highest throughput.',
    ),
  maxPrice: z
    .number()
    .min(0.000_001)
    .max(1_000_000)
    .optional()
    .describe('Maximum total price, in credits per million tokens.'),
  maxCarbon: z
    .number()
    .min(0)
    .max(10_000)
    .optional()
    .describe("Maximum carbon intensity of an island's power, in gCO2e/kWh."),
  minSpeed: z
    .number()
    .min(0)
    .max(1e12)
    .optional()
    .describe('Minimum throughput of each island on this model, in tokens per second.'),
  minUplink: z.number().min(0).max(1e6).optional().describe('Minimum upload bandwidth of each island, in Mbit/s.'),
  minReliability: z
    .number()
    .min(0)
    .max(1)
    .optional()
    .describe('Minimum reliability of a provider: the fraction of its leases that it fulfilled, from 0 to 1.'),
  region: z
    .array(z.string().min(1).max(64))
    .min(1)
    .max(50)
    .optional()
    .describe('Regions in which islands may be located.'),
  signedBy: z
    .array(z.string().min(1).max(64))
    .min(1)
    .max(20)
    .optional()
    .describe('Public keys of trusted auditors. Only offers that they have signed are accepted.'),
  allowUnverified: z
    .boolean()
    .optional()
    .describe('Pay for work although the host cannot verify this run. Default: false, which refuses such a run.'),
  restrictTo: z
    .string()
    .min(1)
    .max(64)
    .optional()
    .describe(
      'On a community server, the only machines that may receive the data: `approved` for those that the operator has approved, or the name of a machine group.',
    ),
  hours: z
    .string()
    .regex(/^\d{1,2}:\d{2}-\d{1,2}:\d{2}$/, 'must be a time range such as 22:00-06:00')
    .optional()
    .describe("Rent islands only in this daily time range, in the tenant's local time, such as 22:00-06:00."),
});
export type MarketRequirements = z.output<typeof marketSchema>;
