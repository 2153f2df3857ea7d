import type { Receipt } from '../protocol/receipts.ts';
import { type ChainHead, NO_RECORDS } from './ledger/journal.ts';
import { type Account, type Ledger, newLedger, type Transfer } from './ledger/ledger.ts';
import type { BidLife } from './lifecycle/bid.ts';
import type { DeploymentLife, EscrowLife } from './lifecycle/deployment.ts';
import type { GroupLife } from './lifecycle/group.ts';
import type { LeaseHealth } from './lifecycle/health.ts';
import type { LeaseLife } from './lifecycle/lease.ts';
import type { OrderLife } from './lifecycle/order.ts';
import type { PaymentLife } from './lifecycle/payment.ts';
import { type RowChange, Table } from './table.ts';
import type { BidTerms, Hours, LeaseEnergy, OfferTerms, Price, RunOfLease, Wants } from './terms.ts';

/** The rows of a market. People are named by their public keys, times are seconds since 1970. */

export interface Deployment {
  readonly id: string;
  readonly tenant: string;
  readonly run: RunOfLease;
  readonly whenOverdrawn: 'pause' | 'close';
  readonly life: DeploymentLife;
  readonly escrow: EscrowLife;
  /** While it is overdrawn: when it is closed unless somebody pays in. */
  readonly closesAtS: number | null;
}

export interface Group {
  readonly id: string;
  readonly deployment: string;
  readonly tenant: string;
  readonly wants: Wants;
  readonly biddingS: number;
  readonly stands: boolean;
  /** Orders that it has had. */
  readonly orders: number;
  readonly life: GroupLife;
}

export interface Order {
  readonly id: string;
  readonly group: string;
  readonly deployment: string;
  readonly tenant: string;
  readonly wants: Wants;
  /** Providers whose offers fit, and who are asked to bid. */
  readonly asked: readonly string[];
  /** Until when bids are taken; null: as long as it is open. */
  readonly bidsUntilS: number | null;
  /** How often it has called for bids again. Absent: never. */
  readonly reopenings?: number | undefined;
  readonly life: OrderLife;
}

export interface Bid {
  readonly id: string;
  readonly provider: string;
  /** Of its order, who is notified of it. Bids that earlier versions stored have none. */
  readonly tenant?: string | undefined;
  readonly terms: BidTerms;
  readonly hours: Hours | undefined;
  readonly validUntilS: number;
  readonly life: BidLife;
}

export interface Lease {
  readonly id: string;
  readonly order: string;
  readonly group: string;
  readonly deployment: string;
  readonly tenant: string;
  readonly provider: string;
  readonly run: RunOfLease;
  readonly invitation: string;
  readonly islands: number;
  readonly price: Price;
  readonly tokensPerS: number;
  readonly gPerKWh: number;
  readonly noticeS: number;
  /** Undefined: until the run is over. */
  readonly hours: Hours | undefined;
  readonly beganS: number;
  /** When its provider stops, once he has said so. */
  readonly reclaimedAtS: number | null;
  /** Tokens of the receipts, and those that the tenant's coordinator says that it merged. */
  readonly tokens: number;
  readonly confirmedTokens: number;
  readonly billedMicro: number;
  /** Seconds in which its islands did not train, summed over them, as its provider reported. */
  readonly idleS?: number | undefined;
  /** As its tenant last said. */
  readonly energy?: LeaseEnergy | undefined;
  readonly payments: number;
  /** Until when the hours are paid; null: none of its islands is there yet. */
  readonly paidUntilS: number | null;
  /** For how much another tenant may take it over, or its hours from some time on; null: not for sale. */
  readonly premiumMicro: number | null;
  readonly soldFromS?: number | undefined;
  /** Its work was found false: nothing of it is paid any more, whenever it is handed in. */
  readonly rejected?: Objection | undefined;
  /** As its tenant last reported. */
  readonly health?: LeaseHealth | undefined;
  readonly life: LeaseLife;
}

/** An island that works in a lease, and what of it was counted. */
export interface LeasedIsland {
  readonly key: string;
  readonly lease: string;
  readonly run: string;
  readonly fragments: readonly { readonly fragment: number; readonly merged: number; readonly tokens: number }[];
}

/** Which check found that work was not done, and by what others can see it. */
export interface Objection {
  readonly check: string;
  readonly evidence: string;
}

export interface Payment {
  readonly id: string;
  readonly lease: string;
  readonly deployment: string;
  readonly tenant: string;
  readonly provider: string;
  /** Of the lease, when it was billed. */
  readonly upToTokens: number;
  /** Held in escrow; and what that did not cover. */
  readonly coveredMicro: number;
  readonly owedMicro: number;
  /** When it is decided unless somebody speaks up. */
  readonly dueAtS: number;
  readonly objection: Objection | null;
  readonly answer: string | null;
  readonly life: PaymentLife;
}

