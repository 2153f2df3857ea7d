import { formatCredits } from '../../core/ledger/money.ts';
import { type Chosen, choose } from '../../core/matching/choose.ts';
import { isStalled } from '../../core/model/health.ts';
import type { BidView, LeaseView, OrderView } from '../../server/schema.ts';
import {
  acceptanceNote,
  describeBid,
  describeLowBudget,
  isAffordable,
  isPaidByWork,
  minBudgetMicro,
} from '../bid-text.ts';
import type { LeaseMonitor } from './lease-monitor.ts';
import type { TenantOptions } from './options.ts';

/** How long to wait for competing bids after the first one. */
const COMPARE_MS = 4_000;

/** Why a tenant has no islands, and what to do about it. */
export interface Obstacle {
  readonly what: string;
  readonly remedy: string;
}

/** A provider's other islands may be assigned to other runs. */
const withinAssignment = ({ id, wants }: OrderView, bids: readonly BidView[], leases: readonly LeaseView[]) =>
  bids.map((bid) => {
    if (wants.providers === undefined) return bid;
    const own = leases.filter((lease) => lease.order === id && lease.provider === bid.provider);
    const leased = own.reduce(
      (sum, each) => sum + (each.standing.state === 'closed' || isStalled(each) ? 0 : each.islands),
      0,
    );
    const assigned = wants.providers.filter((provider) => provider === bid.provider).length;
    return { ...bid, islands: Math.min(bid.islands, assigned - leased) };
  });

/** Logs incoming bids and, after a short wait for competitors, accepts the best ones. */
export class BidSelector {
  readonly #options: TenantOptions;
  readonly #monitor: LeaseMonitor;
  readonly #loggedBids = new Set<string>();
  /** When the first bid arrived, for each undecided order. */
  readonly #firstBidMs = new Map<string, number>();
  /** The smallest budget that a declined bid needed. It outlasts the bid, since providers bid again only after a backoff. */
  #neededMicro: number | undefined;
  #hasDeclined = false;

  constructor(options: TenantOptions, monitor: LeaseMonitor) {
    this.#options = options;
    this.#monitor = monitor;
  }

  /** Whether an order is waiting for competing bids. `decide` must then be called again soon. */
  get isComparing(): boolean {
    return this.#firstBidMs.size > 0;
  }

  /** Why the bids since the last acceptable one were declined; undefined if there were none. */
  get obstacle(): Obstacle | undefined {
    if (this.#neededMicro !== undefined)
      return {
        what: describeLowBudget(this.#options.budgetMicro, this.#neededMicro),
        remedy: `Order again with a budget of at least ${formatCredits(this.#neededMicro)} credits.`,
      };
    if (!this.#hasDeclined) return undefined;
    return {
      what: 'Every bid also charges for idle hours, so none was accepted automatically.',
      remedy: 'To accept such a bid, use `heliotrope market order RUN --manual`.',
    };
  }

  /** Stops comparing the bids of an order that is no longer open. */
  forget(order: string): void {
    this.#firstBidMs.delete(order);
  }

  async decide(order: OrderView, all: readonly BidView[], leases: readonly LeaseView[]): Promise<void> {
    const { client, accepts, invite, say, budgetMicro } = this.#options;
    const { canAfford = (bid: BidView) => isAffordable(bid, budgetMicro) } = this.#options;
    const open = all.filter(({ standing }) => standing.state === 'open');
    // Check affordability as if all wanted islands had this price, because their costs add up.
    const { islands: wanted } = order.wants;
    const bids = accepts ? open.filter((bid) => isPaidByWork(bid) && canAfford({ ...bid, islands: wanted })) : open;
    for (const bid of open) {
      if (this.#loggedBids.has(bid.id)) continue;
      this.#loggedBids.add(bid.id);
      say(`bid ${bid.id} of ${bid.name}: ${describeBid(bid)}${acceptanceNote(bid, accepts, bids.includes(bid))}`);
    }
    // A caller with its own rule for the budget explains that rule itself.
    const explained = open.filter((bid) => this.#options.canAfford === undefined || !isPaidByWork(bid));
    if (open.length > 0) this.#noteDeclined(bids.length > 0 ? [] : explained, wanted);
    const chosen = this.#choose(order, withinAssignment(order, bids, leases), leases);
    if (!accepts || chosen.length === 0) return void this.#firstBidMs.delete(order.id);
    const sinceMs = this.#firstBidMs.get(order.id) ?? performance.now();
    this.#firstBidMs.set(order.id, sinceMs);
    if (order.wants.providers === undefined && performance.now() - sinceMs < COMPARE_MS) return;
    this.#firstBidMs.delete(order.id);
    for (const { bid, islands, hours } of chosen) {
      const { reliability } = bids.find(({ id }) => id === bid)!;
      await client.send({
        kind: 'accept',
        bid,
        islands,
        ...(hours === null ? {} : { hours }),
        invitation: await invite(islands, reliability),
      });
    }
  }

  #noteDeclined(declined: readonly BidView[], islands: number): void {
    const needs = declined.filter(isPaidByWork).map((bid) => minBudgetMicro({ ...bid, islands }));
    this.#hasDeclined = declined.length > 0;
    if (!this.#hasDeclined) this.#neededMicro = undefined;
    else if (needs.length > 0) this.#neededMicro = Math.min(this.#neededMicro ?? Infinity, ...needs);
  }

  /** Providers that were replaced in this run rank last, and cannot replace another lease during their cooldown. */
  #choose(order: OrderView, bids: readonly BidView[], leases: readonly LeaseView[]): readonly Chosen[] {
    const held = leases.filter((lease) => lease.order === order.id && lease.standing.state !== 'closed');
    const stalled = new Set(held.filter(isStalled).map(({ provider }) => provider));
    const working = held.filter((lease) => !isStalled(lease));
    const nowS = performance.now() / 1000;
    const tierOf = ({ provider }: BidView): number =>
      stalled.has(provider) || this.#monitor.isCoolingDown(provider, nowS)
        ? 2
        : Number(this.#monitor.wasReplaced(provider));
    const chosen: Chosen[] = [];
    for (const [tier, kept] of [working, working, held].entries()) {
      const candidates = bids.filter((bid) => tierOf(bid) === tier);
      chosen.push(...choose(candidates, order.wants.islands, [...kept, ...chosen], this.#options.prefer));
    }
    return chosen;
  }
}
