import { existsSync, rmSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as wait } from 'node:timers/promises';
import { backoffS } from '../../../util/backoff.ts';
import { HelioError } from '../../../util/errors.ts';
import { integer } from '../../../util/format.ts';
import { formatCredits } from '../../core/ledger/money.ts';
import { type BiddingRules, bidsOn, HEADROOMS, perHourMicroOf, priceOfWork } from '../../core/matching/bidding.ts';
import type { BidTerms, OfferTerms } from '../../core/model/terms.ts';
import type { LeaseView, OrderView, ParticipantView } from '../../server/schema.ts';
import { describeBidRate } from '../bid-text.ts';
import { leasedIslandName } from '../island-names.ts';
import type { MarketClient } from '../market-client.ts';
import { LeasedIsland, type StartIsland } from './leased-island.ts';

export interface ProviderOptions {
  readonly client: MarketClient;
  /** The home's name, used as the prefix of island names. */
  readonly name: string;
  /** The current offer, which changes with the solar forecast. Undefined if nothing is available in the coming days. */
  readonly offer: () => OfferTerms | undefined;
  /** Unix time until which the energy policy pauses despite the offer; undefined if training or about to. */
  readonly restsUntilS?: () => number | undefined;
  readonly rules: BiddingRules;
  /** Overrides the offer's hourly price for one order. Undefined means no bid. */
  readonly priceFor?: (order: OrderView, usualMicro: number) => Promise<number | undefined>;
  /** Holds the state of leased islands. */
  readonly folder: string;
  readonly startIsland: StartIsland;
  readonly say: (sentence: string) => void;
  /** On abort, the agent stops bidding and exits once its notice period has passed. */
  readonly signal: AbortSignal;
}

const OFFER_INTERVAL_MS = 900_000;
const RETRY_DELAY_MS = 5_000;
const REPORT_INTERVAL_MS = 2_000;
/** Initial backoff before bidding again on an order that was lost. It doubles with each attempt. */
const REBID_BACKOFF_S = 300;

/** A provider's agent: publishes the offer, bids by its rules, and runs each lease's islands. It only dials out. */
export class Provider {
  readonly #options: ProviderOptions;
  readonly #islands = new Map<string, readonly LeasedIsland[]>();
  readonly #bids = new Map<string, { readonly atS: number; readonly times: number }>();
  #offeredMs = Number.NEGATIVE_INFINITY;
  /** The offer is withdrawn until this time. */
  #pausedUntilS = 0;
  #isLeaving = false;
  /** When the provider's notice period to its tenants ends; set once the agent is asked to stop. */
  #leavesAtS = 0;

  constructor(options: ProviderOptions) {
    this.#options = options;
  }

