import { z } from 'zod';

/** GET /v1/market/grid-rates: the rates that a community server reads for its providers from the operator's sources. */

const degrees = (max: number) => z.coerce.number().min(-max).max(max).optional();

/** A zone in the source's own naming, or else a position. Without either, the response says only `hasSource`. */
export const gridRatesQuerySchema = z.object({
  zone: z
    .string()
    .regex(/^[A-Za-z0-9_-]{1,32}$/)
    .optional(),
  latitudeDeg: degrees(90),
  longitudeDeg: degrees(180),
});
export type GridRatesQuery = z.output<typeof gridRatesQuerySchema>;

const text = z.string().min(1).max(300);

export const gridRatesSchema = z.object({
  hasSource: z.boolean(),
  rates: z
    .object({
      signal: z.enum(['marginal', 'average']),
      /** The service and the region. */
      method: text,
      /** When the server read the service. */
      fetchedAtS: z.number().min(0).max(1e11),
      /** Whether the service has failed since. */
      isStale: z.boolean(),
      fromS: z.number(),
      stepS: z.number().min(60).max(86_400),
      /** Null if unknown. */
      gPerKWh: z.array(z.number().min(0).max(5_000).nullable()).max(5_000),
    })
    .optional(),
  /** Why there are no rates for this home. */
  problem: text.optional(),
});
export type GridRates = z.output<typeof gridRatesSchema>;
