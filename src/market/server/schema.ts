import { z } from 'zod';
import { PREFERENCES } from '../../exchange/protocol/run-file/market.ts';
import { explainedStatusSchema } from '../../exchange/protocol/status.ts';
import { CONDITIONS } from '../core/matching/screen.ts';
import { HEALTH_STATES, machineHealthSchema } from '../core/model/health.ts';
import { MACHINE_STATES, PROVIDER_MODES } from '../core/model/machines.ts';
import {
  hoursSchema,
  leaseEnergySchema,
  offerSchema,
  orderRequirementsSchema,
  priceSchema,
  runSchema,
} from '../core/model/terms.ts';
import { verificationSchema } from '../core/model/verification.ts';

/** Response schemas of the market API, with integer micro-credits, Unix seconds, and public keys as participants. */

const micro = z.int();
const seconds = z.number();
const count = z.int().min(0);

/** GET /v1/market: the public summary. */
export const marketSummarySchema = z.object({
  /** The market's public key, which every signed message includes. */
  key: z.string(),
  /** The fee on payments for work, in thousandths. */
  feePermille: count,
  /** What the market supports. Clients refuse a market without `verification` as outdated. */
  features: z.array(z.string()).optional(),
  /** Which machines get orders, and the groups for `restrictTo`. Only a community server has them. */
  providers: z.enum(PROVIDER_MODES).optional(),
  machineGroups: z.array(z.string()).optional(),
  /** The market's clock, by which signatures expire. */
  nowS: seconds.optional(),
  offers: count,
  openOrders: count,
  leases: count,
  islands: z.object({ offered: count, rented: count }),
  /** The last journal record's number and hash. A client can store them to detect later changes to the history. */
  head: z.object({ number: count, hash: z.string() }),
  /** The fingerprint in the market's address, if its certificate is self-signed. */
  fingerprint: z.string().nullable().optional(),
});

export type MarketSummary = z.output<typeof marketSummarySchema>;

/** An offer, with its throughput and token price for a given model; these are null without a model. */
export const offerLineSchema = z.object({
  provider: z.string(),
  offer: offerSchema,
  /** The estimated probability that the provider fulfills a lease. */
  reliability: z.number(),
  /** Whether any lease of the provider has ended. If not, `reliability` is a prior. */
  hasHistory: z.boolean().optional(),
  /** The provider's recent leases. */
  leases: z.object({ completed: count, ended: count }).optional(),
  freeIslands: count,
  tokensPerS: z.number().nullable(),
  perMTokensMicro: z.number().nullable(),
});
export type OfferLine = z.output<typeof offerLineSchema>;

/** POST /v1/market/plan: the offers that an order would match now. */
export const planSchema = z.object({
  offers: count,
  /** The offers that meet all requirements, cheapest first. */
  fit: z.array(
    z.object({
      provider: z.string(),
      name: z.string(),
      islands: count,
      /** The islands that are not rented out. */
      freeIslands: count.optional(),
      tokensPerS: z.number(),
      perMTokensMicro: z.number(),
      gPerKWh: z.number(),
    }),
  ),
  excluded: z.array(z.object({ condition: z.enum(CONDITIONS), offers: count, alone: count })),
  /** If no offer fits now: when the first is expected to. */
  opensAtS: seconds.optional(),
  sentences: z.array(z.string()),
});
export type MarketPlan = z.output<typeof planSchema>;

/** The query of GET /v1/market/reachability: a port at the caller's address, and the certificate served there. */
export const dialBackSchema = z.object({
  port: z.coerce.number().int().min(1).max(65_535),
  fingerprint: z.string().regex(/^[0-9a-f]{64}$/),
});
export type DialBack = z.output<typeof dialBackSchema>;

export const reachabilitySchema = z.object({
  /** The caller's IP address, as the market sees it. */
  address: z.string(),
  /** Whether the market could connect to the port; null if it did not try. */
  isReachable: z.boolean().nullable(),
});
export type Reachability = z.output<typeof reachabilitySchema>;

