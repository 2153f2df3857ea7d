import { setTimeout as wait } from 'node:timers/promises';
import type { SignedReceipt } from '../../coordinator/store/receipts.ts';
import type { Preference } from '../../protocol/run-file-market.ts';
import { HelioError } from '../../util/errors.ts';
import { duration } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { HELD } from '../checks/chance.ts';
import type { CommandOf } from '../commands.ts';
import { flopPerTokenOf } from '../flop-per-token.ts';
import { formatCredits } from '../ledger/money.ts';
import { isStalled } from '../lifecycle/health.ts';
import { type Chosen, choose } from '../matching/choose.ts';
import { MergedTokens } from '../merged-tokens.ts';
import type { BidView, LeaseView, Mine, OrderView } from '../server/schema.ts';
import type { LeaseEnergy, RunOfLease, Wants } from '../terms.ts';
import { isAffordable, isPaidByWork, priceOf, takenHow } from './bid-text.ts';
import { sumOfEnergy } from './lease-energy.ts';
import { LeaseMonitor, type SeenIsland } from './lease-monitor.ts';
import { MOST_RECEIPTS } from './leased-islands.ts';
import type { MarketClient } from './market-client.ts';
import { newestOf } from './newest-receipts.ts';

export interface TenantOptions {
  readonly client: MarketClient;
  readonly run: RunOfLease;
  readonly wants: Wants;
  /** Set aside for the run; what is left comes back. */
  readonly budgetMicro: number;
  /** Whether bids are accepted by themselves, the cheapest first. */
  readonly accepts: boolean;
  /** Of the bids that fit, which are taken first. */
  readonly prefer?: Preference | undefined;
  /** Whether the order waits for islands as long as the run lasts. Otherwise what nobody offers within two minutes is cancelled. */
  readonly stands: boolean;
  /** Makes a link that lets so many islands into the run. */
  readonly invite: (islands: number, reliability: number) => Promise<string>;
  /** What the run's host has signed, the newest at least. */
  readonly receipts: () => Promise<readonly SignedReceipt[]>;
  /** What islands have used and emitted so far, by name. */
  readonly energy: () => Promise<ReadonlyMap<string, LeaseEnergy>>;
  /** Islands that the coordinator has banned, by name, and why. */
  readonly banned: () => Promise<ReadonlyMap<string, string>>;
  /** Islands whose work was computed again and is false, by key, with the evidence. */
  readonly refuted: () => ReadonlyMap<string, string>;
  /** The islands of each lease as the coordinator sees them now; undefined while it does not answer. Without this option no stalled lease is replaced. */
  readonly islands?: () => Promise<((lease: LeaseView) => readonly SeenIsland[]) | undefined>;
  readonly say: (sentence: string) => void;
  /** Hears of all that concerns the run's deployment. */
  readonly onNews?: (deployment: string, mine: Mine) => void;
  /** Aborted when the run is over. */
  readonly signal: AbortSignal;
}

/** What a run had of the market. */
export interface Rented {
  readonly deployment: string;
  readonly leases: readonly Pick<
    LeaseView,
    'id' | 'provider' | 'islands' | 'tokens' | 'billedMicro' | 'energy' | 'standing'
  >[];
  readonly tokens: number;
  readonly billedMicro: number;
}

/** How long bids are taken for an order, and for a place that somebody left. */
const BIDDING_S = 120;
/** Others are waited for so long, after the first bid. */
const COMPARE_MS = 4_000;
const AGAIN_MS = 5_000;
const HEALTH_CHECK_MS = 2_000;
/** When the run is over, providers hand in their last receipts: so long is waited for the next, and in all. Later ones are paid all the same. */
const SETTLE_MS = 6_000;
const SETTLE_ALL_MS = 30_000;

/** Reasons of an order that explain why the run waits. */
const WAITING_ORDER: ReadonlySet<string> = new Set(['nobody-fits', 'replacing', 'no-replacement']);

