import { setTimeout as wait } from 'node:timers/promises';
import type { SignedReceipt } from '../../../coordinator/store/receipts.ts';
import type { Preference } from '../../../protocol/run-file/market.ts';
import { HelioError } from '../../../util/errors.ts';
import { duration } from '../../../util/format.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { formatCredits } from '../../core/ledger/money.ts';
import { type Chosen, choose } from '../../core/matching/choose.ts';
import type { CommandOf } from '../../core/model/commands.ts';
import { isStalled } from '../../core/model/health.ts';
import type { LeaseEnergy, RunOfLease, Wants } from '../../core/model/terms.ts';
import { flopPerTokenOf } from '../../core/model/throughput.ts';
import { HELD } from '../../core/verification-rate.ts';
import type { BidView, LeaseView, Mine, OrderView } from '../../server/schema.ts';
import { isAffordable, isPaidByWork, priceOf, takenHow } from '../bid-text.ts';
import { sumOfEnergy } from '../lease-energy.ts';
import type { MarketClient } from '../market-client.ts';
import { MOST_RECEIPTS } from '../market-client.ts';
import { LeaseMonitor, type SeenIsland } from './lease-monitor.ts';
import { MergedTokens, newestOf } from './merged-tokens.ts';

export interface TenantOptions {
  readonly client: MarketClient;
  readonly run: RunOfLease;
  readonly wants: Wants;
  /** Held in escrow for the run; the unused part is refunded. */
  readonly budgetMicro: number;
  /** Whether bids are accepted automatically. */
  readonly accepts: boolean;
  /** How matching bids are ranked; default: by price. */
  readonly prefer?: Preference | undefined;
  /** Whether the order stays open for the whole run. Otherwise the unfilled part is cancelled after two minutes. */
  readonly stands: boolean;
  /** Creates an invitation link for this many islands. */
  readonly invite: (islands: number, reliability: number) => Promise<string>;
  /** The receipts signed by the run's host; at least the newest ones. */
  readonly receipts: () => Promise<readonly SignedReceipt[]>;
  /** Energy use and emissions so far, by island name. */
  readonly energy: () => Promise<ReadonlyMap<string, LeaseEnergy>>;
  /** The reason for each ban by the coordinator, by island name. */
  readonly banned: () => Promise<ReadonlyMap<string, string>>;
  /** The evidence against each island that failed verification, by public key. */
  readonly refuted: () => ReadonlyMap<string, string>;
  /**
   * The coordinator's current view of each lease's islands; undefined while it is unreachable. Without this option,
   * stalled leases are not replaced.
   */
  readonly islands?: () => Promise<((lease: LeaseView) => readonly SeenIsland[]) | undefined>;
  readonly say: (sentence: string) => void;
  /** Called with each new state from the market. */
  readonly onNews?: (deployment: string, mine: Mine) => void;
  /** Aborted when the run is over. */
  readonly signal: AbortSignal;
}

/** A summary of a run's leases and their cost. */
export interface Rented {
  readonly deployment: string;
  readonly leases: readonly Pick<
    LeaseView,
    'id' | 'provider' | 'islands' | 'tokens' | 'billedMicro' | 'energy' | 'standing'
  >[];
  readonly tokens: number;
  readonly billedMicro: number;
}

/** Length of the bidding period, for a new or reopened order. */
const BIDDING_S = 120;
/** How long to wait for competing bids after the first one. */
const COMPARE_MS = 4_000;
const RETRY_DELAY_MS = 5_000;
const HEALTH_CHECK_MS = 2_000;
/**
 * After the run, how long to wait for providers' last receipts: since the latest one, and in total. Later receipts are
 * still paid.
 */
const SETTLE_MS = 6_000;
const SETTLE_ALL_MS = 30_000;

/** Order status reasons that explain why the run is waiting. */
const WAITING_ORDER: ReadonlySet<string> = new Set(['nobody-fits', 'replacing', 'no-replacement']);

