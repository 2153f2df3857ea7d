import { z } from 'zod';
import { PREFERENCES } from '../../protocol/run-file-market.ts';
import { standingSchema } from '../../protocol/standing.ts';
import { HEALTH_STATES } from '../lifecycle/health.ts';
import { CONDITIONS } from '../matching/screen.ts';
import { hoursSchema, leaseEnergySchema, offerSchema, priceSchema, runSchema, wantsSchema } from '../terms.ts';

/**
 * What a market answers. Amounts are whole micro-credits, times are seconds since 1970, people are their public keys; each standing says the state, the reason, what
 * comes next, and the command that helps.
 */

const micro = z.int();
const seconds = z.number();
const count = z.int().min(0);

/** GET /v1/market: for everybody. */
export const aboutSchema = z.object({
  /** Its public key, which every message to it names. */
  key: z.string(),
  /** Of a thousand micro-credits that are paid for work, it keeps so many. */
  feePermille: count,
  /** `hourly-cap`: it honours `maxPerHourMicro` of a price; `accelerator-lists`: `acceleratorModels` and `acceleratorCount`. Markets of earlier versions do not say. */
  features: z.array(z.string()).optional(),
  offers: count,
  openOrders: count,
  leases: count,
  /** On offer, and rented now. */
  islands: z.object({ offered: count, rented: count }),
  /** The last record of its journal: whoever keeps this notices when anything before it is changed. */
  head: z.object({ number: count, hash: z.string() }),
});

export type About = z.output<typeof aboutSchema>;

/** An offer, and what it would come to for a model: null where none was named. */
export const offerLineSchema = z.object({
  provider: z.string(),
  offer: offerSchema,
  /** The share of leases that he kept, as far as is known. */
  reliability: z.number(),
  freeIslands: count,
  tokensPerS: z.number().nullable(),
  perMTokensMicro: z.number().nullable(),
});
export type OfferLine = z.output<typeof offerLineSchema>;

/** POST /v1/market/plan: what an order would find now. */
export const planSchema = z.object({
  offers: count,
  /** The cheapest first. */
  fit: z.array(
    z.object({
      provider: z.string(),
      name: z.string(),
      islands: count,
      tokensPerS: z.number(),
      perMTokensMicro: z.number(),
      gPerKWh: z.number(),
    }),
  ),
  excluded: z.array(z.object({ condition: z.enum(CONDITIONS), offers: count, alone: count })),
  sentences: z.array(z.string()),
});
export type MarketPlan = z.output<typeof planSchema>;

/** GET /v1/market/windows: the hours to come, and the leases that others sell. */
export const windowsSchema = z.object({
  hours: z.array(
    z.object({
      fromS: seconds,
      untilS: seconds,
      /** Free ones; and how many of them there will be, as a forecast of sun may fail. */
      islands: count,
      expectedIslands: z.number(),
      /** Of an hour of an island. */
      cheapestMicro: micro.nullable(),
      medianMicro: micro.nullable(),
      cleanestGPerKWh: z.number().nullable(),
    }),
  ),
  forSale: z.array(
    z.object({
      lease: z.string(),
      islands: count,
      price: priceSchema,
      tokensPerS: z.number(),
      gPerKWh: z.number(),
      hours: hoursSchema.nullable(),
      /** What its tenant wants for it; below zero he pays that. */
      premiumMicro: micro,
    }),
  ),
});
export type Windows = z.output<typeof windowsSchema>;

/** What is asked of POST /v1/market/quote: an order, and whom its tenant would take first. */
export const quoteAskedSchema = wantsSchema.extend({ prefer: z.enum(PREFERENCES).optional() });
export type QuoteAsked = z.output<typeof quoteAskedSchema>;

/** POST /v1/market/quote: what an order would have now for its hours, or the next one. Nothing is ordered. */
export const quoteSchema = z.object({
  fromS: seconds,
  untilS: seconds,
  /** Of the islands in all of these hours, the share that can be had; and what they would train and cost, as forecasts have it. */
  filled: z.number(),
  tokens: count,
  costMicro: micro,
  /** From the cheapest on: what the next island costs. `taken` are those that the order would have. */
  depth: z.array(
    z.object({
      name: z.string(),
      fromS: seconds,
      untilS: seconds,
      islands: count,
      taken: count,
      perMTokensMicro: z.number(),
      gPerKWh: z.number(),
      chance: z.number(),
    }),
  ),
});
export type QuoteView = z.output<typeof quoteSchema>;

