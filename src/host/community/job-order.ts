import { setTimeout as sleep } from 'node:timers/promises';
import { RUN_VERIFIES } from '../../coordinator/api/verification-status.ts';
import { BudgetGuard } from '../../coordinator/run/market/budget-guard.ts';
import { islandsOfLease } from '../../coordinator/run/market/invitations.ts';
import { type Coordinator, Rental } from '../../coordinator/run/market/rental.ts';
import { findingsIn } from '../../coordinator/run/verification/findings-file.ts';
import type { RunSource } from '../../coordinator/run/views/run-source.ts';
import { type Identity, identityFromPem } from '../../exchange/protocol/identity.ts';
import type { MarketClient } from '../../market/agents/market-client.ts';
import { wantsFor } from '../../market/agents/tenant/requirements.ts';
import { STUCK_AFTER } from '../../market/agents/tenant/tenant.ts';
import type { BidView, LeaseView, ParticipantView } from '../../market/server/schema.ts';
import { HelioError } from '../../util/errors.ts';
import { type HandOverRun, JobMover } from './job-mover.ts';
import type { JobRecord } from './job-record.ts';
import { type MachineNames, withNamesOf } from './machine-names.ts';
import { providersOf } from './placement.ts';

const RETRY_MS = 5_000;
/** The checks of a small job end within this time, and the last challenges have been drawn by then. */
const VERIFYING_GRACE_MS = 2_000;

export interface OrderOptions {
  readonly coordinator: Coordinator;
  readonly connect: (identity: Identity) => Promise<MarketClient>;
  readonly say: (sentence: string) => void;
  /** Like `say`, for what the tenant should act on. */
  readonly warn: (sentence: string) => void;
  /** Tells the operator of an error that keeps a running job from ordering or paying. */
  readonly onStuck?: (error: HelioError) => void;
  readonly onNames: (names: MachineNames) => void;
}

const activeIn = ({ deployments }: ParticipantView) => deployments.find(({ standing }) => standing.state === 'active');
const remainingMicro = (mine: ParticipantView): number =>
  mine.funds.availableMicro + (activeIn(mine)?.availableMicro ?? 0);

/** Whether a lease has islands in the run, and all of them generate rollouts. */
function isForRollouts(source: RunSource, lease: LeaseView): boolean {
  const islands = islandsOfLease(source.islands(), lease);
  return islands.length > 0 && islands.every(({ machine }) => machine?.role === 'rollout');
}

/** An island whose whole rounds are verified has no `method`, and may still be uploading its optimizer state. */
function owesAnswer(folder: string, { keys }: LeaseView): boolean {
  const { islands } = findingsIn(folder);
  return keys.some((key) => {
    const finding = islands[key];
    return finding?.method === undefined || finding.account?.open.some(({ isAnswered }) => !isAnswered) === true;
  });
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
      relieve: async (lease, inPlace) =>
        void (await Promise.all(namesOf(lease).map((name) => control.relieve(name, inPlace)))),
      isStateAway: control.isStateAway,
      recall: (lease) => namesOf(lease).forEach(control.recall),
      mayOverlap: () => true,
    }
  );
}

/**
 * Keeps an order on the market while a job runs. It resumes the deployment of an earlier process, and replaces one that
 * the market has closed. Either way it can spend only what is left in the job's account.
 */
export class JobOrder {
  readonly ended: Promise<void>;
  machineNames: MachineNames;
  readonly #stop = new AbortController();
  #client: MarketClient | undefined;
  readonly #source: RunSource;
  #rental: Rental | undefined;
  readonly #budget: BudgetGuard;
  readonly #mover: JobMover;
  #leases: readonly LeaseView[] = [];
  #verifyingSinceMs: number | undefined;

  /** @param onError receives an error that a new order would meet again */
  constructor(job: JobRecord, source: RunSource, options: OrderOptions, onError: (error: unknown) => void) {
    this.#budget = new BudgetGuard(job.plan!, source, options.warn);
    this.#source = source;
    this.machineNames = job.machineNames ?? {};
    this.#mover = new JobMover(providersOf(job), handOverOf(source), this.#stop.signal);
    this.ended = this.#keepOrdering(job, source, options).catch(onError);
  }

