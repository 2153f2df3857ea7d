import { setTimeout as wait } from 'node:timers/promises';
import { isHeld as isStoreHeld } from '../../../coordinator/store/database.ts';
import { HelioError } from '../../../util/errors.ts';
import { count, duration } from '../../../util/format.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { formatCredits } from '../../core/ledger/money.ts';
import { isStalled, isSuspended } from '../../core/model/health.ts';
import { flopPerTokenOf } from '../../core/model/throughput.ts';
import type { LeaseView, ParticipantView } from '../../server/schema.ts';
import { BidSelector, type Obstacle } from './bid-selector.ts';
import { HealthReporter } from './health-reporter.ts';
import { LeaseMonitor } from './lease-monitor.ts';
import type { TenantOptions } from './options.ts';
import { Settlement } from './settlement.ts';
import { withWaitExplained } from './waiting-status.ts';

const SUMMARY_KEYS = [
  'id',
  'provider',
  'islands',
  'tokens',
  'billedMicro',
  'pendingMicro',
  'withheldMicro',
  'verification',
  'energy',
  'standing',
] as const;
type LeaseSummary = Pick<LeaseView, (typeof SUMMARY_KEYS)[number]>;

export interface RentalSummary {
  readonly deployment: string;
  readonly leases: readonly LeaseSummary[];
  readonly tokens: number;
  readonly billedMicro: number;
}

const BIDDING_S = 120;
const RETRY_DELAY_MS = 5_000;
/** An error counts as permanent once it has occurred this often in a row, which takes a minute. */
export const STUCK_AFTER = 12;
/** Attempts to settle before `run` gives up. The next order for the run settles what is left. */
const SETTLE_ATTEMPTS = 3;
/** After the last merge, a host keeps the run's store locked while it validates, saves, scores and pushes the model. */
const STORE_LOCK_TIMEOUT_MS = 6 * 3_600_000;

/** Order status reasons that explain why the run is waiting. */
const WAITING_ORDER: ReadonlySet<string> = new Set(['nobody-fits', 'replacing', 'no-replacement']);

const NO_OFFER: Obstacle = {
  what: `No offer matched the order within ${BIDDING_S / 60} minutes.`,
  remedy: 'Run `heliotrope market plan RUN.yaml` to see why offers do not match, or use --keep-open to keep waiting.',
};
const NO_BID: Obstacle = {
  what: `Offers matched the order, but no bid was accepted within ${BIDDING_S / 60} minutes. Their providers may be rented out or paused.`,
  remedy: 'Try again later, or use --keep-open to keep waiting.',
};

/** A tenant's agent: orders islands for a run, accepts bids, and confirms merged work. */
export class Tenant {
  readonly #options: TenantOptions;
  readonly #logged = new Map<string, string>();
  readonly #monitor: LeaseMonitor;
  readonly #bids: BidSelector;
  readonly settlement: Settlement;
  /** This run's leases, as last fetched from the market. */
  #leases: readonly LeaseView[] = [];
  #version: string | undefined;
  /** Every lease of this run, as last seen. The market prunes closed ones after a day. */
  readonly #history = new Map<string, LeaseView>();
  /**
   * `closed`: the deployment's credits ran out, or its last lease was closed. `lost`: the market gave up on this tenant,
   * which was asleep or offline, or no longer knows the deployment.
   */
  #state: 'open' | 'closed' | 'lost' = 'open';
  /** The open order's last status, if no provider was available. It says when one is expected. */
  #forecast: string | undefined;
  /** Whether an offer has matched the order, so that its provider was invited to bid. */
  #hasMatched = false;
  /** How often the logged error has occurred in a row. */
  #repeats = 0;

  constructor(options: TenantOptions) {
    this.#options = options;
    const parameters = options.wants.flopPerToken / flopPerTokenOf(1);
    // Every order for a large base or a PyTorch-only run states its GPU memory.
    const startsPyTorch = options.wants.acceleratorMemory !== undefined;
    this.#monitor = new LeaseMonitor(Float32Array.BYTES_PER_ELEMENT * parameters, startsPyTorch);
    this.#bids = new BidSelector(options, this.#monitor);
    this.settlement = new Settlement(options);
  }