/** A tenant's agent: orders islands for a run, takes the bids that it needs, and confirms what was merged of them. */
export class Tenant {
  readonly #options: TenantOptions;
  readonly #merged = new MergedTokens();
  /** As the host last gave them. */
  #receipts: readonly SignedReceipt[] = [];
  /** Names of islands by their keys. */
  readonly #names = new Map<string, string>();
  /** Tokens of leases that are not confirmed yet, and since when they are known. */
  readonly #unchecked = new Map<string, { readonly tokens: number; readonly atMs: number; readonly merged: number }>();
  /** The newest version of the model that a receipt names. */
  #newest = 0;
  /** Leases whose energy was told. */
  readonly #accounted = new Set<string>();
  /** Leases whose work is not paid. */
  readonly #rejected = new Set<string>();
  readonly #told = new Map<string, string>();
  /** When the first bid of an order came that is not decided yet. */
  readonly #firstBidMs = new Map<string, number>();
  readonly #monitor: LeaseMonitor;
  /** Of this run, as the market last gave them. */
  #leases: readonly LeaseView[] = [];
  #version: string | undefined;
  /** The market has closed it: its credits are used up, or somebody closed its last lease. */
  #isClosed = false;

  constructor(options: TenantOptions) {
    this.#options = options;
    const parameters = options.wants.flopPerToken / flopPerTokenOf(1);
    this.#monitor = new LeaseMonitor(Float32Array.BYTES_PER_ELEMENT * parameters);
  }

  /** @throws HelioError what the market refuses the order for: HELIO-7003 where the account does not cover it, HELIO-7006 where nobody offers what it asks for */
  async run(): Promise<Rented> {
    const { client, wants, budgetMicro, signal, say } = this.#options;
    const deployment = (await this.#goOn()) ?? (await this.#deploy());
    const { sentences } = await client.plan(wants);
    say(
      `ordered ${wants.islands} island${wants.islands === 1 ? '' : 's'} for at most ${formatCredits(budgetMicro)} credits. ${sentences.join(' ')}`,
    );
    const ended = new AbortController();
    const active = AbortSignal.any([signal, ended.signal]);
    const follow = async (): Promise<void> => {
      while (!active.aborted && !this.#isClosed) await this.#patiently(() => this.#next(deployment));
    };
    await Promise.all([follow().finally(() => ended.abort()), this.#watchHealth(active)]).finally(() => ended.abort());
    await this.#settle(deployment);
    await this.#patiently(async () => {
      const { leases } = await client.mine();
      await this.#account(leases.filter((lease) => lease.deployment === deployment));
    });
    return this.#close(deployment);
  }

  #deploy(): Promise<string> {
    const { client, run, wants, budgetMicro, stands } = this.#options;
    return client.send({
      kind: 'deploy',
      run,
      depositMicro: budgetMicro,
      whenOverdrawn: 'pause',
      groups: [{ wants, biddingS: BIDDING_S, stands }],
    });
  }

  /** The order of a process that was killed: its islands are there still. */
  async #goOn(): Promise<string | undefined> {
    const { client, run, budgetMicro } = this.#options;
    const { deployments } = await client.mine();
    const before = deployments.find((each) => each.run.id === run.id && each.standing.state === 'active');
    if (before === undefined) return undefined;
    const missingMicro = budgetMicro - before.availableMicro;
    if (missingMicro > 0) await client.send({ kind: 'deposit', deployment: before.id, amountMicro: missingMicro });
    return before.id;
  }