export interface Offer {
  readonly provider: string;
  readonly terms: OfferTerms;
  readonly updatedS: number;
}

/** What is known of somebody from his leases. Counts fade, by half in {@link HALF_LIFE_S}. */
export interface Reputation {
  readonly kept: number;
  readonly broken: number;
  /** Tokens that were paid, and those that were promised for that time. */
  readonly tokens: number;
  readonly promisedTokens: number;
  /** As a tenant: objections that he lost, and deployments that ran out of credits. */
  readonly wronged: number;
  readonly atS: number;
}

export const HALF_LIFE_S = 30 * 86_400;

/** How fast an auditor found a provider's islands to be. */
export interface Audit {
  readonly provider: string;
  readonly auditor: string;
  /** Of one island. */
  readonly flopPerS: number;
  readonly atS: number;
}

export interface Payout {
  readonly id: string;
  readonly key: string;
  readonly amountMicro: number;
  readonly to: string;
  readonly askedS: number;
}

export interface MarketRules {
  /** Of a thousand micro-credits that are paid for work, the market keeps so many. */
  readonly feePermille: number;
  /** How long a tenant can object to a payment, and a provider to the objection. */
  readonly objectionS: number;
  readonly disputeS: number;
  /** How long a provider may be silent before his islands are sought elsewhere. */
  readonly silentS: number;
}
export const USUAL_RULES: MarketRules = { feePermille: 0, objectionS: 86_400, disputeS: 86_400, silentS: 300 };

export interface Market extends Ledger {
  readonly rules: MarketRules;
  readonly deployments: Table<Deployment>;
  readonly groups: Table<Group>;
  readonly orders: Table<Order>;
  readonly bids: Table<Bid>;
  readonly leases: Table<Lease>;
  readonly islands: Table<LeasedIsland>;
  readonly payments: Table<Payment>;
  readonly offers: Table<Offer>;
  readonly reputations: Table<Reputation>;
  readonly audits: Table<Audit>;
  readonly payouts: Table<Payout>;
  /** The last record of the journal. */
  head: ChainHead;
}

export const newMarket = (rules: MarketRules = USUAL_RULES): Market => ({
  rules,
  ...newLedger(),
  deployments: new Table(({ tenant, life }) => [tenant, life.state]),
  groups: new Table(({ deployment, tenant }) => [deployment, tenant]),
  orders: new Table(({ group, tenant, asked, life }) => [
    group,
    tenant,
    life.state,
    ...(life.state === 'open' ? asked : []),
  ]),
  bids: new Table(({ provider, terms, life }) => [provider, terms.order, life.state]),
  leases: new Table(({ order, deployment, tenant, provider, life }) => [
    order,
    deployment,
    tenant,
    provider,
    life.state,
  ]),
  islands: new Table(({ lease, key }) => [lease, key]),
  payments: new Table(({ lease, tenant, provider, owedMicro, life }) => [
    lease,
    provider,
    tenant,
    life.state,
    ...(life.state === 'closed' && owedMicro > 0 ? [owedBy(tenant)] : []),
  ]),
  offers: new Table(),
  reputations: new Table(),
  audits: new Table(({ provider }) => [provider]),
  payouts: new Table(({ key }) => [key]),
  head: NO_RECORDS,
});

/** Under which payments are found that a tenant has not covered. */
export const owedBy = (tenant: string): string => `owed by ${tenant}`;

export const TABLES = [
  'accounts',
  'transfers',
  'deployments',
  'groups',
  'orders',
  'bids',
  'leases',
  'islands',
  'payments',
  'offers',
  'reputations',
  'audits',
  'payouts',
] as const;
export type TableName = (typeof TABLES)[number];

/** A row that changed; undefined: it is gone. */
export interface MarketChange {
  readonly table: TableName;
  readonly id: string;
  readonly row: object | undefined;
}

/** Keeps what a command changed, in all tables. */
export const keepAll = (market: Market): readonly MarketChange[] =>
  TABLES.flatMap((table) =>
    (market[table].keep() as readonly RowChange<object>[]).map(([id, row]) => ({ table, id, row })),
  );

export function dropAll(market: Market): void {
  for (const table of TABLES) market[table].drop();
}

/** Puts rows back that were kept elsewhere. */
export function restore(market: Market, changes: Iterable<MarketChange>, head: ChainHead): void {
  for (const { table, id, row } of changes) if (row !== undefined) (market[table] as Table<object>).set(id, row);
  keepAll(market);
  market.head = head;
}

/** A receipt of which somebody has seen that host and island signed it. */
export type GenuineReceipt = Receipt & { readonly genuine: true };
export type { Account, Transfer };