  /** Runs until the signal is aborted and the last lease has ended. Throws if the market rejects the offer. */
  async run(): Promise<void> {
    const { client, signal, say, rules } = this.#options;
    let version: string | undefined;
    let poll: Promise<ParticipantView | undefined> | undefined;
    let isUnreachable = false;
    const noteLeaving = (): void => {
      this.#leavesAtS = Date.now() / 1000 + rules.noticeS;
    };
    signal.addEventListener('abort', noteLeaving);
    try {
      while (!(this.#isLeaving && this.#islands.size === 0)) {
        try {
          if (!signal.aborted) await this.#offer();
          else if (!this.#isLeaving) await this.#leave(await client.mine());
          poll ??= signal.aborted ? client.mine(version) : client.news(version, signal);
          await this.#withdrawIfPaused();
          // Submit receipts while the long poll is pending.
          const mine = await Promise.race([poll, wait(REPORT_INTERVAL_MS, 'later' as const)]);
          if (mine === 'later') await this.#report([...this.#islands.values()].flat());
          else {
            poll = undefined;
            if (mine === undefined) continue;
            version = (await this.#follow(mine)) ? undefined : mine.version;
          }
          if (isUnreachable) say('the market is reachable again');
          isUnreachable = false;
        } catch (error) {
          poll = undefined;
          // Connection failures, rate limits and clock skew are transient.
          if (!(error instanceof HelioError) || !['HELIO-4002', 'HELIO-7005'].includes(error.code)) throw error;
          if (!isUnreachable) say(`${error.what} Leased islands keep training; retrying`);
          isUnreachable = true;
          // The market cannot be notified, so keep training for the agreed notice period and then exit.
          if (signal.aborted && (this.#islands.size === 0 || Date.now() / 1000 >= this.#leavesAtS)) return;
          await (signal.aborted
            ? wait(RETRY_DELAY_MS / 5)
            : wait(RETRY_DELAY_MS, undefined, { signal }).catch(() => {}));
        }
      }
    } finally {
      signal.removeEventListener('abort', noteLeaving);
      await Promise.all([...this.#islands.values()].flat().map((island) => island.stop()));
    }
  }

  async #offer(): Promise<void> {
    const isPaused = Date.now() / 1000 < this.#pausedUntilS;
    if (isPaused || performance.now() - this.#offeredMs < OFFER_INTERVAL_MS) return;
    await this.#options.client.send({ kind: 'offer', offer: this.#options.offer() ?? null });
    this.#offeredMs = performance.now();
  }

  async #leave(mine: ParticipantView): Promise<void> {
    const { say, rules } = this.#options;
    if ((await this.#withdraw(mine)) > 0)
      say(
        `tenants were notified; training continues for the agreed ${rules.noticeS} s. Press Ctrl-C again to stop now`,
      );
    this.#isLeaving = true;
  }

  /** Withdraws the offer and gives notice on all open leases. Returns the number of those leases. */
  async #withdraw({ leases, key }: ParticipantView): Promise<number> {
    const { client } = this.#options;
    await client.send({ kind: 'offer', offer: null });
    const own = leases.filter(
      ({ provider, standing, reclaimedAtS }) =>
        provider === key && standing.state !== 'closed' && reclaimedAtS === null,
    );
    for (const { id } of own) await client.send({ kind: 'reclaim', lease: id });
    return own.length;
  }

  /** Gives notice when the energy policy pauses the machine, so that tenants can replace its islands. */
  async #withdrawIfPaused(): Promise<void> {
    const { restsUntilS, client, say } = this.#options;
    if (this.#islands.size === 0 || this.#isLeaving || Date.now() / 1000 < this.#pausedUntilS) return;
    const untilS = restsUntilS?.();
    if (untilS === undefined) return;
    this.#pausedUntilS = untilS;
    this.#offeredMs = Number.NEGATIVE_INFINITY;
    if ((await this.#withdraw(await client.mine())) > 0)
      say(
        `this home's energy policy has paused training; tenants were notified. The offer resumes at ${clockOf(untilS)}`,
      );
  }

  /** Applies the market's state. Returns true if it should be polled again immediately. */
  async #follow(mine: ParticipantView): Promise<boolean> {
    const own = mine.leases.filter(({ provider }) => provider === mine.key);
    // The market removed the offer after a heartbeat timeout.
    if (mine.offer === null && this.#options.offer() !== undefined) this.#offeredMs = Number.NEGATIVE_INFINITY;
    let isBusy = false;
    for (const lease of own) if (await this.#followLease(lease)) isBusy = true;
    // The market has pruned these leases.
    for (const id of this.#islands.keys())
      if (!own.some((lease) => lease.id === id)) await this.#end(id, 'it has ended');
    if (!this.#isLeaving) await this.#bid(mine, own);
    return isBusy;
  }

  async #followLease(lease: LeaseView): Promise<boolean> {
    const { say } = this.#options;
    const { id, standing, islands, run, beganS } = lease;
    const known = this.#islands.get(id);
    const isOver = standing.state === 'closed';
    if (known === undefined) {
      // A lease that ended while this agent was down may have unsubmitted receipts.
      if (isOver ? !existsSync(this.#folderOf(id)) : beganS > Date.now() / 1000) return false;
      if (!isOver)
        say(`lease ${id}: ${islands === 1 ? 'an island starts' : `${islands} islands start`} for the run ${run.id}`);
      this.#islands.set(id, this.#newIslands(lease));
      return true;
    }
    // Islands stop, keeping their state, while the tenant has no credits.
    if (standing.state === 'active') for (const island of known) island.run();
    else await Promise.all(known.map((island) => island.stop()));
    if (await this.#report(known)) return true;
    if (isOver) await this.#end(id, `${standing.next?.what ?? ''} Billed: ${formatCredits(lease.billedMicro)} credits`);
    else if (known.every(({ isHopeless }) => isHopeless)) {
      say(`lease ${id}: its island keeps crashing; see ${this.#folderOf(id)}`);
      await this.#options.client.send({ kind: 'close-lease', lease: id });
    }
    return false;
  }

  /** Returns whether receipts were submitted. A rejection by the market does not stop training. */
  async #report(islands: readonly LeasedIsland[]): Promise<boolean> {
    let hasSubmitted = false;
    for (const island of islands)
      try {
        if (await island.report()) hasSubmitted = true;
      } catch (error) {
        if (!(error instanceof HelioError) || error.code === 'HELIO-4002') throw error;
        this.#options.say(`${error.what} ${error.remedy}`);
      }
    return hasSubmitted;
  }

  async #end(id: string, why: string): Promise<void> {
    const islands = this.#islands.get(id)!;
    await Promise.all(islands.map((island) => island.stop()));
    this.#islands.delete(id);
    rmSync(this.#folderOf(id), { recursive: true, force: true });
    this.#options.say(`lease ${id}: ${why}`);
  }

  #newIslands(lease: LeaseView): readonly LeasedIsland[] {
    const { client, startIsland, name: home } = this.#options;
    return Array.from({ length: lease.islands }, (_, i) => {
      const name = leasedIslandName(home, lease.id, i + 1);
      const spec = { name, folder: path.join(this.#folderOf(lease.id), String(i + 1)), invitation: lease.invitation };
      return new LeasedIsland(lease, spec, client, startIsland);
    });
  }

  readonly #folderOf = (lease: string): string => path.join(this.#options.folder, lease);

  async #bid({ asked, bids, key }: ParticipantView, leases: readonly LeaseView[]): Promise<void> {
    const { client, offer, say } = this.#options;
    // Add a price margin only if the market supports hourly caps; an older one would bill the margin in full.
    const headroom = client.about.features?.includes('hourly-cap') ? HEADROOMS[0] : undefined;
    const rules = { ...this.#options.rules, headroom };
    const nowS = Math.floor(Date.now() / 1000);
    const own = bids.filter(({ provider, standing }) => provider === key && standing.state === 'open');
    const terms = offer();
    if (terms === undefined || nowS < this.#pausedUntilS) return;
    // A bid or lease reserves the provider's islands only during its own daily hours.
    const taken = [...own, ...leases.filter(({ standing }) => standing.state !== 'closed')].map(
      ({ islands, hours }) => ({ islands, hours: hours ?? undefined }),
    );
    for (const order of asked) {
      if (own.some((bid) => bid.order === order.id) || !this.#mayBid(callOf(order), nowS)) continue;
      const usual = bidsOn(order, terms, taken, rules, nowS);
      if (usual.length === 0) continue;
      this.#bids.set(callOf(order), { atS: nowS, times: (this.#bids.get(callOf(order))?.times ?? 0) + 1 });
      for (const each of usual) {
        const priced = await this.#priced(order, each, headroom);
        const bid = priced && (await this.#submit(priced));
        if (bid === undefined) continue;
        taken.push({ islands: bid.islands, hours: bid.hours ?? order.wants.hours });
        const rate = describeBidRate({ perMTokensMicro: bid.price.perMTokensMicro, price: bid.price });
        say(`bid on an order of ${order.run.id}: ${rate} (estimated ${integer(bid.tokensPerS)} tokens/s)`);
      }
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

  #mayBid(order: string, nowS: number): boolean {
    const before = this.#bids.get(order);
    return (
      before === undefined || nowS >= before.atS + backoffS(before.times - 1, REBID_BACKOFF_S, 64 * REBID_BACKOFF_S)
    );
  }
}

/** Identifies one call for bids, so that a reopened order is not subject to the backoff of earlier bids. */
const callOf = ({ id, reopenings = 0 }: OrderView): string => `${id} ${reopenings}`;

const clockOf = (atS: number): string =>
  new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit' }).format(1000 * atS);
