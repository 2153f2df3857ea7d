import { z } from 'zod';
import { KEY_PATTERN } from '../protocol/identity.ts';
import { receiptSchema } from '../protocol/receipts.ts';
import { HEALTH_STATES } from './lifecycle/health.ts';
import { bidSchema, hoursSchema, idSchema, leaseEnergySchema, offerSchema, runSchema, wantsSchema } from './terms.ts';

/** Everything that a participant can ask the market to do. One schema is the message, its check and its documentation. */

const amountMicro = z.int().min(1).max(Number.MAX_SAFE_INTEGER);
const key = z.string().regex(KEY_PATTERN);
const signature = z.string().regex(/^[A-Za-z0-9_-]{86}$/);
/** A link that lets the islands of one lease into the run. */
const invitation = z.string().min(1).max(4_096);

export const commandSchema = z.discriminatedUnion('kind', [
  // A tenant's.
  z.object({
    kind: z.literal('deploy'),
    run: runSchema,
    /** Set aside from the tenant's funds; leases are paid from it. */
    depositMicro: amountMicro,
    whenOverdrawn: z.enum(['pause', 'close']),
    groups: z
      .array(
        z.object({
          wants: wantsSchema,
          /** How long bids are taken. */
          biddingS: z
            .int()
            .min(1)
            .max(30 * 86_400),
          /** Left out: what is not filled by then is cancelled. Otherwise the order stands until its hours are over. */
          stands: z.boolean(),
        }),
      )
      .min(1)
      .max(20),
  }),
  z.object({ kind: z.literal('deposit'), deployment: idSchema, amountMicro }),
  z.object({
    kind: z.literal('accept'),
    bid: idSchema,
    islands: z.int().min(1).max(100),
    /** A part of those of the bid; left out: all. */
    hours: hoursSchema.optional(),
    invitation,
  }),
  z.object({ kind: z.literal('pause-group'), group: idSchema }),
  z.object({ kind: z.literal('resume-group'), group: idSchema }),
  z.object({ kind: z.literal('close-group'), group: idSchema }),
  z.object({
    kind: z.literal('close-deployment'),
    deployment: idSchema,
    because: z.enum(['run-is-over', 'closed-by-tenant']),
  }),
  /** What the tenant's coordinator merged of a lease's islands so far, and what energy they took for it. */
  z.object({
    kind: z.literal('confirm'),
    lease: idSchema,
    tokens: z.int().min(0),
    energy: leaseEnergySchema.optional(),
  }),
  /** What the tenant's coordinator sees of a lease's islands. While the lease is stalled, its order takes bids for a replacement. */
  z.object({
    kind: z.literal('report-health'),
    lease: idSchema,
    state: z.enum(HEALTH_STATES),
    detail: z.string().max(300).optional(),
  }),
  /** A check found that work of a lease was not done: none of it is paid any more, also what is handed in later. */
  z.object({
    kind: z.literal('reject'),
    lease: idSchema,
    check: z.string().min(1).max(64),
    evidence: z.string().min(1).max(4_096),
  }),
  /** A check found that a payment is for work that was not done. */
  z.object({
    kind: z.literal('object'),
    payment: idSchema,
    check: z.string().min(1).max(64),
    evidence: z.string().min(1).max(4_096),
  }),
  /** Signs how fast the islands of one's own lease were, for others who trust him. */
  z.object({ kind: z.literal('audit'), lease: idSchema }),
  /** Offers the rest of a lease to other tenants: above zero they pay him, below zero he pays them. */
  z.object({
    kind: z.literal('resell'),
    lease: idSchema,
    premiumMicro: z.int().min(-1e12).max(1e12).nullable(),
    /** Only its hours from then on; left out: all that is left. */
    fromS: hoursSchema.shape.fromS.optional(),
  }),
  z.object({ kind: z.literal('take-over'), lease: idSchema, group: idSchema, invitation }),
  // A provider's.
  z.object({ kind: z.literal('offer'), offer: offerSchema.nullable() }),
  z.object({ kind: z.literal('bid'), bid: bidSchema }),
  z.object({ kind: z.literal('withdraw'), bid: idSchema }),
  /** Each island has signed that it works for this provider: {@link islandText}. */
  z.object({
    kind: z.literal('islands'),
    lease: idSchema,
    islands: z.array(z.object({ key, signature })).min(1).max(100),
  }),
  z.object({
    kind: z.literal('work'),
    lease: idSchema,
    receipts: z
      .array(z.object({ receipt: receiptSchema, signature }))
      .min(1)
      .max(500),
    /** Seconds in which an island did not train since the provider's last `work`. The hourly cap does not count them. */
    idleS: z.number().min(0).max(1e9).optional(),
  }),
  /** The machine is needed: it trains on until the notice that was agreed has passed. */
  z.object({ kind: z.literal('reclaim'), lease: idSchema }),
  z.object({ kind: z.literal('dispute'), payment: idSchema, answer: z.string().min(1).max(4_096) }),
  // Of either.
  z.object({ kind: z.literal('close-lease'), lease: idSchema }),
  z.object({ kind: z.literal('payout'), amountMicro, to: z.string().min(1).max(200) }),
  // The operator's.
  z.object({ kind: z.literal('top-up'), account: key, amountMicro, reference: z.string().min(1).max(200) }),
  z.object({ kind: z.literal('end-payout'), payout: idSchema, paid: z.boolean() }),
  z.object({ kind: z.literal('decide'), payment: idSchema, paid: z.boolean() }),
]);
export type Command = z.output<typeof commandSchema>;
export type CommandOf<Kind extends Command['kind']> = Extract<Command, { readonly kind: Kind }>;

/** What only the market's operator may do. */
export const OPERATORS: ReadonlySet<Command['kind']> = new Set(['top-up', 'end-payout', 'decide']);

/** What an island signs to show that it works for a provider, in this lease alone. */
export const islandText = (lease: string, provider: string): string =>
  `heliotrope island of a lease\n${lease}\n${provider}`;
