import { randomUUID } from 'node:crypto';
import { closeDeployment } from '../../market/core/handlers/closing.ts';
import { debtOf, escrowOf, fundsOf } from '../../market/core/ledger/accounts.ts';
import { accountOf, availableMicro } from '../../market/core/ledger/ledger.ts';
import { MICRO } from '../../market/core/ledger/money.ts';
import { isContested, type Market } from '../../market/core/model/state.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { HelioError } from '../../util/errors.ts';
import { JOB_STAGES, type JobRecord } from './job-record.ts';
import type { JobStore } from './job-store.ts';

/** On a server that is free of charge, jobs are paid from a pool, so that the ledger still shows who contributed what. */
const POOL_MICRO = 1e9 * MICRO;
export const FREE_BUDGET_MICRO = 1e5 * MICRO;
/** Late receipts can change an ended job's account for this long, and open payments for longer. */
export const SETTLEMENT_S = 3 * 86_400;

/** The change of a job that records a transfer into its account, or out of it if the amount is negative. */
export const transferOf = ({ id }: Pick<JobRecord, 'id'>, amountMicro: number): Pick<JobRecord, 'pendingTransfer'> => ({
  pendingTransfer:
    amountMicro === 0
      ? null
      : { reference: `${amountMicro > 0 ? 'budget' : 'refund'} of ${id} ${randomUUID().slice(0, 8)}`, amountMicro },
});

/** The credits that the job may still take from its payer. */
const unfundedMicro = ({ budgetMicro, fundedMicro }: JobRecord): number =>
  Math.max(0, (budgetMicro ?? Number.POSITIVE_INFINITY) - fundedMicro);

/** Moves credits between tenants and their jobs. Each transfer happens exactly once, wherever the process is killed. */
export class Budgets {
  readonly #market: MarketHost;
  readonly #jobs: JobStore;

  constructor(market: MarketHost, jobs: JobStore) {
    this.#market = market;
    this.#jobs = jobs;
  }

  available(account: string): Promise<number> {
    return this.#market.look((market) => availableMicro(market, fundsOf(account)));
  }

  async grant(account: string, amountMicro: number, reference: string): Promise<void> {
    await this.#market.operate({ kind: 'top-up', account, amountMicro, reference }, randomUUID());
  }

  /** Only the first call has an effect. */
  fillPool(pool: string): Promise<void> {
    return this.grant(pool, POOL_MICRO, 'the pool of free jobs');
  }

  /** Makes the job's pending transfer, if it has one. @throws HelioError HELIO-7003 if the credits are missing */
  async complete(job: JobRecord): Promise<JobRecord> {
    const { id, pendingTransfer, account, payer } = job;
    if (pendingTransfer === null) return job;
    const { reference, amountMicro } = pendingTransfer;
    const [from, to] = amountMicro > 0 ? [payer, account] : [account, payer];
    const end = (movedMicro: number): Promise<JobRecord> =>
      this.#jobs.update(id, (now) =>
        now.pendingTransfer?.reference === reference
          ? { pendingTransfer: null, fundedMicro: now.fundedMicro + movedMicro }
          : undefined,
      );
    try {
      const command = { kind: 'transfer', from, to, amountMicro: Math.abs(amountMicro), reference } as const;
      await this.#market.operate(command, randomUUID());
    } catch (error) {
      if (error instanceof HelioError && error.code === 'HELIO-7003') await end(0);
      throw error;
    }
    return end(amountMicro);
  }

  /** Brings `spentMicro` up to date. It includes payments that are pending, but none that the job has objected to. */
  async withSpending(job: JobRecord): Promise<JobRecord> {
    if (job.pendingTransfer !== null) return job;
    const { fundsMicro, escrowMicro, withheldMicro, owedMicro } = await this.#balance(job);
    const billedMicro = job.fundedMicro - fundsMicro - escrowMicro - withheldMicro + owedMicro;
    return { ...job, spentMicro: Math.max(0, Math.min(billedMicro, job.fundedMicro + unfundedMicro(job))) };
  }

  /** A tenant's credits that its jobs hold: unspent budgets, and what ended jobs have withheld from providers. */
  async reserved(tenant: string): Promise<number> {
    const jobs = await this.#jobs.inStages(JOB_STAGES, tenant);
    const open = jobs.filter(({ stage, settleAtS }) => stage !== 'ended' || settleAtS !== null);
    const paid = await Promise.all(open.filter((job) => job.budgetMicro !== null).map((job) => this.withSpending(job)));
    return paid.reduce((sum, { fundedMicro, spentMicro }) => sum + Math.max(0, fundedMicro - spentMicro), 0);
  }

  /** Whether a payment of the job awaits verification or a dispute. */
  hasOpenPayments({ account }: JobRecord): Promise<boolean> {
    return this.#market.look(({ payments }) => payments.of(account).some(({ life }) => life.state !== 'closed'));
  }

  /**
   * Refunds the rest of the budget, or pays late bills within it. A debt beyond it waits for an extension. Withheld pay
   * stays reserved, also if it was billed after the escrow had closed, because its provider may win the dispute.
   */
  async settle(unsettled: JobRecord): Promise<JobRecord> {
    const job = await this.complete(unsettled);
    await this.#closeDeployments(job);
    const { fundsMicro, owedMicro, uncoveredMicro } = await this.#balance(job);
    const amountMicro = Math.min(
      owedMicro + uncoveredMicro - fundsMicro,
      unfundedMicro(job),
      await this.available(job.payer),
    );
    const settled = await this.complete(await this.#jobs.update(job.id, () => transferOf(job, amountMicro)));
    const { spentMicro } = await this.withSpending(settled);
    return this.#jobs.update(job.id, () => ({ spentMicro }));
  }

  /** A settlement that failed has left the job's leases open, and its budget in escrow. */
  async #closeDeployments({ account }: JobRecord): Promise<void> {
    const openIn = ({ deployments }: Market) => deployments.of(account).filter(({ life }) => life.state !== 'closed');
    if ((await this.#market.look(openIn)).length === 0) return;
    await this.#market.administer((context) => {
      for (const deployment of openIn(context.market)) closeDeployment(context, deployment, 'run-is-over');
    });
  }

  #balance({ account }: JobRecord) {
    return this.#market.look((market) => {
      const debt = accountOf(market, debtOf(account));
      const contested = market.payments.of(account).filter(isContested);
      const uncoveredMicro = contested.reduce((sum, { owedMicro }) => sum + owedMicro, 0);
      return {
        fundsMicro: availableMicro(market, fundsOf(account)),
        escrowMicro: market.deployments
          .of(account)
          .reduce((sum, { id }) => sum + availableMicro(market, escrowOf(id)), 0),
        withheldMicro: contested.reduce((sum, { coveredMicro }) => sum + coveredMicro, 0),
        uncoveredMicro,
        owedMicro: debt.heldMicro - debt.balanceMicro - uncoveredMicro,
      };
    });
  }
}
