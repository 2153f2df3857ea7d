import { z } from 'zod';
import { KEY_PATTERN } from '../../../exchange/protocol/identity.ts';
import { gpuHostSchema, gpuPlansSchema } from './gpu-plans.ts';
import { speedsSchema, sustainedTokensPerS, workloadSchema } from './throughput.ts';

/** Wire schemas of orders, offers and bids. Names carry their units, and times are Unix seconds. */

const MAX_MICRO = 1_000_000_000_000;
const micro = z.int().min(0).max(MAX_MICRO);
const time = z.int().min(0).max(100_000_000_000);
/** A message may have thousands of words and keys. `readMessage` then stops at the first invalid one. */
const ABORT = { abort: true } as const;
const word = z
  .string()
  .min(1, ABORT)
  .max(64, ABORT)
  .regex(/^[A-Za-z0-9][A-Za-z0-9 ._/-]*$/, ABORT);
const key = z.string().regex(KEY_PATTERN, ABORT);
export const idSchema = z.string().regex(/^[A-Za-z0-9_.:-]{1,100}$/);
const wattHours = z.number().min(0).max(1e12);
const islands = z.int().min(1).max(100);

export const CAPABILITY_PREFIX = 'capabilities/';
const isLabel = (name: string): boolean => !name.startsWith(CAPABILITY_PREFIX);

/** Labels of a provider's machine, such as `region: de` or `gpu: rtx-4090`. */
const attributes = z
  .record(word, word)
  .refine((all) => Object.keys(all).filter(isLabel).length <= 32, 'At most 32 attributes are allowed.')
  .refine((all) => Object.keys(all).length <= 48, 'At most 48 attributes are allowed, including capabilities.');

/** Island capabilities as attributes, which markets of every version match. An older provider offers none. */
export const capabilityAttributes = (names: readonly string[]): Record<string, string> =>
  Object.fromEntries(names.map((name) => [`${CAPABILITY_PREFIX}${name}`, 'true']));

export const hoursSchema = z
  .object({ fromS: time, untilS: time })
  .refine(({ fromS, untilS }) => fromS < untilS, 'untilS must be after fromS.');
export type Hours = z.output<typeof hoursSchema>;

/** A price per million tokens, plus a fixed price per island-hour that is due even when the island is idle. */
export const priceSchema = z.object({
  perMTokensMicro: micro,
  perHourMicro: micro,
  /** The hourly cap: the maximum cost of one island's tokens per hour of training. */
  maxPerHourMicro: micro.optional(),
});
export type Price = z.output<typeof priceSchema>;

/** In an order, matches every accelerator. */
export const ANY_ACCELERATOR = 'gpu';

export const providersSchema = z.array(key).max(100);

/** A group's requirements for its islands. Omitted fields are unconstrained. */
export const orderRequirementsSchema = z.object({
  islands,
  /** Training FLOPs per token, forward and backward. Converts an island's FLOP/s to tokens per second. */
  flopPerToken: z.number().min(1).max(1e18),
  workload: workloadSchema.optional(),
  tokensPerS: z.number().min(0).max(1e12).optional(),
  memoryGB: z.number().min(0).max(1e6).optional(),
  /** An accelerator model or vendor, or {@link ANY_ACCELERATOR}. */
  accelerator: word.optional(),
  /** Acceptable accelerator models. */
  acceleratorModels: z.array(word).min(1).max(100).optional(),
  /** Minimum accelerators per island. */
  acceleratorCount: z.int().min(1).max(1_024).optional(),
  /** Minimum memory of each accelerator. An entry applies to one model or vendor, or to {@link ANY_ACCELERATOR}. */
  acceleratorMemory: z
    .array(
      z.object({
        accelerator: word,
        minGB: z.number().min(0).max(1e6),
        /** For an offer with `gpuHost`, these replace `minGB` and `memoryGB`. */
        plans: gpuPlansSchema.optional(),
      }),
    )
    .max(200)
    .optional(),
  uplinkMbitPerS: z.number().min(0).max(1e6).optional(),
  regions: z.array(word).min(1).max(50).optional(),
  attributes: attributes.optional(),
  /** Public keys of trusted auditors, one of whom must have confirmed the offer's speed. */
  signedBy: z.array(key).min(1).max(20).optional(),
  /** Maximum total price per million tokens. */
  maxPerMTokensMicro: micro.optional(),
  /** Maximum price per island-hour at full throughput. */
  maxPerHourMicro: micro.optional(),
  maxGPerKWh: z.number().min(0).max(10_000).optional(),
  /** Minimum fraction of leases that the provider has fulfilled. */
  minReliability: z.number().min(0).max(1).optional(),
  /** Public keys of the only providers that may bid, once for each of their islands. If empty, no provider may. */
  providers: providersSchema.optional(),
  /** `approved`, or a group of approved machines that the operator has defined. */
  restrictTo: z.string().min(1).max(64).optional(),
  /** Default: from now until the run ends. */
  hours: hoursSchema.optional(),
});
export type OrderRequirements = z.output<typeof orderRequirementsSchema>;

/** A time range in which a provider expects to be available. */
export const windowSchema = z
  .object({
    fromS: time,
    untilS: time,
    islands,
    /** The probability that the islands are available, given the solar forecast. */
    chance: z.number().min(0).max(1),
    perHourMicro: micro,
    gPerKWh: z.number().min(0).max(10_000),
  })
  .refine(({ fromS, untilS }) => fromS < untilS, 'untilS must be after fromS.');
