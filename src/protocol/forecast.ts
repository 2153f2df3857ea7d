import { z } from 'zod';

/**
 * What an island expects to have for training, and what the run plans for it, hour by hour. Of a home only what it leaves to training is told, never what it
 * uses: that would say when somebody is there.
 */

/** Most hours that are told and planned. */
export const MOST_HOURS = 72;

/** Bound of a price per kWh in any currency, in either sign. A kWh costs about 200 KRW, 1,500 IDR or 2,500 VND. */
export const MAX_PRICE_PER_KWH = 1e6;
export const pricePerKWhSchema = z.number().min(-MAX_PRICE_PER_KWH).max(MAX_PRICE_PER_KWH);
/** Released coordinators reject a forecast with a larger `pricePerKWh`. */
const MAX_BASIC_PRICE = 1_000;

const HOUR_S = 3_600;
const watts = z.number().min(0).max(1e7);
const perHour = <T extends z.ZodType>(value: T) => z.array(value).min(1).max(MOST_HOURS);
/** Unix time of a full hour, UTC. */
const fullHour = z
  .int()
  .min(0)
  .max(8.64e12)
  .refine((atS) => atS % HOUR_S === 0, 'it is no full hour');

export const islandForecastSchema = z
  .object({
    startS: fullHour,
    /** Power that its own sun leaves to training: the likeliest, and the 10th and 90th percentile. */
    sunW: z.object({ low: perHour(watts), mid: perHour(watts), high: perHour(watts) }),
    /** Power that its owner's rules let it take from the grid beside that. */
    gridW: perHour(watts),
    /** Of the grid; null where nobody knows. A price may be negative. */
    intensityGPerKWh: perHour(z.number().min(0).max(5_000).nullable()),
    pricePerKWh: perHour(z.number().min(-MAX_BASIC_PRICE).max(MAX_BASIC_PRICE).nullable()),
    /** Replaces `pricePerKWh` when that had to be clamped. */
    unclampedPricePerKWh: perHour(pricePerKWhSchema.nullable()).exactOptional(),
    mostW: watts,
    /** As it measured while it trained; null while it has not. */
    tokensPerWh: z.number().positive().max(1e12).nullable(),
  })
  .refine(
    ({ sunW, gridW, intensityGPerKWh, pricePerKWh, unclampedPricePerKWh = pricePerKWh }) =>
      [sunW.low, sunW.high, gridW, intensityGPerKWh, pricePerKWh, unclampedPricePerKWh].every(
        ({ length }) => length === sunW.mid.length,
      ),
    'its series have different lengths',
  );
export type IslandForecast = z.output<typeof islandForecastSchema>;
/** What of it a site knows: how fast it trains the island itself measures. */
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

/** What the run plans that an island takes from the grid. What its sun leaves it may always use. */
export const gridPlanSchema = z.object({
  startS: fullHour,
  gridWh: perHour(z.number().min(0).max(1e7)),
  objective: z.enum(['carbon', 'cost']),
});
export type GridPlan = z.output<typeof gridPlanSchema>;