/** GET /v1/market/windows: capacity in the coming hours, and leases for sale. */
export const windowsSchema = z.object({
  hours: z.array(
    z.object({
      fromS: seconds,
      untilS: seconds,
      /** Free islands, and their expected number given the solar forecast. */
      islands: count,
      expectedIslands: z.number(),
      /** Price per island-hour. */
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
      /** The price for taking over the resold lease. If it is negative, the seller pays the buyer. */
      premiumMicro: micro,
    }),
  ),
});
export type Windows = z.output<typeof windowsSchema>;

/** The request of POST /v1/market/quote: an order's requirements and ranking preference. */
export const quoteRequestSchema = orderRequirementsSchema.extend({ prefer: z.enum(PREFERENCES).optional() });
export type QuoteRequest = z.output<typeof quoteRequestSchema>;

/** POST /v1/market/quote: a non-binding quote for the order's hours, or for the next hour. */
export const quoteSchema = z.object({
  fromS: seconds,
  untilS: seconds,
  /** The fraction of the requested island-hours that is available, with their expected tokens and cost. */
  filled: z.number(),
  tokens: count,
  costMicro: micro,
  /** Market depth, cheapest first. `taken` is the number of islands that the order would accept. */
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
  /** Available escrow, and how long it lasts at the current cost of the leases; null if nothing is being spent. */
  availableMicro: micro,
  lastsS: seconds.nullable(),
  standing: explainedStatusSchema,
});
const group = z.object({ id: z.string(), deployment: z.string(), standing: explainedStatusSchema });
const order = z.object({
  id: z.string(),
  deployment: z.string(),
  run: runSchema,
  wants: orderRequirementsSchema,
  /** The number of islands that the order still needs. */
  room: z.int(),
  /** The tenant's trust score, from 0 to 1. Overdrafts and lost disputes lower it. */
  trust: z.number(),
  bidsUntilS: seconds.nullable(),
  /** How often the order has reopened for bids. */
  reopenings: count.optional(),
  standing: explainedStatusSchema,
});
export type OrderView = z.output<typeof order>;
const bid = z.object({
  id: z.string(),
  order: z.string(),
  provider: z.string(),
  name: z.string(),
  islands: count,
  price: priceSchema,
  tokensPerS: z.number(),
  /** The total price, including any hourly part. */
  perMTokensMicro: z.number(),
  gPerKWh: z.number(),
  hours: hoursSchema.nullable(),
  noticeS: seconds,
  validUntilS: seconds,
  reliability: z.number(),
  standing: explainedStatusSchema,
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
  /** Public keys of the registered islands. */
  keys: z.array(z.string()),
  price: priceSchema,
  tokensPerS: z.number(),
  gPerKWh: z.number(),
  hours: hoursSchema.nullable(),
  beganS: seconds,
  reclaimedAtS: seconds.nullable(),
  /** Tokens proven by receipts, tokens confirmed by the tenant, and the amount billed, less `withheldMicro`. */
  tokens: count,
  confirmedTokens: count,
  billedMicro: micro,
  /** The part of `billedMicro` that is not paid yet, and what the tenant has objected to. */
  pendingMicro: micro.optional(),
  withheldMicro: micro.optional(),
  /** As last reported by the tenant; absent before the first report. */
  verification: verificationSchema.optional(),
  /** The name that a community server's operator has approved for the provider's machine. */
  machineName: z.string().optional(),
  /** Set if the tenant has rejected the lease's work, after a failed check or a ban. */
  isRejected: z.boolean().optional(),
  /** Energy use and emissions as reported by the tenant; null before the first report. */
  energy: leaseEnergySchema.nullable(),
  /** The health last reported by the tenant; absent before the first report. */
  health: z.object({ state: z.enum(HEALTH_STATES), detail: z.string().optional() }).optional(),
  standing: explainedStatusSchema,
});
export type LeaseView = z.output<typeof lease>;

/** GET /v1/market/titles: by run ID, the names of the jobs that a provider has trained. Null for a private name. */
export const jobTitlesSchema = z.record(z.string(), z.string().max(200).nullable());
export type JobTitles = z.output<typeof jobTitlesSchema>;

