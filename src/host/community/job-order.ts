import { setTimeout as sleep } from 'node:timers/promises';
import type { SignedReceipt } from '../../coordinator/store/receipts.ts';
import { isAffordable } from '../../market/agents/bid-text.ts';
import type { MarketClient } from '../../market/agents/market-client.ts';
import type { TenantOptions } from '../../market/agents/tenant/options.ts';
import { wantsFor } from '../../market/agents/tenant/requirements.ts';
import type { OrderRequirements } from '../../market/core/model/terms.ts';
import type { BidView, LeaseView, ParticipantView } from '../../market/server/schema.ts';
import { type Identity, identityFromPem } from '../../protocol/identity.ts';
import { islandsOfLease } from '../../run/market/invitations.ts';
import type { RunSource } from '../../run/views/run-source.ts';
import { HelioError } from '../../util/errors.ts';
import { type HandOverRun, JobMover } from './job-mover.ts';
import type { JobRecord } from './job-record.ts';
import { providersOf } from './placement.ts';

const RETRY_MS = 5_000;
/** How long a job waits for a cheaper bid after one that it could not afford. */
const CHEAPER_BID_MS = 60_000;

/** Runs a tenant's agent for the run in `folder`, until its deployment closes or the signal aborts. */
export type Rent = (
  folder: string,
  wants: OrderRequirements,
  options: Pick<
    TenantOptions,
    'client' | 'budgetMicro' | 'accepts' | 'canAfford' | 'stands' | 'prefer' | 'receipts' | 'say' | 'signal'
  >,
) => Promise<unknown>;

export interface OrderOptions {
  readonly rent: Rent;
  readonly connect: (identity: Identity) => Promise<MarketClient>;
  readonly say: (sentence: string) => void;
  /** Called for an error that a new order would meet again. */
  readonly onError: (error: unknown) => void;
}

const activeIn = ({ deployments }: ParticipantView) => deployments.find(({ standing }) => standing.state === 'active');
const remainingMicro = (mine: ParticipantView): number =>
  mine.funds.availableMicro + (activeIn(mine)?.availableMicro ?? 0);

/** Whether a lease has islands in the run, and all of them generate rollouts. */
function isForRollouts(source: RunSource, lease: LeaseView): boolean {
  const islands = islandsOfLease(source.islands(), lease);
  return islands.length > 0 && islands.every(({ machine }) => machine?.role === 'rollout');
}

function handOverOf(source: RunSource): HandOverRun | undefined {
  // A rollout island has no state. A learner's successor gets its role only if it joins after the learner has left.
  if (source.job.rl !== undefined)
    return { limit() {}, async relieve() {}, recall() {}, mayOverlap: (lease) => isForRollouts(source, lease) };
  const control = source.live?.handOver;
  const namesOf = (lease: LeaseView): string[] => islandsOfLease(source.islands(), lease).map(({ island }) => island);
  return (
    control && {
      limit: control.limit,
      relieve: async (lease) => void (await Promise.all(namesOf(lease).map(control.relieve))),
      recall: (lease) => namesOf(lease).forEach(control.recall),
      mayOverlap: () => true,
    }
  );
}

/**
 * Keeps an order on the market while a job runs. It resumes the deployment of a killed process, and replaces one that
 * the market has closed. Either way it can spend only what is left in the job's account.
 */
export class JobOrder {
  readonly ended: Promise<void>;
  readonly #stop = new AbortController();
  #client: MarketClient | undefined;
  readonly #source: RunSource;
  #receipts: readonly SignedReceipt[] = [];
  /** Undefined unless the scheduler chooses the job's providers. */
  readonly #mover: JobMover | undefined;
  #leftMicro = 0;
  #leases: readonly LeaseView[] = [];
  /** Since when every bid has been too expensive for the remaining budget. */
  #unaffordableMs: number | undefined;

  constructor(job: JobRecord, source: RunSource, options: OrderOptions) {
    this.#source = source;
    this.#mover = job.placeable && new JobMover(providersOf(job), handOverOf(source), this.#stop.signal);
    this.ended = this.#keepOrdering(job, source, options).catch(options.onError);
  }