  /** As of the last budget check. Undefined unless the run is reinforcement learning. */
  get rolloutProviders(): readonly string[] | undefined {
    if (this.#source.job.rl === undefined) return undefined;
    return [...Map.groupBy(this.#leases, ({ provider }) => provider)]
      .filter(([, leases]) => leases.every((lease) => isForRollouts(this.#source, lease)))
      .map(([provider]) => provider);
  }

  /**
   * Follows the scheduler's latest decision. The last checks can take hours, so during them the job keeps only the
   * machines that owe an answer. It rents again if a check fails.
   */
  async follow(job: JobRecord): Promise<void> {
    const isVerifying = this.#source.now().standing.reason === RUN_VERIFIES;
    this.#verifyingSinceMs = isVerifying ? (this.#verifyingSinceMs ?? performance.now()) : undefined;
    if (this.#client === undefined) return;
    if (this.#verifyingSinceMs === undefined)
      return job.placement && this.#mover.follow(providersOf(job), this.#client, job.placement.pausedOn);
    if (performance.now() >= this.#verifyingSinceMs + VERIFYING_GRACE_MS)
      await this.#mover.keepOnly((lease) => owesAnswer(this.#source.folder, lease), this.#client);
  }

  /** Stops attending to the order. Its leases stay open, so that their islands keep their rounds through a restart. */
  detach(): Promise<void> {
    this.#stop.abort();
    return this.ended;
  }

  /** Frees the machines of a run that has finished, while its model is still being saved. `settleJob` pays them. */
  async release(): Promise<void> {
    await this.detach();
    await this.#rental?.settlement.release().catch((error: unknown) => {
      // The run's store may be closing. `settleJob` releases them too.
      if (!(error instanceof HelioError)) throw error;
    });
  }

  /**
   * Moves added credits into escrow.
   * @returns whether the job must stop: its budget pays for no further round. False while the market is unreachable.
   */
  async checkBudget(): Promise<boolean> {
    const client = this.#client;
    const mine = await client?.mine().catch(() => undefined);
    if (client === undefined || mine === undefined) return false;
    const [deployment, amountMicro] = [activeIn(mine)?.id, mine.funds.availableMicro];
    if (deployment !== undefined && amountMicro > 0)
      await client.send({ kind: 'deposit', deployment, amountMicro }).catch(() => {});
    this.#leases = mine.leases.filter(({ standing }) => standing.state !== 'closed');
    return this.#budget.isExhausted(remainingMicro(mine), mine.leases, this.#rental?.settlement, this.#mover.providers);
  }

  async #keepOrdering(
    { keyPem, plan }: JobRecord,
    source: RunSource,
    { coordinator, connect, say, onNames, onStuck }: OrderOptions,
  ): Promise<void> {
    const { signal } = this.#stop;
    const identity = await identityFromPem(keyPem);
    let [lastError, repeats] = ['', 0];
    const onNews = (_: string, { leases }: ParticipantView): void => {
      const before = this.machineNames;
      this.machineNames = withNamesOf(leases, before);
      if (this.machineNames !== before) onNames(this.machineNames);
    };
    while (!signal.aborted) {
      try {
        this.#client ??= await connect(identity);
        const client = this.#client;
        const mine = await client.mine();
        const budgetMicro = remainingMicro(mine);
        this.#budget.leftMicro = budgetMicro;
        const { job, folder, parameters } = source;
        const progress = { done: source.now().runStep / job.stop.steps, others: 0 };
        const { providers } = this.#mover;
        const assigned = { hours: undefined, providers: [...providers], islands: Math.max(1, providers.length) };
        const wants = {
          ...wantsFor(job, plan!.order.islands, parameters, {}, progress),
          workload: plan!.order.workload,
          ...assigned,
        };
        const canAfford = (bid: BidView): boolean => this.#budget.canAfford(bid);
        // The agent's commands need the order's key, which the tenant does not have.
        const terms = {
          hidesCommands: true,
          client,
          wants,
          budgetMicro,
          canAfford,
          prefer: job.market?.prefer,
          say,
          signal,
          onNews,
          onStuck,
        };
        // The last checks need only the islands that did the work.
        const needsIslands = activeIn(mine) !== undefined || source.now().standing.reason !== RUN_VERIFIES;
        if (budgetMicro > 0 && needsIslands && !signal.aborted) {
          this.#rental = await Rental.open(folder, coordinator, {
            ...terms,
            accepts: true,
            stands: true,
            watchesBudget: true,
          });
          await this.#rental.rent();
        }
      } catch (error) {
        if (!(error instanceof HelioError)) throw error;
        repeats = error.what === lastError ? repeats + 1 : 1;
        if (repeats === 1 && !signal.aborted) say(`${error.what} The server orders again.`);
        if (repeats === STUCK_AFTER && error.code !== 'HELIO-4002') onStuck?.(error);
        lastError = error.what;
      }
      await sleep(RETRY_MS, undefined, { signal }).catch(() => {});
    }
  }
}
