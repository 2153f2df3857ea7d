import { existsSync, rmSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as wait } from 'node:timers/promises';
import { HelioError } from '../../util/errors.ts';
import { integer } from '../../util/format.ts';
import { formatCredits } from '../ledger/money.ts';
import { type BiddingRules, bidsOn, HEADROOMS, perHourMicroOf, priceOfWork } from '../matching/bidding.ts';
import type { LeaseView, Mine, OrderView } from '../server/schema.ts';
import type { BidTerms, OfferTerms } from '../terms.ts';
import { rateOf } from './bid-text.ts';
import { LeasedIsland, type StartIsland } from './leased-islands.ts';
import type { MarketClient } from './market-client.ts';

export interface ProviderOptions {
  readonly client: MarketClient;
  /** Of his home: his islands are named after it. */
  readonly name: string;
  /** What he offers now: the sun and its forecast change. Undefined: nothing in the days to come. */
  readonly offer: () => OfferTerms | undefined;
  /** Until when his home keeps its machine from training, in seconds since 1970, though it was offered: the sun went sooner than was forecast. Undefined: it trains, or will soon. */
  readonly restsUntilS?: () => number | undefined;
  readonly rules: BiddingRules;
  /** What an hour of an island costs for this order, where that differs from the offer. Undefined: it is none for him. */
  readonly priceFor?: (order: OrderView, usualMicro: number) => Promise<number | undefined>;
  /** For the islands of his leases. */
  readonly folder: string;
  readonly startIsland: StartIsland;
  readonly say: (sentence: string) => void;
  /** Aborted: he takes nothing new, and ends when the notice that he gave has passed. */
  readonly signal: AbortSignal;
}

const OFFER_MS = 900_000;
const AGAIN_MS = 5_000;
const REPORT_MS = 2_000;
/** An order whose tenant took others is asked again after so long, and each time twice as long. */
const BID_AGAIN_S = 300;

/** A provider's agent: it offers his machine, bids by his rules, and lets an island train for each lease. It dials out, and nobody has to reach it. */
export class Provider {
  readonly #options: ProviderOptions;
  readonly #islands = new Map<string, readonly LeasedIsland[]>();
  readonly #bids = new Map<string, { readonly atS: number; readonly times: number }>();
  #offeredMs = Number.NEGATIVE_INFINITY;
  /** Its offer is taken back until then. */
  #restsUntilS = 0;
  #isLeaving = false;
  /** When its notice has passed, once it was told to end. */
  #leavesAtS = 0;

  constructor(options: ProviderOptions) {
    this.#options = options;
  }