/** GET /v1/runs/RUN/rental: the islands that a run rents, for its operator. */
export const rentalSchema = z.object({
  deployment,
  /** The model size for which the islands were ordered. Absent in files of earlier versions. */
  parameters: z.number().optional(),
  /** Open bids only. */
  bids: z.array(bid),
  leases: z.array(lease.omit({ invitation: true, keys: true }).extend({ name: z.string() })),
});
export type Rental = z.output<typeof rentalSchema>;

/** GET /v1/runs/RUN/verification: whether the work of the run's rented islands is verified. */
export const runVerificationSchema = z.object({
  /** Why the run cannot be verified; null if it can. */
  whyNot: z.string().nullable(),
  /** `refuted` is the evidence that an island's work is false. */
  islands: z.array(verificationSchema.extend({ island: z.string(), key: z.string(), refuted: z.string().nullable() })),
});
export type RunVerification = z.output<typeof runVerificationSchema>;

const payment = z.object({
  id: z.string(),
  lease: z.string(),
  upToTokens: count,
  coveredMicro: micro,
  /** The part that escrow did not cover, and that the tenant still owes. */
  owedMicro: micro,
  dueAtS: seconds,
  objection: z.object({ check: z.string(), evidence: z.string() }).nullable(),
  answer: z.string().nullable(),
  standing: explainedStatusSchema,
});

/** GET /v1/market/mine: a tenant's or provider's view. Lists hold the newest {@link MAX_LIST_LENGTH}, newest first. */
export const participantViewSchema = z.object({
  /** Changes whenever this participant's view of the market does; used for long polling. */
  version: z.string(),
  key: z.string(),
  funds: z.object({ availableMicro: micro, heldMicro: micro, owedMicro: micro, claimedMicro: micro }),
  offer: offerSchema.nullable(),
  /** Whether the operator lets this machine work. Absent unless a community server has registered it. */
  admission: z.object({ state: z.enum(MACHINE_STATES), isAdmitted: z.boolean(), text: z.string() }).optional(),
  /** The invitations to this tenant's runs whose machines have lost access. The tenant revokes them. */
  revoked: z.array(z.object({ run: z.string(), invitations: z.array(z.string()) })).optional(),
  /** Only on a community server. */
  health: machineHealthSchema.optional(),
  /** Only on a community server, once its scheduler has seen the machine's latest offer. */
  plan: z
    .object({
      /** Until when the machine may sleep; null while it is needed. */
      wakeAtS: z.number().nullable(),
      /** The tenants whose jobs have paused on the machine, and those of them that now move to another. */
      keeps: z.array(z.string()),
      delivers: z.array(z.string()),
      /** The share of the machine's speed that the deadlines of its jobs need. Absent without a deadline. */
      neededSpeed: z.number().optional(),
    })
    .optional(),
  deployments: z.array(deployment),
  groups: z.array(group),
  orders: z.array(order),
  /** Other tenants' open orders that this participant's offer matches. */
  asked: z.array(order),
  /** This participant's own bids, and the bids on its orders. */
  bids: z.array(bid),
  leases: z.array(lease),
  payments: z.array(payment),
});
export type ParticipantView = z.output<typeof participantViewSchema>;
export type MachinePlan = NonNullable<ParticipantView['plan']>;
export const MAX_LIST_LENGTH = 500;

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

/** GET /v1/market/journal: the public hash chain. `text` is shown only to the parties involved and the operator. */
export const journalSchema = z.array(
  z.object({ number: count, text: z.string().nullable(), contentHash: z.string(), hash: z.string() }),
);

/** GET /v1/market/operator/desk: payouts and disputes that await the operator. */
export const operatorQueueSchema = z.object({
  /** Markets of earlier versions give no `name` or `providerName`. */
  payouts: z.array(
    z.object({
      id: z.string(),
      key: z.string(),
      name: z.string().optional(),
      amountMicro: micro,
      to: z.string(),
      askedS: seconds,
    }),
  ),
  disputes: z.array(payment.extend({ tenant: z.string(), provider: z.string(), providerName: z.string().optional() })),
});
export type OperatorQueue = z.output<typeof operatorQueueSchema>;