export type Window = z.output<typeof windowSchema>;

const SIGNAL_KINDS = ['marginal', 'average', 'price', 'none'] as const;
export type SignalKind = (typeof SIGNAL_KINDS)[number];
export const MAX_RELATIVE_PRICE = 4;

const gridRate = z.number().min(0).max(5_000);

/** The marginal emissions per kWh at a provider's site. Solar power that could be exported has the grid's rate too. */
export const emissionsSchema = z.object({
  /** `average` stands in where the site has no marginal signal. */
  signal: z.enum(['marginal', 'average']),
  /** The best signal that the site has. With `price` and `none`, the rates are an assumed constant. Default: `signal`. */
  basis: z.enum(SIGNAL_KINDS).optional(),
  /** Equal for sites whose rates come from the same service and region; absent for other sources. */
  grid: z.string().max(64).optional(),
  nowGPerKWh: gridRate,
  /** The start of the hourly series. */
  fromS: time,
  /** The grid's forecast rate; null if unknown. */
  gPerKWh: z.array(gridRate.nullable()).max(72),
  /** The share of the machine's power that the inverter would otherwise curtail. It emits nothing. */
  curtailedShare: z.array(z.number().min(0).max(1)).max(72),
  /** The share of the machine's energy that is expected to come from the site's panels, directly or through a battery. */
  solarShare: z.array(z.number().min(0).max(1)).max(72).optional(),
  /** With `basis: price`: the price relative to its mean, so that currencies do not matter; null if unknown. */
  relativePrice: z.array(z.number().min(0).max(MAX_RELATIVE_PRICE).nullable()).max(72).optional(),
});
export type OfferEmissions = z.output<typeof emissionsSchema>;

/** A provider's measured resources and list price. Only a bid is binding. */
export const offerSchema = z.object({
  name: word,
  islands,
  /** Training FLOP/s of one island. */
  flopPerS: z.number().min(1).max(1e18),
  speeds: speedsSchema.optional(),
  memoryGB: z.number().min(0).max(1e6),
  accelerator: word.nullable(),
  acceleratorVendor: word.optional(),
  /** Accelerators per island; default 1 if `accelerator` is set. */
  acceleratorCount: z.int().min(1).max(1_024).optional(),
  /** Memory of each accelerator. */
  acceleratorMemoryGB: z.number().min(0).max(1e6).optional(),
  /** Present if the island can stream a base, offload activations and shard a model. */
  gpuHost: gpuHostSchema.optional(),
  uplinkMbitPerS: z.number().min(0).max(1e6).nullable(),
  region: word.nullable(),
  attributes,
  /** Power draw of one island while training. */
  watts: z.number().min(0).max(1e7),
  /** The current price per island-hour of training. */
  perHourMicro: micro,
  gPerKWh: z.number().min(0).max(10_000),
  /** Absent in offers of earlier versions. */
  emissions: emissionsSchema.optional(),
  /** The machine's power between jobs, and whether it sleeps then. Absent in offers of earlier versions. */
  standby: z
    .object({ sleeps: z.boolean(), idleW: z.number().min(0).max(1e7), sleepW: z.number().min(0).max(1e7) })
    .optional(),
  /** Availability windows; empty means always available. */
  windows: z.array(windowSchema).max(200),
});
export type OfferTerms = z.output<typeof offerSchema>;

export const bidSchema = z.object({
  order: idSchema,
  islands,
  price: priceSchema,
  /** Expected throughput of one island on this run. */
  tokensPerS: z.number().min(0).max(1e12),
  gPerKWh: z.number().min(0).max(10_000),
  /** A part of the order's hours; default: all of them. */
  hours: hoursSchema.optional(),
  chance: z.number().min(0).max(1),
  /** The notice period before the provider stops. Islands train, and are paid, until it ends. */
  noticeS: z.int().min(0).max(86_400),
  validS: z.int().min(5).max(3_600),
});
export type BidTerms = z.output<typeof bidSchema>;

/** Energy by physical source and location-based emissions of a lease's islands, as the coordinator counts them. */
export const leaseEnergySchema = z.object({
  computeWh: z.object({ pv: wattHours, battery: wattHours, grid: wattHours, unallocated: wattHours }),
  gCO2e: z.number().min(0).max(1e12),
});
export type LeaseEnergy = z.output<typeof leaseEnergySchema>;

/** The run that the islands join: its id, and the key that signs its receipts. */
export const runSchema = z.object({ id: z.string().regex(/^[A-Za-z0-9._-]{1,80}$/), host: key });
export type RunOfLease = z.output<typeof runSchema>;

/** Tokens per second of one island on a run. */
export const speedFor = sustainedTokensPerS;

/** The total price per million tokens at full throughput, including the hourly part. */
export function perMTokensMicro({ price, tokensPerS }: Pick<BidTerms, 'price' | 'tokensPerS'>): number {
  const hours = 1e6 / (3_600 * Math.max(tokensPerS, 1e-9));
  return price.perMTokensMicro + price.perHourMicro * hours;
}

export const isWithin = (inner: Hours, outer: Hours): boolean =>
  inner.fromS >= outer.fromS && inner.untilS <= outer.untilS;

export const overlap = (a: Hours | undefined, b: Hours | undefined): boolean =>
  a === undefined || b === undefined || (a.fromS < b.untilS && b.fromS < a.untilS);