  /**
   * Runs until the signal is aborted or the deployment is closed, and then settles.
   *
   * @throws HelioError HELIO-7003 if the account has insufficient funds, HELIO-7006 if the order gets no lease
   */
  async run(): Promise<RentalSummary> {
    const deployment = await this.rent();
    if (this.#options.outlastsDeployment === true) await this.#awaitVerification();
    await this.#settle();
    return this.#conclude(deployment);
  }

  async #settle(): Promise<void> {
    let [failures, lockedMs] = [0, 0];
    for (;;)
      try {
        return await this.settlement.settle();
      } catch (error) {
        if (isStoreHeld(error) && lockedMs < STORE_LOCK_TIMEOUT_MS) {
          if (lockedMs === 0)
            this.#options.say(
              "the last payments wait until the host has saved the model and closed the run's database",
            );
          lockedMs += RETRY_DELAY_MS;
        } else if (!(error instanceof HelioError) || ++failures === SETTLE_ATTEMPTS) throw error;
        await wait(RETRY_DELAY_MS);
      }
  }

  /** Like {@link run}, but leaves the leases open for another process, or for `settlement`. @returns the deployment */
  async rent(): Promise<string> {
    const { budgetMicro, signal, say } = this.#options;
    let deployment = await this.#order(() => budgetMicro);
    await this.#attend(deployment);
    while (this.#state === 'lost' && !signal.aborted) {
      say('the market has dropped the order, after losing contact with this machine or being restored from a backup');
      const leftMicro = budgetMicro - this.#summary(deployment).billedMicro;
      if (leftMicro <= 0) break;
      deployment = await this.#order((fundsMicro) => Math.min(leftMicro, fundsMicro) || leftMicro);
      await this.#attend(deployment);
    }
    return deployment;
  }

  /**
   * Places the order, or resumes that of an earlier, killed process. Waits through an outage of the market.
   *
   * @param budgetOf the deployment's budget, given the account's available credits
   */
  async #order(budgetOf: (fundsMicro: number) => number): Promise<string> {
    const { client, wants, signal, say } = this.#options;
    for (;;)
      try {
        const { sentences } = await client.plan(wants);
        const { deployments, funds } = await client.mine();
        const before = deployments.find(
          ({ run, standing }) => run.id === this.#options.run.id && standing.state === 'active',
        );
        const budgetMicro = budgetOf(funds.availableMicro + (before?.availableMicro ?? 0));
        const deployment = before?.id ?? (await this.#deploy(budgetMicro));
        const missingMicro = budgetMicro - (before?.availableMicro ?? budgetMicro);
        if (missingMicro > 0) await client.send({ kind: 'deposit', deployment, amountMicro: missingMicro });
        say(
          `ordered ${count(wants.islands, 'island')} for at most ${formatCredits(budgetMicro)} credits. ${sentences.join(' ')}`,
        );
        this.#state = 'open';
        this.#version = undefined;
        return deployment;
      } catch (error) {
        if (!(error instanceof HelioError) || error.code !== 'HELIO-4002' || signal.aborted) throw error;
        await this.#backOff(error);
      }
  }

  /** Accepts bids and pays for work, until the run is over or the deployment has ended. */
  async #attend(deployment: string): Promise<void> {
    const { signal } = this.#options;
    const ended = new AbortController();
    const active = AbortSignal.any([signal, ended.signal]);
    const follow = async (): Promise<void> => {
      while (!active.aborted && this.#state === 'open') await this.#tolerateErrors(() => this.#next(deployment));
    };
    const watch = () => new HealthReporter(this.#options, this.#monitor).watch(() => this.#leases, active);
    await Promise.all([follow().finally(() => ended.abort()), watch()]).finally(() => ended.abort());
  }

  /** Follows the step checks of a closed deployment's work while the run goes on without it. */
  async #awaitVerification(): Promise<void> {
    const { signal } = this.#options;
    let isHeld = true;
    while (isHeld && !signal.aborted)
      await this.#tolerateErrors(async () => {
        const leases = await this.settlement.leases();
        await this.settlement.pay(leases);
        isHeld = leases.some(
          ({ verification, pendingMicro = 0 }) => verification?.method === 'steps' && pendingMicro > 0,
        );
        if (isHeld) await wait(RETRY_DELAY_MS, undefined, { signal }).catch(() => {});
      });
  }

  #deploy(budgetMicro: number): Promise<string> {
    const { client, run, wants, stands } = this.#options;
    return client.send({
      kind: 'deploy',
      run,
      depositMicro: budgetMicro,
      whenOverdrawn: 'pause',
      ...(this.#options.isCapped === true && { isCapped: true }),
      groups: [{ wants, biddingS: BIDDING_S, stands }],
    });
  }

  /** Logs market errors and backs off instead of throwing. Islands keep training during a market outage. */
  async #tolerateErrors(work: () => Promise<void>): Promise<void> {
    try {
      await work();
      if (this.#logged.delete('silence')) this.#options.say('the market is reachable again');
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      await this.#backOff(error);
    }
  }

  async #backOff(error: HelioError): Promise<void> {
    const { signal, say, onStuck } = this.#options;
    const { what, code } = error;
    this.#repeats = this.#logged.get('silence') === what ? this.#repeats + 1 : 1;
    if (this.#repeats === 1) say(`${what} Retrying`);
    if (this.#repeats === STUCK_AFTER && code !== 'HELIO-4002') onStuck?.(error);
    this.#logged.set('silence', what);
    await wait(RETRY_DELAY_MS, undefined, { signal }).catch(() => {});
  }

  async #next(deployment: string): Promise<void> {
    const { client, signal } = this.#options;
    const mine = await client.news(this.#bids.isComparing ? undefined : this.#version, signal);
    if (mine === undefined) return;
    await this.#follow(deployment, mine);
    // Record the market's state version only on success, so that a failed update is retried.
    this.#version = mine.version;
  }

  async #follow(deployment: string, mine: ParticipantView): Promise<void> {
    const { client, isOutdated, watchesBudget } = this.#options;
    this.#publish(deployment, mine);
    const leases = mine.leases.filter((lease) => lease.deployment === deployment);
    this.#leases = leases;
    for (const lease of leases) {
      this.#history.set(lease.id, lease);
      this.#logStatus(`lease ${lease.id}`, lease);
      if (lease.standing.reason === 'replaced') this.#monitor.noteReplaced(lease, performance.now() / 1000);
      // The stall has reopened the order, so the provider bids again and gets a new invitation.
      if (
        lease.standing.state === 'active' &&
        isStalled(lease) &&
        lease.health?.state !== 'paused' &&
        isOutdated?.(lease)
      )
        await client.send({ kind: 'close-lease', lease: lease.id });
    }
    for (const order of mine.orders) {
      if (order.deployment !== deployment) continue;
      this.#hasMatched ||= order.standing.reason === 'waits-for-bids';
      if (order.standing.state === 'open')
        this.#forecast = order.standing.reason === 'nobody-fits' ? order.standing.next?.what : undefined;
      if (WAITING_ORDER.has(order.standing.reason)) this.#logStatus(`order ${order.id}`, order);
      else this.#logged.delete(`order ${order.id}`);
      if (order.standing.state !== 'open') this.#bids.forget(order.id);
    }
    const own = mine.deployments.find(({ id }) => id === deployment);
    if (own === undefined || own.standing.reason === 'tenant-silent') this.#state = 'lost';
    else if (own.standing.state === 'closed') this.#state = 'closed';
    const warnings = watchesBudget === true ? [] : ['overdrawn', 'credits-low'];
    if (own !== undefined && (this.#state === 'closed' || warnings.includes(own.standing.reason)))
      this.#logStatus('deployment', own);
    const ofRun = await this.settlement.leases(mine);
    const excluded = new Set(
      ofRun.flatMap((lease) => (this.settlement.isRejected(lease) || isSuspended(lease) ? [lease.provider] : [])),
    );
    for (const order of mine.orders)
      if (order.deployment === deployment && order.standing.state === 'open')
        await this.#bids.decide(
          order,
          mine.bids.filter((bid) => bid.order === order.id && !excluded.has(bid.provider)),
          leases,
        );
    this.#logObstacle(deployment, mine);
    await this.settlement.pay(ofRun);
    // Report the energy of closed leases now, not at the end of the run.
    await this.settlement.reportEnergy(
      leases.filter((lease) => lease.standing.state === 'closed' && !this.settlement.hasReportedEnergy(lease)),
    );
    if (this.#bids.isComparing) await wait(RETRY_DELAY_MS / 10);
  }

  #publish(deployment: string, mine: ParticipantView): void {
    this.#options.onNews?.(deployment, withWaitExplained(mine, deployment, this.#bids.obstacle));
  }

  #logObstacle(deployment: string, mine: ParticipantView): void {
    const { obstacle } = this.#bids;
    const sentence = obstacle === undefined ? '' : `${obstacle.what} ${obstacle.remedy}`;
    if ((this.#logged.get('obstacle') ?? '') === sentence) return;
    this.#logged.set('obstacle', sentence);
    if (sentence !== '') this.#options.say(sentence);
    this.#publish(deployment, mine);
  }

  #logStatus(what: string, { standing }: Pick<LeaseView, 'standing'>): void {
    if (this.#logged.get(what) === standing.reason) return;
    this.#logged.set(what, standing.reason);
    const fix = standing.fix === null || this.#options.hidesCommands ? '' : ` Try: ${standing.fix}`;
    const inS = (standing.next?.atS ?? 0) - this.#options.client.nowS();
    const next = `${sanitized(standing.next?.what ?? '')}${inS > 0 ? ` (in ${duration(inS)})` : ''}`;
    this.#options.say(`${what}: ${standing.reason.replaceAll('-', ' ')}. ${next}${fix}`);
  }

  async #conclude(deployment: string): Promise<RentalSummary> {
    const mine = await this.#options.client.mine();
    this.#publish(deployment, mine);
    for (const lease of mine.leases) if (lease.deployment === deployment) this.#history.set(lease.id, lease);
    if (this.#state === 'closed' && this.#history.size === 0) {
      const { what, remedy } = this.#bids.obstacle ?? (this.#hasMatched ? NO_BID : NO_OFFER);
      const forecast = this.#forecast === undefined ? '' : ` ${sanitized(this.#forecast)}`;
      throw new HelioError('HELIO-7006', `${what}${forecast} The order's credits were refunded.`, remedy);
    }
    return this.#summary(deployment);
  }

  #summary(deployment: string): RentalSummary {
    const leases = [...this.#history.values()];
    return {
      deployment,
      leases: leases.map((lease) => Object.fromEntries(SUMMARY_KEYS.map((key) => [key, lease[key]])) as LeaseSummary),
      tokens: leases.reduce((sum, { tokens }) => sum + tokens, 0),
      billedMicro: leases.reduce((sum, { billedMicro }) => sum + billedMicro, 0),
    };
  }
}
