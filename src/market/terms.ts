import { z } from 'zod';
import { KEY_PATTERN } from '../protocol/identity.ts';
import { speedsSchema, sustainedTokensPerS, workloadSchema } from './throughput.ts';

/** What tenants ask for and providers offer, as it is sent. Units stand in the names; times are seconds since 1970. */

const MOST_MICRO = 1_000_000_000_000;
const micro = z.int().min(0).max(MOST_MICRO);
const time = z.int().min(0).max(100_000_000_000);
const word = z
  .string()
  .min(1)
  .max(64)
  .regex(/^[A-Za-z0-9][A-Za-z0-9 ._/-]*$/);
const key = z.string().regex(KEY_PATTERN);
export const idSchema = z.string().regex(/^[A-Za-z0-9_.:-]{1,100}$/);
const wattHours = z.number().min(0).max(1e12);
const islands = z.int().min(1).max(100);

/** Measures and words of a provider's machine, as `region: de` or `gpu: rtx-4090`. */
const attributes = z
  .record(word, word)
  .refine((all) => Object.keys(all).length <= 32, 'There are at most 32 attributes.');

export const hoursSchema = z
  .object({ fromS: time, untilS: time })
  .refine(({ fromS, untilS }) => fromS < untilS, 'They end after they begin.');
export type Hours = z.output<typeof hoursSchema>;

/** What one million tokens cost, and what an hour of an island that is kept ready costs whether it is used or not. */
export const priceSchema = z.object({
  perMTokensMicro: micro,
  perHourMicro: micro,
  /** The hourly cap: the tokens of one island cost no more than this for each hour in which it trains. */
  maxPerHourMicro: micro.optional(),
});
export type Price = z.output<typeof priceSchema>;

/** What a group of islands has to be. Whatever is left out is not asked for. */
export const wantsSchema = z.object({
  islands,
  /** Floating-point operations that one token takes, forward and backward: with an island's speed it gives tokens a second. */
  flopPerToken: z.number().min(1).max(1e18),
  workload: workloadSchema.optional(),
  tokensPerS: z.number().min(0).max(1e12).optional(),
  memoryGB: z.number().min(0).max(1e6).optional(),
  /** A model, or a vendor. */
  accelerator: word.optional(),
  /** Models, of which any one will do. */
  acceleratorModels: z.array(word).min(1).max(100).optional(),
  /** Of each island, at least. */
  acceleratorCount: z.int().min(1).max(1_024).optional(),
  uplinkMbitPerS: z.number().min(0).max(1e6).optional(),
  regions: z.array(word).min(1).max(50).optional(),
  attributes: attributes.optional(),
  /** Public keys of auditors, of whom one has to have signed the offer's measures. */
  signedBy: z.array(key).min(1).max(20).optional(),
  /** The most that one million tokens may cost, all in all. */
  maxPerMTokensMicro: micro.optional(),
  /** The same for an hour of one island that trains as fast as it can. */
  maxPerHourMicro: micro.optional(),
  maxGPerKWh: z.number().min(0).max(10_000).optional(),
  /** Share of leases that the provider kept. */
  minReliability: z.number().min(0).max(1).optional(),
  /** Left out: from now until the run is over. */
  hours: hoursSchema.optional(),
});
export type Wants = z.output<typeof wantsSchema>;

/** An hour or more in which a provider expects to be there. */
export const windowSchema = z
  .object({
    fromS: time,
    untilS: time,
    islands,
    /** That it comes true: a forecast of sun is none of certainty. */
    chance: z.number().min(0).max(1),
    perHourMicro: micro,
    gPerKWh: z.number().min(0).max(10_000),
  })
  .refine(({ fromS, untilS }) => fromS < untilS, 'It ends after it begins.');
export type Window = z.output<typeof windowSchema>;

/** What a provider has, as he measured it, and what he would usually ask. His bid for an order is what counts. */
export const offerSchema = z.object({
  name: word,
  islands,
  /** Of one island, in training: operations a second. */
  flopPerS: z.number().min(1).max(1e18),
  speeds: speedsSchema.optional(),
  memoryGB: z.number().min(0).max(1e6),
  accelerator: word.nullable(),
  acceleratorVendor: word.optional(),
  /** Of each island. Left out: one, if it names an accelerator. */
  acceleratorCount: z.int().min(1).max(1_024).optional(),
  uplinkMbitPerS: z.number().min(0).max(1e6).nullable(),
  region: word.nullable(),
  attributes,
  /** What one island draws when it trains. */
  watts: z.number().min(0).max(1e7),
  /** Now, for an island that trains an hour. */
  perHourMicro: micro,
  gPerKWh: z.number().min(0).max(10_000),
  /** When it is there; empty: always. */
  windows: z.array(windowSchema).max(200),
});
export type OfferTerms = z.output<typeof offerSchema>;

/** A provider's answer to an order. */
export const bidSchema = z.object({
  order: idSchema,
  islands,
  price: priceSchema,
  /** What one island is expected to do for this run, by its measured speed. */
  tokensPerS: z.number().min(0).max(1e12),
  gPerKWh: z.number().min(0).max(10_000),
  /** Within those of the order; left out: all of them. */
  hours: hoursSchema.optional(),
  chance: z.number().min(0).max(1),
  /** How long before he stops he says so; until then he trains on, and is paid. */
  noticeS: z.int().min(0).max(86_400),
  validS: z.int().min(5).max(3_600),
});
export type BidTerms = z.output<typeof bidSchema>;

/** What the islands of a lease drew, by physical source, and emitted (location-based): as the run's coordinator counts it. */
export const leaseEnergySchema = z.object({
  computeWh: z.object({ pv: wattHours, battery: wattHours, grid: wattHours, unallocated: wattHours }),
  gCO2e: z.number().min(0).max(1e12),
});
export type LeaseEnergy = z.output<typeof leaseEnergySchema>;

/** The run that the islands join: its identity, and the key that signs its receipts. */
export const runSchema = z.object({ id: z.string().regex(/^[A-Za-z0-9._-]{1,80}$/), host: key });
export type RunOfLease = z.output<typeof runSchema>;

/** Tokens a second of one island for a run. */
export const speedFor = sustainedTokensPerS;

/** What a million tokens cost all in all, when the islands are used as they can be. */
export function perMTokensMicro({ price, tokensPerS }: Pick<BidTerms, 'price' | 'tokensPerS'>): number {
  const hours = 1e6 / (3_600 * Math.max(tokensPerS, 1e-9));
  return price.perMTokensMicro + price.perHourMicro * hours;
}

export const isWithin = (inner: Hours, outer: Hours): boolean =>
  inner.fromS >= outer.fromS && inner.untilS <= outer.untilS;

export const overlap = (a: Hours | undefined, b: Hours | undefined): boolean =>
  a === undefined || b === undefined || (a.fromS < b.untilS && b.fromS < a.untilS);