  /** As of the last budget check. Undefined unless the run is reinforcement learning. */
  get rolloutProviders(): readonly string[] | undefined {
    if (this.#source.job.rl === undefined) return undefined;
    return [...Map.groupBy(this.#leases, ({ provider }) => provider)]
      .filter(([, leases]) => leases.every((lease) => isForRollouts(this.#source, lease)))
      .map(([provider]) => provider);
  }

  /** Follows the scheduler's latest decision. */
  async follow(job: JobRecord): Promise<void> {
    if (this.#client !== undefined) await this.#mover?.follow(providersOf(job), this.#client);
  }

  /** The run's store closes when the run ends, so its last receipts are kept for the final payments. */
  async readReceipts(): Promise<readonly SignedReceipt[]> {
    this.#receipts = (await this.#source.live?.store.receipts(null).catch(() => undefined)) ?? this.#receipts;
    return this.#receipts;
  }

  /** Pays for the merged work, and ends the leases. */
  close(): Promise<void> {
    this.#stop.abort();
    return this.ended;
  }

  /**
   * Moves added credits into escrow.
   * @returns whether the job must stop: its budget pays for no merge or bid. False while the market is unreachable.
   */
  async checkBudget(leftShare: number, fundedMicro: number): Promise<boolean> {
    const client = this.#client;
    const mine = await client?.mine().catch(() => undefined);
    if (client === undefined || mine === undefined) return false;
    const [deployment, amountMicro] = [activeIn(mine)?.id, mine.funds.availableMicro];
    if (deployment !== undefined && amountMicro > 0)
      await client.send({ kind: 'deposit', deployment, amountMicro }).catch(() => {});
    const leftMicro = remainingMicro(mine);
    this.#leases = mine.leases.filter(({ standing }) => standing.state !== 'closed');
    if (this.#leases.length > 0 || leftMicro > this.#leftMicro || this.#mover?.providers.length === 0)
      this.#unaffordableMs = undefined;
    this.#leftMicro = leftMicro;
    if (performance.now() - (this.#unaffordableMs ?? Number.POSITIVE_INFINITY) > CHEAPER_BID_MS) return true;
    const lastPayments = this.#leases.map(({ id }) => mine.payments.find(({ lease }) => lease === id));
    const nextMicro = lastPayments.reduce((sum, payment) => sum + (payment?.coveredMicro ?? 0), 0);
    const restMicro = ((fundedMicro - leftMicro) * leftShare) / Math.max(1e-9, 1 - leftShare);
    return leftShare > 0 && (leftMicro === 0 || leftMicro < Math.min(nextMicro, restMicro));
  }

  /** A job that needs less than the usual minimum of training can afford a bid that pays for the rest. */
  #canAfford(bid: BidView, tokensLeft: number): boolean {
    const isEnough = isAffordable(bid, this.#leftMicro) || (tokensLeft * bid.perMTokensMicro) / 1e6 <= this.#leftMicro;
    this.#unaffordableMs = isEnough ? undefined : (this.#unaffordableMs ?? performance.now());
    return isEnough;
  }

  async #keepOrdering(
    { keyPem, plan }: JobRecord,
    source: RunSource,
    { rent, connect, say }: OrderOptions,
  ): Promise<void> {
    const { signal } = this.#stop;
    const identity = await identityFromPem(keyPem);
    let lastError = '';
    while (!signal.aborted) {
      try {
        this.#client ??= await connect(identity);
        const client = this.#client;
        const budgetMicro = remainingMicro(await client.mine());
        this.#leftMicro = budgetMicro;
        const { job, folder, parameters } = source;
        const progress = { done: source.now().runStep / job.stop.steps, others: 0 };
        const providers = this.#mover?.providers;
        const assigned = providers && { providers: [...providers], islands: Math.max(1, providers.length) };
        const wants = {
          ...wantsFor(job, plan!.order.islands, parameters, {}, progress),
          workload: plan!.order.workload,
          ...assigned,
        };
        const canAfford = (bid: BidView): boolean =>
          this.#canAfford(bid, plan!.tokens * (1 - source.now().runStep / job.stop.steps));
        const terms = { client, budgetMicro, canAfford, accepts: true, stands: true, prefer: job.market?.prefer };
        if (budgetMicro > 0 && !signal.aborted)
          await rent(folder, wants, { ...terms, receipts: () => this.readReceipts(), say, signal });
      } catch (error) {
        if (!(error instanceof HelioError)) throw error;
        if (error.what !== lastError && !signal.aborted) say(`${error.what} The server orders again.`);
        lastError = error.what;
      }
      await sleep(RETRY_MS, undefined, { signal }).catch(() => {});
    }
  }
}