/** A tenant's agent: orders islands for a run, accepts bids, and confirms merged work. */
export class Tenant {
  readonly #options: TenantOptions;
  readonly #merged = new MergedTokens();
  /** The receipts last fetched from the host. */
  #receipts: readonly SignedReceipt[] = [];
  /** Island names by public key. */
  readonly #names = new Map<string, string>();
  /** Unconfirmed tokens by lease, with the time and model version at which they were first seen. */
  readonly #unchecked = new Map<string, { readonly tokens: number; readonly atMs: number; readonly merged: number }>();
  /** The newest model version in any receipt. */
  #newest = 0;
  /** Leases whose energy was reported. */
  readonly #energyReported = new Set<string>();
  /** Leases whose work was rejected. */
  readonly #rejected = new Set<string>();
  readonly #logged = new Map<string, string>();
  /** When the first bid arrived, for each undecided order. */
  readonly #firstBidMs = new Map<string, number>();
  readonly #monitor: LeaseMonitor;
  /** This run's leases, as last fetched from the market. */
  #leases: readonly LeaseView[] = [];
  #version: string | undefined;
  /** The market has closed the deployment: its credits ran out, or its last lease was closed. */
  #isClosed = false;

  constructor(options: TenantOptions) {
    this.#options = options;
    const parameters = options.wants.flopPerToken / flopPerTokenOf(1);
    this.#monitor = new LeaseMonitor(Float32Array.BYTES_PER_ELEMENT * parameters);
  }