const deployment = z.object({
  id: z.string(),
  run: runSchema,
  /** What is set aside for it and not held; how long that lasts at what its leases cost now, null where nothing is spent. */
  availableMicro: micro,
  lastsS: seconds.nullable(),
  standing: standingSchema,
});
const group = z.object({ id: z.string(), deployment: z.string(), standing: standingSchema });
const order = z.object({
  id: z.string(),
  deployment: z.string(),
  run: runSchema,
  wants: wantsSchema,
  /** Islands that it can still take. */
  room: z.int(),
  /** Of its tenant, 0 to 1: less for each time that he ran out of credits, or was wrong about work. */
  trust: z.number(),
  bidsUntilS: seconds.nullable(),
  /** How often it has called for bids again. Markets of earlier versions do not say. */
  reopenings: count.optional(),
  standing: standingSchema,
});
export type OrderView = z.output<typeof order>;
const bid = z.object({
  id: z.string(),
  order: z.string(),
  provider: z.string(),
  /** Of the offer behind it. */
  name: z.string(),
  islands: count,
  price: priceSchema,
  tokensPerS: z.number(),
  /** All in all. */
  perMTokensMicro: z.number(),
  gPerKWh: z.number(),
  hours: hoursSchema.nullable(),
  noticeS: seconds,
  validUntilS: seconds,
  reliability: z.number(),
  standing: standingSchema,
});
export type BidView = z.output<typeof bid>;
const lease = z.object({
  id: z.string(),
  order: z.string(),
  deployment: z.string(),
  tenant: z.string(),
  provider: z.string(),
  run: runSchema,
  invitation: z.string(),
  islands: count,
  /** Of the islands that its provider has named. */
  keys: z.array(z.string()),
  price: priceSchema,
  tokensPerS: z.number(),
  gPerKWh: z.number(),
  hours: hoursSchema.nullable(),
  beganS: seconds,
  reclaimedAtS: seconds.nullable(),
  /** Of the receipts; of them, what the tenant confirmed; and what that costs. */
  tokens: count,
  confirmedTokens: count,
  billedMicro: micro,
  /** What its islands drew and emitted, as its tenant says; null while he has not. */
  energy: leaseEnergySchema.nullable(),
  /** What its tenant last reported of its islands; absent before the first report. */
  health: z.object({ state: z.enum(HEALTH_STATES), detail: z.string().optional() }).optional(),
  standing: standingSchema,
});
export type LeaseView = z.output<typeof lease>;

/** GET /v1/runs/RUN/rental: the islands that a run rents, for its operator. */
export const rentalSchema = z.object({
  deployment,
  /** Open ones. */
  bids: z.array(bid),
  leases: z.array(lease.omit({ invitation: true, keys: true }).extend({ name: z.string() })),
});
export type Rental = z.output<typeof rentalSchema>;
const payment = z.object({
  id: z.string(),
  lease: z.string(),
  upToTokens: count,
  coveredMicro: micro,
  /** What the tenant had not set aside, and still owes. */
  owedMicro: micro,
  dueAtS: seconds,
  objection: z.object({ check: z.string(), evidence: z.string() }).nullable(),
  answer: z.string().nullable(),
  standing: standingSchema,
});

/** GET /v1/market/mine: all that concerns one participant, as tenant or as provider. The newest first, of each kind {@link MOST_SHOWN} at most. */
export const mineSchema = z.object({
  /** Changes when anything below does. */
  version: z.string(),
  key: z.string(),
  funds: z.object({ availableMicro: micro, heldMicro: micro, owedMicro: micro, claimedMicro: micro }),
  offer: offerSchema.nullable(),
  deployments: z.array(deployment),
  groups: z.array(group),
  orders: z.array(order),
  /** Open orders of others that his offer fits. */
  asked: z.array(order),
  /** His own, and those for his orders. */
  bids: z.array(bid),
  leases: z.array(lease),
  payments: z.array(payment),
});
export type Mine = z.output<typeof mineSchema>;
export const MOST_SHOWN = 500;

/** What was made, or is concerned. */
export const doneSchema = z.object({ id: z.string() });

export const statementSchema = z.array(
  z.object({
    record: count,
    atS: seconds,
    what: z.string(),
    with: z.string(),
    amountMicro: micro,
    balanceMicro: micro,
    transfer: z.string(),
  }),
);

/** GET /v1/market/journal: the chain, whole for everybody; each record's text for those whom it concerns, and for operators. */
export const journalSchema = z.array(
  z.object({ number: count, text: z.string().nullable(), contentHash: z.string(), hash: z.string() }),
);

/** GET /v1/market/operator/desk: what waits for the operator. */
export const deskSchema = z.object({
  payouts: z.array(z.object({ id: z.string(), key: z.string(), amountMicro: micro, to: z.string(), askedS: seconds })),
  disputes: z.array(payment.extend({ tenant: z.string(), provider: z.string() })),
});
export type Desk = z.output<typeof deskSchema>;