  /** A market that is away for a while ends nothing: the islands train on. */
  async #patiently(work: () => Promise<void>): Promise<void> {
    const { signal, say } = this.#options;
    try {
      await work();
      if (this.#told.delete('silence')) say('the market answers again');
    } catch (error) {
      if (!(error instanceof HelioError) || !/HELIO-(4002|700\d)/.test(error.code)) throw error;
      if (this.#told.get('silence') !== error.what) say(`${error.what} It is asked again`);
      this.#told.set('silence', error.what);
      await wait(AGAIN_MS, undefined, { signal }).catch(() => {});
    }
  }

  async #next(deployment: string): Promise<void> {
    const { client, signal } = this.#options;
    const mine = await client.news(this.#firstBidMs.size > 0 ? undefined : this.#version, signal);
    if (mine === undefined) return;
    await this.#follow(deployment, mine);
    // What was not followed to its end is looked at again.
    this.#version = mine.version;
  }

  async #follow(deployment: string, mine: Mine): Promise<void> {
    this.#options.onNews?.(deployment, mine);
    const leases = mine.leases.filter((lease) => lease.deployment === deployment);
    this.#leases = leases;
    for (const lease of leases) {
      this.#tell(`lease ${lease.id}`, lease);
      if (lease.standing.reason === 'replaced') this.#monitor.noteReplaced(lease, performance.now() / 1000);
    }
    for (const order of mine.orders) {
      if (order.deployment !== deployment) continue;
      if (WAITING_ORDER.has(order.standing.reason)) this.#tell(`order ${order.id}`, order);
      else this.#told.delete(`order ${order.id}`);
      if (order.standing.state !== 'open') this.#firstBidMs.delete(order.id);
    }
    const own = mine.deployments.find(({ id }) => id === deployment);
    this.#isClosed = own?.standing.state === 'closed';
    if (own !== undefined && (this.#isClosed || ['overdrawn', 'credits-low'].includes(own.standing.reason)))
      this.#tell('deployment', own);
    const liars = new Set(leases.flatMap(({ id, provider }) => (this.#rejected.has(id) ? [provider] : [])));
    for (const order of mine.orders)
      if (order.deployment === deployment && order.standing.state === 'open')
        await this.#decide(
          order,
          mine.bids.filter((bid) => bid.order === order.id && !liars.has(bid.provider)),
          leases,
        );
    await this.#reject(leases);
    await this.#confirm(leases, false);
    // Whoever's sun has set need not wait for the end of the run.
    await this.#account(leases.filter(({ id, standing }) => standing.state === 'closed' && !this.#accounted.has(id)));
    if (this.#firstBidMs.size > 0) await wait(AGAIN_MS / 10);
  }

  #tell(what: string, { standing }: Pick<LeaseView, 'standing'>): void {
    if (this.#told.get(what) === standing.reason) return;
    this.#told.set(what, standing.reason);
    const fix = standing.fix === null ? '' : ` To help: ${standing.fix}`;
    const inS = (standing.next?.atS ?? 0) - Date.now() / 1000;
    const next = `${sanitized(standing.next?.what ?? '')}${inS > 0 ? ` (in ${duration(inS)})` : ''}`;
    this.#options.say(`${what}: ${standing.reason.replaceAll('-', ' ')}. ${next}${fix}`);
  }

  /** Reports to the market what the coordinator sees of each lease's islands, whenever that changes. */
  async #watchHealth(signal: AbortSignal): Promise<void> {
    const { islands } = this.#options;
    while (islands !== undefined && !signal.aborted) {
      const islandsOf = this.#leases.length === 0 ? undefined : await islands();
      for (const lease of this.#leases) {
        const isDue = lease.standing.state === 'active' && lease.beganS <= Date.now() / 1000;
        if (islandsOf === undefined || !isDue || signal.aborted) this.#monitor.forget(lease.id);
        else await this.#reportHealth(lease, islandsOf(lease));
      }
      await wait(HEALTH_CHECK_MS, undefined, { signal }).catch(() => {});
    }
  }

  async #reportHealth(lease: LeaseView, islands: readonly SeenIsland[]): Promise<void> {
    const { client, say } = this.#options;
    const health = this.#monitor.observe(lease, islands, performance.now() / 1000, Date.now() / 1000);
    if (health === undefined || health.state === lease.health?.state) return;
    if (this.#told.get(`health ${lease.id}`) === health.state) return;
    try {
      await client.send({ kind: 'report-health', lease: lease.id, ...health });
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      // The next check tries again, unless the market is of an earlier version and does not know the command.
      if (error.code !== 'HELIO-7001') return;
      this.#told.set(`health ${lease.id}`, health.state);
      if (isStalled({ health }))
        say(
          `lease ${lease.id}: ${health.state.replaceAll('-', ' ')}. ${sanitized(health.detail ?? 'Its island is not training.')} This market's version cannot replace it; ask its operator to upgrade`,
        );
    }
  }

  /** Bids of providers that were replaced in this run come last, and replace no other lease during their cooldown. */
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

  async #decide(order: OrderView, all: readonly BidView[], leases: readonly LeaseView[]): Promise<void> {
    const { client, accepts, invite, say, budgetMicro } = this.#options;
    const open = all.filter(({ standing }) => standing.state === 'open');
    // As if all islands cost that: several who are dear together use up as much as one.
    const { islands: wanted } = order.wants;
    const bids = accepts
      ? open.filter((bid) => isPaidByWork(bid) && isAffordable({ ...bid, islands: wanted }, budgetMicro))
      : open;
    for (const bid of open) {
      if (this.#told.has(bid.id)) continue;
      this.#told.set(bid.id, 'bid');
      say(`bid ${bid.id} of ${bid.name}: ${priceOf(bid)}${takenHow(bid, accepts, bids.includes(bid))}`);
    }
    const chosen = this.#choose(order, bids, leases);
    if (!accepts || chosen.length === 0) return void this.#firstBidMs.delete(order.id);
    const sinceMs = this.#firstBidMs.get(order.id) ?? performance.now();
    this.#firstBidMs.set(order.id, sinceMs);
    if (performance.now() - sinceMs < COMPARE_MS) return;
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

  /** Says of leases whose islands were found out that nothing of them is to be paid, also what is handed in when this run is long over. */
  async #reject(leases: readonly LeaseView[]): Promise<void> {
    const { client, say } = this.#options;
    const refuted = this.#options.refuted();
    const banned = await this.#options.banned();
    const whyNot = (key: string): Omit<CommandOf<'reject'>, 'kind' | 'lease'> | undefined => {
      const evidence = refuted.get(key);
      if (evidence !== undefined) return { check: 'computed-again', evidence };
      const why = banned.get(this.#names.get(key) ?? '');
      return why === undefined ? undefined : { check: 'banned', evidence: why };
    };
    for (const { id, keys } of leases) {
      const why = this.#rejected.has(id) ? undefined : keys.map(whyNot).find((each) => each !== undefined);
      if (why === undefined) continue;
      await client.send({ kind: 'reject', lease: id, ...why });
      this.#rejected.add(id);
      say(`lease ${id}: what was not paid yet is not paid. ${why.evidence}`);
    }
  }

  /** Says what the coordinator merged, so that it is paid: when whoever cheated would have been found out, or the run is over. */
  async #confirm(leases: readonly LeaseView[], isOver: boolean): Promise<void> {
    const { client } = this.#options;
    const open = leases.filter(
      ({ id, tokens, confirmedTokens }) => tokens > confirmedTokens && !this.#rejected.has(id),
    );
    if (open.length === 0 || !(await this.#count())) return;
    for (const { id, keys, tokens } of open) {
      const known = this.#unchecked.get(id) ?? { tokens, atMs: performance.now(), merged: this.#newest };
      this.#unchecked.set(id, known);
      const isHeld = this.#newest < known.merged + HELD.rounds || performance.now() < known.atMs + 1000 * HELD.seconds;
      if (isHeld && !isOver) continue;
      this.#unchecked.delete(id);
      const checked = isOver ? tokens : known.tokens;
      // Where receipts say more than the coordinator, somebody has to look.
      if (this.#merged.of(keys) >= checked) await client.send({ kind: 'confirm', lease: id, tokens: checked });
    }
  }

  /** Puts into the receipt of each lease what its islands used. */
  async #account(leases: readonly LeaseView[]): Promise<void> {
    if (leases.length === 0) return;
    const energy = await this.#options.energy();
    for (const { id, keys, confirmedTokens } of leases) {
      this.#accounted.add(id);
      // An island that lost its key has another one, and its name.
      const names = new Set(keys.map((key) => this.#names.get(key) ?? ''));
      const used = [...names].flatMap((name) => energy.get(name) ?? []);
      if (used.length === 0) continue;
      const sum = used.reduce(sumOfEnergy);
      await this.#options.client.send({ kind: 'confirm', lease: id, tokens: confirmedTokens, energy: sum });
    }
  }

  /** Between the end of a run and that of its host nobody answers for a moment: what is missing is counted next time. */
  async #count(): Promise<boolean> {
    try {
      this.#receipts = await this.#options.receipts();
      const receipts = this.#receipts.map(({ receipt }) => receipt);
      this.#merged.take(receipts);
      for (const { key, island, merged } of receipts) {
        this.#names.set(key, island);
        this.#newest = Math.max(this.#newest, merged);
      }
      return true;
    } catch (error) {
      if (error instanceof HelioError) return false;
      throw error;
    }
  }

  /** Until every lease has been told of all that was merged, or nobody says anything any more. */
  async #settle(deployment: string): Promise<void> {
    let isSettled = false;
    let known = 0;
    let newsMs = performance.now();
    const lastMs = newsMs + SETTLE_ALL_MS;
    while (!isSettled && performance.now() < Math.min(newsMs + SETTLE_MS, lastMs)) {
      await this.#patiently(async () => {
        const mine = await this.#options.client.mine();
        const own = mine.leases.filter((lease) => lease.deployment === deployment);
        const isCounted = await this.#count();
        await this.#reject(own);
        await this.#confirm(own, true);
        isSettled =
          isCounted && own.every(({ id, keys, tokens }) => this.#rejected.has(id) || this.#merged.of(keys) <= tokens);
        const tokens = own.reduce((sum, lease) => sum + lease.tokens, 0);
        if (tokens > known) newsMs = performance.now();
        known = tokens;
      });
      if (!isSettled) await wait(AGAIN_MS / 10);
    }
    if (!isSettled) await this.#patiently(() => this.#handIn(deployment));
  }

  /** An island that was killed, or left before it heard of its last merge, has no receipt for that. What was merged is paid all the same. */
  async #handIn(deployment: string): Promise<void> {
    const { client, banned } = this.#options;
    const mine = await client.mine();
    const liars = await banned();
    for (const { id, keys, tokens, deployment: of } of mine.leases) {
      const missing = this.#merged.of(keys) - tokens;
      if (
        of !== deployment ||
        missing <= 0 ||
        this.#rejected.has(id) ||
        keys.some((key) => liars.has(this.#names.get(key) ?? ''))
      )
        continue;
      const receipts = newestOf(this.#receipts, keys, missing);
      for (let from = 0; from < receipts.length; from += MOST_RECEIPTS)
        await client.send({ kind: 'work', lease: id, receipts: receipts.slice(from, from + MOST_RECEIPTS) });
    }
    const after = await client.mine();
    await this.#confirm(
      after.leases.filter((lease) => lease.deployment === deployment),
      true,
    );
  }

  async #close(deployment: string): Promise<Rented> {
    const { client } = this.#options;
    if (!this.#isClosed) await client.send({ kind: 'close-deployment', deployment, because: 'run-is-over' });
    const mine = await client.mine();
    this.#options.onNews?.(deployment, mine);
    const leases = mine.leases.filter((lease) => lease.deployment === deployment);
    if (this.#isClosed && leases.length === 0)
      throw new HelioError(
        'HELIO-7006',
        `Nobody offered what the order asks for within ${BIDDING_S / 60} minutes. Its credits came back.`,
        'See what excludes the others (`heliotrope market plan RUN.yaml`), or wait for them: --stand.',
      );
    return {
      deployment,
      leases: leases.map(({ id, provider, islands, tokens, billedMicro, energy, standing }) => ({
        id,
        provider,
        islands,
        tokens,
        billedMicro,
        energy,
        standing,
      })),
      tokens: leases.reduce((sum, { tokens }) => sum + tokens, 0),
      billedMicro: leases.reduce((sum, { billedMicro }) => sum + billedMicro, 0),
    };
  }
}
