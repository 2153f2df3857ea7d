import { z } from 'zod';

/**
 * Hourly forecasts of the power that an island has for training, and the coordinator's plan for grid use. Forecasts
 * omit household consumption, which would reveal when people are home.
 */

export const MAX_FORECAST_HOURS = 72;

/** Maximum absolute price per kWh in any currency. A kWh costs about 200 KRW, 1,500 IDR or 2,500 VND. */
export const MAX_PRICE_PER_KWH = 1e6;
export const pricePerKWhSchema = z.number().min(-MAX_PRICE_PER_KWH).max(MAX_PRICE_PER_KWH);
/** Released coordinators reject a forecast with a larger `pricePerKWh`. */
const MAX_BASIC_PRICE = 1_000;

const HOUR_S = 3_600;
const watts = z.number().min(0).max(1e7);
const perHour = <T extends z.ZodType>(value: T) => z.array(value).min(1).max(MAX_FORECAST_HOURS);
/** Unix time of a full hour, UTC. */
const fullHour = z
  .int()
  .min(0)
  .max(8.64e12)
  .refine((atS) => atS % HOUR_S === 0, 'must be a full hour');

export const islandForecastSchema = z
  .object({
    startS: fullHour,
    /** Surplus solar power available for training: 10th percentile, most likely value, and 90th percentile. */
    sunW: z.object({ low: perHour(watts), mid: perHour(watts), high: perHour(watts) }),
    /** Additional grid power that the owner's policy allows. */
    gridW: perHour(watts),
    /** Grid carbon intensity and price; null if unknown. Prices may be negative. */
    intensityGPerKWh: perHour(z.number().min(0).max(5_000).nullable()),
    pricePerKWh: perHour(z.number().min(-MAX_BASIC_PRICE).max(MAX_BASIC_PRICE).nullable()),
    /** The actual prices. Present only if `pricePerKWh` was clamped to the range that older coordinators accept. */
    unclampedPricePerKWh: perHour(pricePerKWhSchema.nullable()).exactOptional(),
    mostW: watts,
    /** The machine's power while it waits. Released islands omit it, and released coordinators ignore it. */
    idleW: watts.exactOptional(),
    /** Measured training efficiency; null until measured. */
    tokensPerWh: z.number().positive().max(1e12).nullable(),
  })
  .refine(
    ({ sunW, gridW, intensityGPerKWh, pricePerKWh, unclampedPricePerKWh = pricePerKWh }) =>
      [sunW.low, sunW.high, gridW, intensityGPerKWh, pricePerKWh, unclampedPricePerKWh].every(
        ({ length }) => length === sunW.mid.length,
      ),
    'all series must have the same length',
  );
export type IslandForecast = z.output<typeof islandForecastSchema>;
/** The part of a forecast that comes from the site's energy model. The island adds its measured efficiency. */
export type SiteShare = Omit<IslandForecast, 'tokensPerWh'>;

/** The price fields of a forecast, in a form that every coordinator accepts. */
export function priceFields(
  prices: readonly (number | null)[],
): Pick<IslandForecast, 'pricePerKWh' | 'unclampedPricePerKWh'> {
  const clamped = (max: number): (number | null)[] =>
    prices.map((price) => (price === null ? null : Math.max(-max, Math.min(max, price))));
  const fits = prices.every((price) => Math.abs(price ?? 0) <= MAX_BASIC_PRICE);
  return {
    pricePerKWh: clamped(MAX_BASIC_PRICE),
    ...(fits ? {} : { unclampedPricePerKWh: clamped(MAX_PRICE_PER_KWH) }),
  };
}

/** The grid energy planned for an island, per hour. Surplus solar power may be used except on standby. */
export const gridPlanSchema = z.object({
  startS: fullHour,
  gridWh: perHour(z.number().min(0).max(1e7)),
  objective: z.enum(['carbon', 'cost']),
  /** True for hours in which the run does not need the island at all. Released islands ignore it. */
  standby: perHour(z.boolean()).exactOptional(),
});
export type GridPlan = z.output<typeof gridPlanSchema>;
