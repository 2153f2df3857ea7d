import type { Receipt } from '../../../exchange/protocol/receipts.ts';
import { type ChainHead, NO_RECORDS } from '../ledger/journal.ts';
import { type Account, type Ledger, newLedger, type Transfer } from '../ledger/ledger.ts';
import { type RowChange, Table } from '../ledger/table.ts';
import type { CountedMerges } from './counted-merges.ts';
import type { LeaseFault, LeaseHealth } from './health.ts';
import type {
  BidLife,
  DeploymentLife,
  EscrowLife,
  GroupLife,
  LeaseLife,
  OrderLife,
  PaymentLife,
} from './lifecycles.ts';
import type { DataHolder, Enrollment, MachineInvitation, RegisteredMachine } from './machines.ts';
import type { BidTerms, Hours, LeaseEnergy, OfferTerms, OrderRequirements, Price, RunOfLease } from './terms.ts';
import type { WorkVerification } from './verification.ts';

/** The market's rows. Participants are identified by public key, and times are Unix seconds. */

export interface Deployment {
  readonly id: string;
  readonly tenant: string;
  readonly run: RunOfLease;
  readonly whenOverdrawn: 'pause' | 'close';
  readonly isCapped?: true;
  readonly life: DeploymentLife;
  readonly escrow: EscrowLife;
  /** While overdrawn: when the deployment closes unless credits are added. */
  readonly closesAtS: number | null;
  /** All deposits so far. Absent in deployments stored by earlier versions. */
  readonly depositedMicro?: number | undefined;
}

export interface Group {
  readonly id: string;
  readonly deployment: string;
  readonly tenant: string;
  readonly wants: OrderRequirements;
  readonly biddingS: number;
  readonly stands: boolean;
  /** The number of orders created so far for this group of islands. */
  readonly orders: number;
  readonly life: GroupLife;
}

export interface Order {
  readonly id: string;
  readonly group: string;
  readonly deployment: string;
  readonly tenant: string;
  readonly wants: OrderRequirements;
  /** Providers whose offers match, and who are invited to bid. */
  readonly asked: readonly string[];
  /** The end of bidding; null if there is no deadline. */
  readonly bidsUntilS: number | null;
  /** How often the order has reopened for bids; absent means never. */
  readonly reopenings?: number | undefined;
  readonly life: OrderLife;
}

export interface Bid {
  readonly id: string;
  readonly provider: string;
  /** The order's tenant, who is notified of the bid. Absent in bids stored by earlier versions. */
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
  /** The rented time range; undefined means until the run is over. */
  readonly hours: Hours | undefined;
  readonly beganS: number;
  /** The end of the notice period, once the provider has given notice. */
  readonly reclaimedAtS: number | null;
  /** Tokens proven by receipts, and tokens confirmed by the tenant. */
  readonly tokens: number;
  readonly confirmedTokens: number;
  /** The cost of `tokens`, and the part of it that the tenant has objected to. */
  readonly billedMicro: number;
  readonly withheldMicro?: number | undefined;
  /** The forfeited tokens whose price has been withheld. */
  readonly withheldTokens?: number | undefined;
  /** Idle island-seconds, as reported by the provider. */
  readonly idleS?: number | undefined;
  /** As last reported by the tenant. */
  readonly energy?: LeaseEnergy | undefined;
  readonly payments: number;
  /** The time up to which the hourly price is paid; null until an island is registered. */
  readonly paidUntilS: number | null;
  /** The premium at which another tenant may take over the lease (from `soldFromS` on); null if it is not for sale. */
  readonly premiumMicro: number | null;
  readonly soldFromS?: number | undefined;
  /** Set after a failed verification. No further work of the lease is paid. */
  readonly rejected?: Objection | undefined;
  /** As last reported by the tenant. */
  readonly health?: LeaseHealth | undefined;
  readonly verification?: WorkVerification | undefined;
  /** Why the provider closed the lease. */
  readonly fault?: LeaseFault | undefined;
  readonly life: LeaseLife;
}

/** An island registered for a lease, and its counted tokens per fragment. */
export interface LeasedIsland {
  readonly key: string;
  readonly lease: string;
  readonly run: string;
  readonly fragments: readonly CountedMerges[];
}

