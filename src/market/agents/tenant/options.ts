import type { ListedReceipt } from '../../../coordinator/store/receipts.ts';
import type { Preference } from '../../../exchange/protocol/run-file/market.ts';
import type { HelioError } from '../../../util/errors.ts';
import type { LeaseEnergy, OrderRequirements, RunOfLease } from '../../core/model/terms.ts';
import type { WorkVerification } from '../../core/model/verification.ts';
import type { BidView, LeaseView, ParticipantView } from '../../server/schema.ts';
import type { MarketClient } from '../market-client.ts';
import type { SeenIsland } from './lease-monitor.ts';

/** The verification of one island in the whole run. With `steps`, only `payableTokens` may be paid. */
export type IslandVerification = WorkVerification & { readonly payableTokens: number };

export interface TenantOptions {
  readonly client: MarketClient;
  readonly run: RunOfLease;
  readonly wants: OrderRequirements;
  /** Held in escrow for the run; the unused part is refunded. */
  readonly budgetMicro: number;
  /** Whether work beyond the budget goes unpaid, instead of becoming a debt. The caller must then stop in time. */
  readonly isCapped?: boolean;
  /** Whether the caller warns of a low budget itself, because it knows how much work is left. */
  readonly watchesBudget?: boolean;
  readonly accepts: boolean;
  /** Whether the budget allows a bid for this many islands. Default: if it pays for five minutes of training. */
  readonly canAfford?: (bid: BidView) => boolean;
  /** How matching bids are ranked; default: by price. */
  readonly prefer?: Preference | undefined;
  /** Whether the order stays open for the whole run. Otherwise the unfilled part is cancelled after two minutes. */
  readonly stands: boolean;
  /** Creates an invitation link for this many islands. */
  readonly invite: (islands: number, reliability: number) => Promise<string>;
  /** Whether a lease's invitation may no longer lead to the run. Such a lease is closed if it stalls. */
  readonly isOutdated?: (lease: LeaseView) => boolean;
  /**
   * The receipts signed by the run's host: a page of them in the order of their numbers, starting at `from`. A source
   * without numbers lists them newest first: all, or one page after the first `skip`.
   */
  readonly receipts: (skip?: number, from?: number) => Promise<readonly ListedReceipt[]>;
  /** Energy use and emissions so far, by island name. */
  readonly energy: () => Promise<ReadonlyMap<string, LeaseEnergy>>;
  /** The reason for each ban by the coordinator, by island name. */
  readonly banned: () => Promise<ReadonlyMap<string, string>>;
  /** The evidence against each island that failed verification, by public key. */
  readonly refuted: () => ReadonlyMap<string, string>;
  /** The current verification of each island, by public key; undefined for an island without a result yet. */
  readonly verification?: () => (key: string) => IslandVerification | undefined;
  /** Whether to settle held work until the run is over, also if the deployment closes earlier. */
  readonly outlastsDeployment?: boolean;
  /**
   * The coordinator's current view of each lease's islands; undefined while it is unreachable. Without this option,
   * stalled leases are not replaced.
   */
  readonly islands?: () => Promise<((lease: LeaseView) => readonly SeenIsland[]) | undefined>;
  readonly say: (sentence: string) => void;
  /** Leaves the suggested commands out of its messages, for a reader who cannot run them. */
  readonly hidesCommands?: boolean;
  /** Called with each new state from the market. */
  readonly onNews?: (deployment: string, mine: ParticipantView) => void;
  /** Called once for an error that keeps stopping the payments, although the market answers. They are still retried. */
  readonly onStuck?: ((error: HelioError) => void) | undefined;
  /** Aborted when the run is over. */
  readonly signal: AbortSignal;
}
