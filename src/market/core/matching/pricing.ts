import { z } from 'zod';
import { MICRO } from '../ledger/money.ts';

/** A provider's pricing rules for one island-hour. Amounts are in credits, not micro-credits. */

const credits = z.number().min(0).max(1e6);
const times = z.number().min(1).max(100);

export const pricesSchema = z.strictObject({
  hour: credits.default(0.05).describe('Your margin, in credits per hour of training.'),
  floor: credits.default(0).describe('Minimum price in credits per hour, regardless of the other rules.'),
  wear: credits.default(0).describe('Hardware wear, in credits per hour of training.'),
  gridKWh: credits.default(0).describe('Cost of grid power, in credits per kWh.'),
  sunKWh: credits
    .default(0)
    .describe('Opportunity cost of your solar power, such as the feed-in tariff, in credits per kWh.'),
  busy: times
    .default(1)
    .describe('Price multiplier when the market is fully rented. It scales linearly with utilization.'),
  doubtful: times
    .default(1)
    .describe('Price multiplier for a tenant with zero trust. Overdrafts and lost disputes lower trust.'),
  script: z
    .string()
    .min(1)
    .max(1_000)
    .optional()
    .describe('Path of a price script. It reads the order as JSON from stdin and prints credits per hour, or "no".'),
});
export type Prices = z.output<typeof pricesSchema>;

/** The base hourly price in the offer, from the island's power draw and its solar share. */
export function usualPriceMicro(
  { hour, floor, wear, gridKWh, sunKWh }: Prices,
  { powerW, sunShare }: { readonly powerW: number; readonly sunShare: number },
): number {
  const power = (powerW / 1_000) * (sunShare * sunKWh + (1 - sunShare) * gridKWh);
  return Math.round(MICRO * Math.max(floor, hour + wear + power));
}

/** An order's hourly price, which rises with the market's `rented` share and falls with `trust` (both 0 to 1). */
export const priceForMicro = (
  { busy, doubtful }: Pick<Prices, 'busy' | 'doubtful'>,
  usualMicro: number,
  { rented, trust }: { readonly rented: number; readonly trust: number },
): number => Math.round(usualMicro * (1 + (busy - 1) * rented) * (1 + (doubtful - 1) * (1 - trust)));