  /** Until it is told to end, and its last lease is over. @throws HelioError where the market refuses the offer */
  async run(): Promise<void> {
    const { client, signal, say, rules } = this.#options;
    let version: string | undefined;
    let news: Promise<Mine | undefined> | undefined;
    let isSilent = false;
    const noteLeaving = (): void => {
      this.#leavesAtS = Date.now() / 1000 + rules.noticeS;
    };
    signal.addEventListener('abort', noteLeaving);
    try {
      while (!(this.#isLeaving && this.#islands.size === 0)) {
        try {
          if (!signal.aborted) await this.#offer();
          else if (!this.#isLeaving) await this.#leave(await client.mine());
          news ??= signal.aborted ? client.mine(version) : client.news(version, signal);
          await this.#rest();
          // While nothing is new, islands hand in what they did.
          const mine = await Promise.race([news, wait(REPORT_MS, 'later' as const)]);
          if (mine === 'later') await this.#report([...this.#islands.values()].flat());
          else {
            news = undefined;
            if (mine === undefined) continue;
            version = (await this.#follow(mine)) ? undefined : mine.version;
          }
          if (isSilent) say('the market answers again');
          isSilent = false;
        } catch (error) {
          news = undefined;
          // Unreachable, busy, or of another time: all of that passes.
          if (!(error instanceof HelioError) || !['HELIO-4002', 'HELIO-7005'].includes(error.code)) throw error;
          if (!isSilent) say(`${error.what} Islands that have a lease train on; it is asked again`);
          isSilent = true;
          // Nobody can be told that it leaves: its islands train on for the notice that was agreed, and no longer.
          if (signal.aborted && (this.#islands.size === 0 || Date.now() / 1000 >= this.#leavesAtS)) return;
          await (signal.aborted ? wait(AGAIN_MS / 5) : wait(AGAIN_MS, undefined, { signal }).catch(() => {}));
        }
      }
    } finally {
      signal.removeEventListener('abort', noteLeaving);
      await Promise.all([...this.#islands.values()].flat().map((island) => island.stop()));
    }
  }

  async #offer(): Promise<void> {
    const isResting = Date.now() / 1000 < this.#restsUntilS;
    if (isResting || performance.now() - this.#offeredMs < OFFER_MS) return;
    await this.#options.client.send({ kind: 'offer', offer: this.#options.offer() ?? null });
    this.#offeredMs = performance.now();
  }

  async #leave(mine: Mine): Promise<void> {
    const { say, rules } = this.#options;
    if ((await this.#takeBack(mine)) > 0)
      say(`its tenants were told; it trains on for ${rules.noticeS} s, as agreed. Ctrl-C again ends it now`);
    this.#isLeaving = true;
  }

  /** Takes the offer back, and says to tenants when their islands stop. @returns leases */
  async #takeBack({ leases, key }: Mine): Promise<number> {
    const { client } = this.#options;
    await client.send({ kind: 'offer', offer: null });
    const own = leases.filter(
      ({ provider, standing, reclaimedAtS }) =>
        provider === key && standing.state !== 'closed' && reclaimedAtS === null,
    );
    for (const { id } of own) await client.send({ kind: 'reclaim', lease: id });
    return own.length;
  }

  /** A tenant whose island has no sun is told, so that others can take its place. */
  async #rest(): Promise<void> {
    const { restsUntilS, client, say } = this.#options;
    if (this.#islands.size === 0 || this.#isLeaving || Date.now() / 1000 < this.#restsUntilS) return;
    const untilS = restsUntilS?.();
    if (untilS === undefined) return;
    this.#restsUntilS = untilS;
    this.#offeredMs = Number.NEGATIVE_INFINITY;
    if ((await this.#takeBack(await client.mine())) > 0)
      say(`this home has no power to spare; its tenants were told. It is offered again at ${clockOf(untilS)}`);
  }

  /** @returns whether there may be more to do at once */
  async #follow(mine: Mine): Promise<boolean> {
    const own = mine.leases.filter(({ provider }) => provider === mine.key);
    // It was away for so long that its offer was taken from the market.
    if (mine.offer === null && this.#options.offer() !== undefined) this.#offeredMs = Number.NEGATIVE_INFINITY;
    let isBusy = false;
    for (const lease of own) if (await this.#followLease(lease)) isBusy = true;
    // The market has forgotten them.
    for (const id of this.#islands.keys()) if (!own.some((lease) => lease.id === id)) await this.#end(id, 'it is over');
    if (!this.#isLeaving) await this.#bid(mine, own);
    return isBusy;
  }

  async #followLease(lease: LeaseView): Promise<boolean> {
    const { say } = this.#options;
    const { id, standing, islands, run, beganS } = lease;
    const known = this.#islands.get(id);
    const isOver = standing.state === 'closed';
    if (known === undefined) {
      // One that ended while he was away may have receipts that nobody has handed in.
      if (isOver ? !existsSync(this.#folderOf(id)) : beganS > Date.now() / 1000) return false;
      if (!isOver)
        say(`lease ${id}: ${islands === 1 ? 'an island starts' : `${islands} islands start`} for the run ${run.id}`);
      this.#islands.set(id, this.#newIslands(lease));
      return true;
    }
    // A tenant without credits is not trained for: the islands keep where they are.
    if (standing.state === 'active') for (const island of known) island.run();
    else await Promise.all(known.map((island) => island.stop()));
    if (await this.#report(known)) return true;
    if (isOver)
      await this.#end(id, `${standing.next?.what ?? ''} It had ${formatCredits(lease.billedMicro)} credits of work`);
    else if (known.every(({ isHopeless }) => isHopeless)) {
      say(`lease ${id}: its island does not last; see ${this.#folderOf(id)}`);
      await this.#options.client.send({ kind: 'close-lease', lease: id });
    }
    return false;
  }

  /** @returns whether there was anything. What the market refuses is no reason to stop training */
  async #report(islands: readonly LeasedIsland[]): Promise<boolean> {
    let isNews = false;
    for (const island of islands)
      try {
        if (await island.report()) isNews = true;
      } catch (error) {
        if (!(error instanceof HelioError) || error.code === 'HELIO-4002') throw error;
        this.#options.say(`${error.what} ${error.remedy}`);
      }
    return isNews;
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
      const name = `${home}-${lease.id.slice(0, 6)}-${i + 1}`;
      const place = { name, folder: path.join(this.#folderOf(lease.id), String(i + 1)), invitation: lease.invitation };
      return new LeasedIsland(lease, place, client, startIsland);
    });
  }

  readonly #folderOf = (lease: string): string => path.join(this.#options.folder, lease);

  async #bid({ asked, bids, key }: Mine, leases: readonly LeaseView[]): Promise<void> {
    const { client, offer, say } = this.#options;
    // A market of an earlier version would drop the cap, and bill the tenant for the headroom.
    const headroom = client.about.features?.includes('hourly-cap') ? HEADROOMS[0] : undefined;
    const rules = { ...this.#options.rules, headroom };
    const nowS = Math.floor(Date.now() / 1000);
    const own = bids.filter(({ provider, standing }) => provider === key && standing.state === 'open');
    const terms = offer();
    if (terms === undefined || nowS < this.#restsUntilS) return;
    // Whoever works tonight is free today.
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
        const rate = rateOf({ perMTokensMicro: bid.price.perMTokensMicro, price: bid.price });
        say(`bid on an order of ${order.run.id}: ${rate} (estimated ${integer(bid.tokensPerS)} tokens/s)`);
      }
    }
    for (const id of this.#bids.keys()) if (!asked.some((order) => callOf(order) === id)) this.#bids.delete(id);
  }

  /** Lowers the headroom until the order's price limit, which is secret, admits the bid. @returns the bid that the market took, if any */
  async #submit(bid: BidTerms): Promise<BidTerms | undefined> {
    const cap = bid.price.maxPerHourMicro;
    const prices = cap === undefined ? [bid.price] : HEADROOMS.map((each) => priceOfWork(cap, bid.tokensPerS, each));
    for (const price of prices)
      try {
        await this.#options.client.send({ kind: 'bid', bid: { ...bid, price } });
        return { ...bid, price };
      } catch (error) {
        if (!(error instanceof HelioError) || !error.code.startsWith('HELIO-7')) throw error;
        // Any other refusal means that the order was filled meanwhile.
        if (error.code !== 'HELIO-7006') break;
      }
    return undefined;
  }

  /** By the provider's own rules. One that cannot be asked gives no price, and so no bid. */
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
    return before === undefined || nowS >= before.atS + BID_AGAIN_S * 2 ** Math.min(before.times - 1, 6);
  }
}

/** Names one call for bids: an order that reopens is answered at once, whatever became of earlier bids. */
const callOf = ({ id, reopenings = 0 }: OrderView): string => `${id} ${reopenings}`;

const clockOf = (atS: number): string =>
  new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit' }).format(1000 * atS);