  /**
   * Runs until the signal is aborted or the deployment is closed.
   *
   * @throws HelioError HELIO-7003 if the account has insufficient funds, HELIO-7006 if no offer matches the order
   */
  async run(): Promise<Rented> {
    const { client, wants, budgetMicro, signal, say } = this.#options;
    const deployment = (await this.#resumeDeployment()) ?? (await this.#deploy());
    const { sentences } = await client.plan(wants);
    say(
      `ordered ${wants.islands} island${wants.islands === 1 ? '' : 's'} for at most ${formatCredits(budgetMicro)} credits. ${sentences.join(' ')}`,
    );
    const ended = new AbortController();
    const active = AbortSignal.any([signal, ended.signal]);
    const follow = async (): Promise<void> => {
      while (!active.aborted && !this.#isClosed) await this.#tolerateErrors(() => this.#next(deployment));
    };
    await Promise.all([follow().finally(() => ended.abort()), this.#watchHealth(active)]).finally(() => ended.abort());
    await this.#settle(deployment);
    await this.#tolerateErrors(async () => {
      const { leases } = await client.mine();
      await this.#reportEnergy(leases.filter((lease) => lease.deployment === deployment));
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

  /** Finds the active deployment of an earlier, killed process, and tops it up to the budget. */
  async #resumeDeployment(): Promise<string | undefined> {
    const { client, run, budgetMicro } = this.#options;
    const { deployments } = await client.mine();
    const before = deployments.find((each) => each.run.id === run.id && each.standing.state === 'active');
    if (before === undefined) return undefined;
    const missingMicro = budgetMicro - before.availableMicro;
    if (missingMicro > 0) await client.send({ kind: 'deposit', deployment: before.id, amountMicro: missingMicro });
    return before.id;
  }

  /** Logs market errors and backs off instead of throwing. Islands keep training during a market outage. */
  async #tolerateErrors(work: () => Promise<void>): Promise<void> {
    const { signal, say } = this.#options;
    try {
      await work();
      if (this.#logged.delete('silence')) say('the market is reachable again');
    } catch (error) {
      if (!(error instanceof HelioError) || !/HELIO-(4002|700\d)/.test(error.code)) throw error;
      if (this.#logged.get('silence') !== error.what) say(`${error.what} Retrying`);
      this.#logged.set('silence', error.what);
      await wait(RETRY_DELAY_MS, undefined, { signal }).catch(() => {});
    }
  }

  async #next(deployment: string): Promise<void> {
    const { client, signal } = this.#options;
    const mine = await client.news(this.#firstBidMs.size > 0 ? undefined : this.#version, signal);
    if (mine === undefined) return;
    await this.#follow(deployment, mine);
    // Advance the version only on success, so that a failed update is retried.
    this.#version = mine.version;
  }

  async #follow(deployment: string, mine: Mine): Promise<void> {
    this.#options.onNews?.(deployment, mine);
    const leases = mine.leases.filter((lease) => lease.deployment === deployment);
    this.#leases = leases;
    for (const lease of leases) {
      this.#logStatus(`lease ${lease.id}`, lease);
      if (lease.standing.reason === 'replaced') this.#monitor.noteReplaced(lease, performance.now() / 1000);
    }
    for (const order of mine.orders) {
      if (order.deployment !== deployment) continue;
      if (WAITING_ORDER.has(order.standing.reason)) this.#logStatus(`order ${order.id}`, order);
      else this.#logged.delete(`order ${order.id}`);
      if (order.standing.state !== 'open') this.#firstBidMs.delete(order.id);
    }
    const own = mine.deployments.find(({ id }) => id === deployment);
    this.#isClosed = own?.standing.state === 'closed';
    if (own !== undefined && (this.#isClosed || ['overdrawn', 'credits-low'].includes(own.standing.reason)))
      this.#logStatus('deployment', own);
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
    // Report the energy of closed leases now, not at the end of the run.
    await this.#reportEnergy(
      leases.filter(({ id, standing }) => standing.state === 'closed' && !this.#energyReported.has(id)),
    );
    if (this.#firstBidMs.size > 0) await wait(RETRY_DELAY_MS / 10);
  }

  #logStatus(what: string, { standing }: Pick<LeaseView, 'standing'>): void {
    if (this.#logged.get(what) === standing.reason) return;
    this.#logged.set(what, standing.reason);
    const fix = standing.fix === null ? '' : ` Try: ${standing.fix}`;
    const inS = (standing.next?.atS ?? 0) - Date.now() / 1000;
    const next = `${sanitized(standing.next?.what ?? '')}${inS > 0 ? ` (in ${duration(inS)})` : ''}`;
    this.#options.say(`${what}: ${standing.reason.replaceAll('-', ' ')}. ${next}${fix}`);
  }

  /** Reports each lease's health to the market whenever it changes. */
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
    if (this.#logged.get(`health ${lease.id}`) === health.state) return;
    try {
      await client.send({ kind: 'report-health', lease: lease.id, ...health });
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      // The next check retries, unless an older market does not know the command.
      if (error.code !== 'HELIO-7001') return;
      this.#logged.set(`health ${lease.id}`, health.state);
      if (isStalled({ health }))
        say(
          `lease ${lease.id}: ${health.state.replaceAll('-', ' ')}. ${sanitized(health.detail ?? 'Its island is not training.')} This market's version cannot replace it; ask its operator to upgrade`,
        );
    }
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

  async #decide(order: OrderView, all: readonly BidView[], leases: readonly LeaseView[]): Promise<void> {
    const { client, accepts, invite, say, budgetMicro } = this.#options;
    const open = all.filter(({ standing }) => standing.state === 'open');
    // Check affordability as if all wanted islands had this price, because their costs add up.
    const { islands: wanted } = order.wants;
    const bids = accepts
      ? open.filter((bid) => isPaidByWork(bid) && isAffordable({ ...bid, islands: wanted }, budgetMicro))
      : open;
    for (const bid of open) {
      if (this.#logged.has(bid.id)) continue;
      this.#logged.set(bid.id, 'bid');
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

  /** Rejects all unpaid and future work of leases whose islands were banned or failed verification. */
  async #reject(leases: readonly LeaseView[]): Promise<void> {
    const { client, say } = this.#options;
    const refuted = this.#options.refuted();
    const banned = await this.#options.banned();
    const objectionTo = (key: string): Omit<CommandOf<'reject'>, 'kind' | 'lease'> | undefined => {
      const evidence = refuted.get(key);
      if (evidence !== undefined) return { check: 'computed-again', evidence };
      const why = banned.get(this.#names.get(key) ?? '');
      return why === undefined ? undefined : { check: 'banned', evidence: why };
    };
    for (const { id, keys } of leases) {
      const why = this.#rejected.has(id) ? undefined : keys.map(objectionTo).find((each) => each !== undefined);
      if (why === undefined) continue;
      await client.send({ kind: 'reject', lease: id, ...why });
      this.#rejected.add(id);
      say(`lease ${id}: its unpaid work is rejected. ${why.evidence}`);
    }
  }

  /** Confirms merged tokens, which releases payment, once the verification hold has passed or the run is over. */
  async #confirm(leases: readonly LeaseView[], isOver: boolean): Promise<void> {
    const { client } = this.#options;
    const open = leases.filter(
      ({ id, tokens, confirmedTokens }) => tokens > confirmedTokens && !this.#rejected.has(id),
    );
    if (open.length === 0 || !(await this.#countReceipts())) return;
    for (const { id, keys, tokens } of open) {
      const known = this.#unchecked.get(id) ?? { tokens, atMs: performance.now(), merged: this.#newest };
      this.#unchecked.set(id, known);
      const isHeld = this.#newest < known.merged + HELD.rounds || performance.now() < known.atMs + 1000 * HELD.seconds;
      if (isHeld && !isOver) continue;
      this.#unchecked.delete(id);
      const checked = isOver ? tokens : known.tokens;
      // Do not confirm if the market counts more tokens than the coordinator merged.
      if (this.#merged.of(keys) >= checked) await client.send({ kind: 'confirm', lease: id, tokens: checked });
    }
  }

  /** Reports the energy use of each lease's islands. */
  async #reportEnergy(leases: readonly LeaseView[]): Promise<void> {
    if (leases.length === 0) return;
    const energy = await this.#options.energy();
    for (const { id, keys, confirmedTokens } of leases) {
      this.#energyReported.add(id);
      // An island that lost its key has a new key under the same name.
      const names = new Set(keys.map((key) => this.#names.get(key) ?? ''));
      const used = [...names].flatMap((name) => energy.get(name) ?? []);
      if (used.length === 0) continue;
      const sum = used.reduce(sumOfEnergy);
      await this.#options.client.send({ kind: 'confirm', lease: id, tokens: confirmedTokens, energy: sum });
    }
  }

  /**
   * Fetches and counts the host's receipts. Returns false if the host is unreachable, as it briefly is when a run ends.
   */
  async #countReceipts(): Promise<boolean> {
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

  /** Waits until providers have submitted receipts for all merged work, or until a timeout. */
  async #settle(deployment: string): Promise<void> {
    let isSettled = false;
    let known = 0;
    let newsMs = performance.now();
    const lastMs = newsMs + SETTLE_ALL_MS;
    while (!isSettled && performance.now() < Math.min(newsMs + SETTLE_MS, lastMs)) {
      await this.#tolerateErrors(async () => {
        const mine = await this.#options.client.mine();
        const own = mine.leases.filter((lease) => lease.deployment === deployment);
        const isCounted = await this.#countReceipts();
        await this.#reject(own);
        await this.#confirm(own, true);
        isSettled =
          isCounted && own.every(({ id, keys, tokens }) => this.#rejected.has(id) || this.#merged.of(keys) <= tokens);
        const tokens = own.reduce((sum, lease) => sum + lease.tokens, 0);
        if (tokens > known) newsMs = performance.now();
        known = tokens;
      });
      if (!isSettled) await wait(RETRY_DELAY_MS / 10);
    }
    if (!isSettled) await this.#tolerateErrors(() => this.#submitMissingReceipts(deployment));
  }

  /**
   * Submits receipts that providers lack because an island was killed or left before its last merge, so that all merged
   * work is paid.
   */
  async #submitMissingReceipts(deployment: string): Promise<void> {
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
        `No offer matched the order within ${BIDDING_S / 60} minutes. Its credits were refunded.`,
        'Run `heliotrope market plan RUN.yaml` to see why offers do not match, or use --stand to keep waiting.',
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