/** The name of a failed verification check, and its evidence. */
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
  /** The lease's cumulative tokens at billing time. */
  readonly upToTokens: number;
  /** The part of the payment that is held in escrow, and the part that escrow did not cover. */
  readonly coveredMicro: number;
  readonly owedMicro: number;
  /** When the payment is released to the provider automatically, unless the tenant contests it. */
  readonly dueAtS: number;
  readonly objection: Objection | null;
  readonly answer: string | null;
  /** Whether its hold was extended for step checks. */
  readonly awaitsChecks?: boolean | undefined;
  /** Whether it is withheld for an unanswered challenge, and not for false work. */
  readonly isForfeited?: boolean | undefined;
  /** How often its pending transfers have been replaced, which gives them new ids. */
  readonly revision?: number | undefined;
  readonly life: PaymentLife;
}

export const amountOf = ({ coveredMicro, owedMicro }: Pick<Payment, 'coveredMicro' | 'owedMicro'>): number =>
  coveredMicro + owedMicro;

/** Whether the tenant has objected to a payment that its provider may still win. */
export const isContested = ({ life }: Payment): boolean => life.state === 'objected' || life.state === 'disputed';

export interface Offer {
  readonly provider: string;
  readonly terms: OfferTerms;
  /** When the offer was last matched against the open orders. */
  readonly updatedS: number;
}

/** A participant's track record. Counts decay with a half-life of {@link HALF_LIFE_S}. */
export interface Reputation {
  readonly kept: number;
  readonly broken: number;
  /** Tokens delivered, and tokens promised for the same time. */
  readonly tokens: number;
  readonly promisedTokens: number;
  /** The participant's record as a tenant: lost disputes, and deployments that ran out of credits. */
  readonly wronged: number;
  readonly atS: number;
}

export const HALF_LIFE_S = 30 * 86_400;

export interface Audit {
  readonly provider: string;
  readonly auditor: string;
  /** The audited training throughput of one island. */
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
  /** The fee on payments for work, in thousandths. */
  readonly feePermille: number;
  /** How long a tenant may object to a payment, and how long a provider may dispute an objection. */
  readonly objectionS: number;
  readonly disputeS: number;
  /** A provider's heartbeat timeout, after which its leases are replaced. */
  readonly silentS: number;
}
export const DEFAULT_MARKET_RULES: MarketRules = { feePermille: 0, objectionS: 86_400, disputeS: 86_400, silentS: 300 };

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
  /** The last offers of providers that went silent, until their windows have passed. They only serve as a forecast. */
  readonly absentOffers: Table<Offer>;
  readonly reputations: Table<Reputation>;
  readonly audits: Table<Audit>;
  readonly payouts: Table<Payout>;
  readonly enrollment: Table<Enrollment>;
  readonly machines: Table<RegisteredMachine>;
  readonly machineInvitations: Table<MachineInvitation>;
  /** The offers of machines that are not admitted. No order sees them. */
  readonly heldOffers: Table<Offer>;
  readonly holders: Table<DataHolder>;
  head: ChainHead;
}

export const newMarket = (rules: MarketRules = DEFAULT_MARKET_RULES): Market => ({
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
  absentOffers: new Table(),
  reputations: new Table(),
  audits: new Table(({ provider }) => [provider]),
  payouts: new Table(({ key }) => [key]),
  enrollment: new Table(),
  machines: new Table(),
  machineInvitations: new Table(({ sha256 }) => [sha256]),
  heldOffers: new Table(),
  holders: new Table(({ tenant, provider }) => [tenant, provider]),
  head: NO_RECORDS,
});

/** The index key of a tenant's payments with unpaid debt. */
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
  'absentOffers',
  'reputations',
  'audits',
  'payouts',
  'enrollment',
  'machines',
  'machineInvitations',
  'heldOffers',
  'holders',
] as const;
export type TableName = (typeof TABLES)[number];

/** A changed row; `row` is undefined if it was deleted. */
export interface MarketChange {
  readonly table: TableName;
  readonly id: string;
  readonly row: object | undefined;
}

export const commitAllTables = (market: Market): readonly MarketChange[] =>
  TABLES.flatMap((table) =>
    (market[table].keep() as readonly RowChange<object>[]).map(([id, row]) => ({ table, id, row })),
  );

export function rollBackAllTables(market: Market): void {
  for (const table of TABLES) market[table].drop();
}

export function restore(market: Market, changes: Iterable<MarketChange>, head: ChainHead): void {
  for (const { table, id, row } of changes) if (row !== undefined) (market[table] as Table<object>).set(id, row);
  commitAllTables(market);
  market.head = head;
}

/** A receipt whose host and island signatures have been verified. */
export type GenuineReceipt = Receipt & { readonly genuine: true };
export type { Account, Transfer };
