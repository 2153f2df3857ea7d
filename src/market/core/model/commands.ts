import { z } from 'zod';
import { KEY_PATTERN } from '../../../exchange/protocol/identity.ts';
import { receiptSchema } from '../../../exchange/protocol/receipts.ts';
import { HEALTH_STATES, leaseFaultSchema } from './health.ts';
import {
  bidSchema,
  hoursSchema,
  idSchema,
  leaseEnergySchema,
  offerSchema,
  orderRequirementsSchema,
  providersSchema,
  runSchema,
} from './terms.ts';
import { verificationSchema } from './verification.ts';

/** The market's commands. The schema is the wire format, the validator and the API documentation. */

const amountMicro = z.int().min(1).max(Number.MAX_SAFE_INTEGER);
const key = z.string().regex(KEY_PATTERN);
const signature = z.string().regex(/^[A-Za-z0-9_-]{86}$/);
/** The invitation link with which a lease's islands join the run. */
const invitation = z.string().min(1).max(4_096);

export const commandSchema = z.discriminatedUnion('kind', [
  // Tenant commands.
  z.object({
    kind: z.literal('deploy'),
    run: runSchema,
    /** Moved from the tenant's funds into escrow, from which leases are paid. */
    depositMicro: amountMicro,
    whenOverdrawn: z.enum(['pause', 'close']),
    /** The tenant never pays more than its deposits. Without it, a shortfall becomes a debt. */
    isCapped: z.boolean().optional(),
    groups: z
      .array(
        z.object({
          wants: orderRequirementsSchema,
          biddingS: z
            .int()
            .min(1)
            .max(30 * 86_400),
          /**
           * If false, the unfilled part is cancelled after `biddingS`. If true, the order stays open until its hours
           * end.
           */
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
    /** The time range to accept from the bid; default: all of the hours that it offers. */
    hours: hoursSchema.optional(),
    invitation,
  }),
  /** Limits a group to these providers, one island per entry. Other leases end, and the order takes bids again. */
  z.object({
    kind: z.literal('assign'),
    group: idSchema,
    providers: providersSchema,
    /** Whether the islands that leave first upload their rounds, as at the end of their hours. */
    finishesRounds: z.boolean().optional(),
  }),
  z.object({ kind: z.literal('pause-group'), group: idSchema }),
  z.object({ kind: z.literal('resume-group'), group: idSchema }),
  z.object({ kind: z.literal('close-group'), group: idSchema }),
  z.object({
    kind: z.literal('close-deployment'),
    deployment: idSchema,
    because: z.enum(['run-is-over', 'closed-by-tenant']),
  }),
  /** Confirms the total tokens that the tenant's coordinator has merged for a lease, and reports their energy. */
  z.object({
    kind: z.literal('confirm'),
    lease: idSchema,
    tokens: z.int().min(0),
    energy: leaseEnergySchema.optional(),
  }),
  /** Reports the health of a lease's islands. While the lease is stalled, its order takes bids for a replacement. */
  z.object({
    kind: z.literal('report-health'),
    lease: idSchema,
    state: z.enum(HEALTH_STATES),
    detail: z.string().max(300).optional(),
  }),
  /**
   * Reports how a lease's work is verified, also after it has closed. With `steps`, its payments wait up to a week for
   * `confirm`, and the price of its forfeited tokens is withheld.
   */
  z.object({ kind: z.literal('report-verification'), lease: idSchema, verification: verificationSchema }),
  /** Rejects all unpaid and future work of a lease after a failed verification. */
  z.object({
    kind: z.literal('reject'),
    lease: idSchema,
    check: z.string().min(1).max(64),
    evidence: z.string().min(1).max(4_096),
  }),
  /** Objects to a payment after a failed verification. */
  z.object({
    kind: z.literal('object'),
    payment: idSchema,
    check: z.string().min(1).max(64),
    evidence: z.string().min(1).max(4_096),
  }),
  /** Attests the measured throughput of a lease's islands, for tenants who trust this auditor. */
  z.object({ kind: z.literal('audit'), lease: idSchema }),
  /** Offers the rest of a lease to other tenants. The buyer pays a positive premium; the seller pays a negative one. */
  z.object({
    kind: z.literal('resell'),
    lease: idSchema,
    premiumMicro: z.int().min(-1e12).max(1e12).nullable(),
    /** Sell only the hours from this time on; default: all remaining hours. */
    fromS: hoursSchema.shape.fromS.optional(),
  }),
  z.object({ kind: z.literal('take-over'), lease: idSchema, group: idSchema, invitation }),
  // Provider commands.
  z.object({
    kind: z.literal('offer'),
    offer: offerSchema.nullable(),
    /** Whether the provider shows its owner the `admission` of its view. Otherwise the market explains it in an error. */
    showsAdmission: z.boolean().optional(),
  }),
  /** Approves the sender's machine with the code of an operator's invitation. */
  z.object({ kind: z.literal('enroll'), code: z.string().min(1).max(200) }),
  z.object({ kind: z.literal('bid'), bid: bidSchema }),
  z.object({ kind: z.literal('withdraw'), bid: idSchema }),
  /** Registers a lease's islands. Each has signed {@link islandText} to prove that it works for this provider. */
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
    /** Idle seconds of the island since the provider's last `work` command. The hourly cap excludes them. */
    idleS: z.number().min(0).max(1e9).optional(),
  }),
  /** Gives notice on a lease. Its islands keep training until the agreed notice period has passed. */
  z.object({ kind: z.literal('reclaim'), lease: idSchema }),
  z.object({ kind: z.literal('dispute'), payment: idSchema, answer: z.string().min(1).max(4_096) }),
  // Tenant or provider commands.
  z.object({ kind: z.literal('close-lease'), lease: idSchema, fault: leaseFaultSchema.optional() }),
  z.object({ kind: z.literal('payout'), amountMicro, to: z.string().min(1).max(200) }),
  // Operator commands.
  z.object({ kind: z.literal('top-up'), account: key, amountMicro, reference: z.string().min(1).max(200) }),
  /** Moves credits between two participants. Repeating a `reference` has no further effect. */
  z.object({ kind: z.literal('transfer'), from: key, to: key, amountMicro, reference: z.string().min(1).max(200) }),
  z.object({ kind: z.literal('end-payout'), payout: idSchema, paid: z.boolean() }),
  z.object({ kind: z.literal('decide'), payment: idSchema, paid: z.boolean() }),
]);
export type Command = z.output<typeof commandSchema>;
export type CommandOf<Kind extends Command['kind']> = Extract<Command, { readonly kind: Kind }>;

export const OPERATOR_COMMANDS: ReadonlySet<Command['kind']> = new Set(['top-up', 'transfer', 'end-payout', 'decide']);

/** The text that an island signs to prove that it works for this provider in this lease. */
export const islandText = (lease: string, provider: string): string =>
  `heliotrope island of a lease\n${lease}\n${provider}`;
