import { backoffS } from '../../../util/backoff.ts';
import { HelioError } from '../../../util/errors.ts';
import { integer } from '../../../util/format.ts';
import type { Say } from '../../../util/notices.ts';
import { type BiddingRules, bidsOn, HEADROOMS, perHourMicroOf, priceOfWork } from '../../core/matching/bidding.ts';
import { isStalled } from '../../core/model/health.ts';
import type { BidTerms, OfferTerms } from '../../core/model/terms.ts';
import type { LeaseView, OrderView, ParticipantView } from '../../server/schema.ts';
import { describeBidRate } from '../bid-text.ts';
import type { MarketClient } from '../market-client.ts';

export interface BidderOptions {
  readonly client: MarketClient;
  readonly rules: BiddingRules;
  /** Overrides the offer's hourly price for one order. Undefined means no bid. */
  readonly priceFor?: (order: OrderView, usualMicro: number) => Promise<number | undefined>;
  readonly say: Say;
}

/** Initial backoff before bidding again on an order that was lost. It doubles with each attempt. */
const REBID_BACKOFF_S = 300;
/** The longest backoff. An order may stay open for days, and its other providers may leave at any time. */
const MAX_REBID_BACKOFF_S = 3_600;
/** A run on which this machine's island failed gets no bids for this long, doubling with each failure. */
const FAILED_RUN_BACKOFF_S = 900;
const MAX_FAILED_RUN_BACKOFF_S = 86_400;
/** A scheduler decides itself when to try again, and needs only the time to notice the failure. */
const ASSIGNED_BACKOFF_S = 30;
const MAX_FAILED_RUNS = 1_000;

interface Attempts {
  readonly atS: number;
  readonly times: number;
}

/** Decides on which orders a provider bids, and at what price. */
export class Bidder {
  readonly #options: BidderOptions;
  /** This provider's bids, for backoff. The key is {@link callOf} of the order. */
  readonly #bids = new Map<string, Attempts>();
  /** Leases that failed on this machine, for backoff. The key is the run's ID. */
  readonly #failures = new Map<string, Attempts>();

  constructor(options: BidderOptions) {
    this.#options = options;
  }

  /** A bid was accepted, so the order's next hours get a bid without backoff. */
  noteLease({ order }: LeaseView): void {
    for (const call of this.#bids.keys()) if (call.startsWith(`${order} `)) this.#bids.delete(call);
  }

  /** The lease's island could not train. Bidding on that run at once would keep the machine from other tenants. */
  noteFailure({ run }: LeaseView): void {
    this.#failures.set(run.id, { atS: performance.now() / 1000, times: (this.#failures.get(run.id)?.times ?? 0) + 1 });
    if (this.#failures.size > MAX_FAILED_RUNS) this.#failures.delete(this.#failures.keys().next().value!);
  }

  async bid({ asked, bids, leases, key }: ParticipantView, terms: OfferTerms): Promise<void> {
    const { client, say } = this.#options;
    const headroom = HEADROOMS[0];
    const rules = { ...this.#options.rules, headroom };
    const own = bids.filter(({ provider, standing }) => provider === key && standing.state === 'open');
    const leased = leases.filter(({ provider, standing }) => provider === key && standing.state !== 'closed');
    // A bid or lease reserves the provider's islands only during its own daily hours.
    const taken = [...own, ...leased].map(({ islands, hours }) => ({ islands, hours: hours ?? undefined }));
    for (const order of asked) {
      if (own.some((bid) => bid.order === order.id) || !this.#mayBid(order)) continue;
      // A bid beyond the assigned islands cannot win, and would keep them from the runs that they are assigned to.
      const working = leased.reduce(
        (sum, each) => sum + (each.order === order.id && !isStalled(each) ? each.islands : 0),
        0,
      );
      const assigned = order.wants.providers?.filter((provider) => provider === key).length ?? Number.POSITIVE_INFINITY;
      const usual = bidsOn(
        { ...order, room: Math.min(order.room, assigned - working) },
        terms,
        taken,
        rules,
        Math.floor(client.nowS()),
      );
      if (usual.length === 0) continue;
      const times = (this.#bids.get(callOf(order))?.times ?? 0) + 1;
      for (const each of usual) {
        const priced = await this.#priced(order, each, headroom);
        const bid = priced && (await this.#submit(priced));
        if (bid === undefined) continue;
        taken.push({ islands: bid.islands, hours: bid.hours ?? order.wants.hours });
        const rate = describeBidRate({ perMTokensMicro: bid.price.perMTokensMicro, price: bid.price });
        say(
          `bid on an order of ${order.run.id}: ${rate} (estimated ${integer(bid.tokensPerS)} tokens/s)`,
          'market-progress',
        );
      }
      // Recorded last, so that a bid that an outage interrupted is repeated without backoff.
      this.#bids.set(callOf(order), { atS: performance.now() / 1000, times });
    }
    for (const id of this.#bids.keys()) if (!asked.some((order) => callOf(order) === id)) this.#bids.delete(id);
  }

  /** Retries with smaller price margins until the bid meets the order's hidden price limit. Returns it if placed. */
  async #submit(bid: BidTerms): Promise<BidTerms | undefined> {
    const cap = bid.price.maxPerHourMicro;
    const prices = cap === undefined ? [bid.price] : HEADROOMS.map((each) => priceOfWork(cap, bid.tokensPerS, each));
    for (const price of prices)
      try {
        await this.#options.client.send({ kind: 'bid', bid: { ...bid, price } });
        return { ...bid, price };
      } catch (error) {
        if (!(error instanceof HelioError) || !error.code.startsWith('HELIO-7')) throw error;
        // Any other rejection means that the order was filled in the meantime.
        if (error.code !== 'HELIO-7006') break;
      }
    return undefined;
  }

  /** Applies the provider's pricing rules. If they fail, there is no bid. */
  async #priced(order: OrderView, bid: BidTerms, headroom: number | undefined): Promise<BidTerms | undefined> {
    const { priceFor, say } = this.#options;
    if (priceFor === undefined) return bid;
    try {
      const usualMicro = Math.round(perHourMicroOf(bid));
      const perHourMicro = await priceFor(order, usualMicro);
      if (perHourMicro === usualMicro) return bid;
      return perHourMicro === undefined
        ? undefined
        : { ...bid, price: priceOfWork(perHourMicro, bid.tokensPerS, headroom) };
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      say(`no bid on an order of ${order.run.id}: ${error.what} ${error.remedy}`);
      return undefined;
    }
  }

  #mayBid(order: OrderView): boolean {
    const maxS = order.wants.providers === undefined ? MAX_FAILED_RUN_BACKOFF_S : ASSIGNED_BACKOFF_S;
    return (
      isDue(this.#bids.get(callOf(order)), REBID_BACKOFF_S, MAX_REBID_BACKOFF_S) &&
      isDue(this.#failures.get(order.run.id), FAILED_RUN_BACKOFF_S, maxS)
    );
  }
}

const isDue = (before: Attempts | undefined, firstS: number, maxS: number): boolean =>
  before === undefined || performance.now() / 1000 >= before.atS + backoffS(before.times - 1, firstS, maxS);

/** Identifies one call for bids, so that a reopened order is not subject to the backoff of earlier bids. */
const callOf = ({ id, reopenings = 0 }: OrderView): string => `${id} ${reopenings}`;
