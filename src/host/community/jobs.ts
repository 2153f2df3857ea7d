import { setTimeout as sleep } from 'node:timers/promises';
import {
  type HostedJob,
  type JobEvents,
  type JobExtension,
  type JobList,
  type JobRequest,
  MAX_DEADLINE_S,
} from '../../api/schemas/community.ts';
import { newIdentity } from '../../exchange/protocol/identity.ts';
import { formatCredits, parseCredits } from '../../market/core/ledger/money.ts';
import { type ErrorCode, HelioError } from '../../util/errors.ts';
import { integer } from '../../util/format.ts';
import { displayNameOf } from '../user-input/person-names.ts';
import { forOperator } from './attention.ts';
import { orTimeout } from './background.ts';
import { transferOf } from './budgets.ts';
import { hasEnded, hasRunOut, type JobRecord, NO_PROGRESS, newJobId, viewOf } from './job-record.ts';
import { noSuchJobError } from './job-store.ts';
import { requireResultQuota } from './resource-quotas.ts';
import type { Scheduler } from './scheduler.ts';
import type { Services } from './services.ts';
import { keepSpending } from './sweep-trials.ts';
import type { Tenant } from './tenants.ts';

const DAY_S = 86_400;
export const DEFAULT_DEADLINE_S = 14 * DAY_S;
/** How long a request waits for background work. Reverse proxies give up after 60 s by default. */
export const RESPONSE_MS = 20_000;
const POLL_MS = 50;

const nowS = (): number => Date.now() / 1000;

/** The tenants' operations on jobs. `caller` is a tenant's ID, or null for the operator, who may access every job. */
export class Jobs {
  readonly #services: Services;
  readonly #scheduler: Scheduler;
  /** The account that pays for jobs if they are free of charge. */
  readonly #pool: string | undefined;

  constructor(services: Services, scheduler: Scheduler, pool: string | undefined) {
    this.#services = services;
    this.#scheduler = scheduler;
    this.#pool = pool;
  }

  /** @throws HelioError the run file's error; HELIO-7003 without enough credits; HELIO-1006 at a quota */
  async submit(caller: string, request: JobRequest): Promise<HostedJob> {
    const { store, tenants, files } = this.#services;
    const { reader } = await files.of(await tenants.get(caller));
    await reader.call('checkTenantFile', [request.file]);
    const { job, isNew } = await this.#scheduler.byTenant.run(caller, async () => {
      const earlier = request.key === undefined ? undefined : await store.withKey(caller, request.key);
      if (earlier !== undefined) requireSameLimits([earlier], request);
      return { job: earlier ?? (await this.#add(caller, request)), isNew: earlier === undefined };
    });
    if (isNew) await orTimeout(this.#scheduler.validate(job), RESPONSE_MS);
    const { plan, outcome } = await this.#own(caller, job.id);
    if (!isNew || plan !== null || outcome?.error === undefined) return this.get(caller, job.id);
    // The caller is still here to receive the error, so no failed job is left behind.
    await this.#until(job.id, hasEnded);
    await store.erase(job.id);
    throw new HelioError(outcome.error.code as ErrorCode, outcome.error.what, outcome.error.remedy);
  }

  async #add(caller: string, request: JobRequest): Promise<JobRecord> {
    const job = await this.draft(caller, request);
    await this.#services.store.add(job, request.file, request.key ?? null);
    return this.#scheduler.budgets.complete(job);
  }

  /** Checks a request for `jobs` jobs, and returns a record with its whole budget. The caller holds the tenant's lock. */
  async draft(caller: string, request: JobRequest, jobs = 1): Promise<JobRecord> {
    const { store, tenants, files, disk } = this.#services;
    const tenant = await tenants.get(caller);
    await disk.requireSpace();
    requireResultQuota(await disk.resultBytesOf(caller), tenant.quotas);
    if ((await store.count(caller)) + jobs > tenant.quotas.jobs)
      throw new HelioError(
        'HELIO-1006',
        `Your quota of ${integer(tenant.quotas.jobs)} jobs ${jobs === 1 ? 'is used' : `has no room for ${jobs} trials`}.`,
        "Delete jobs that have ended, or ask the server's operator for a larger quota.",
      );
    if (this.#pool === undefined && request.budget === undefined)
      throw new HelioError(
        'HELIO-1001',
        'The job has no budget.',
        'Give its maximum cost in credits. A quote suggests one.',
      );
    const budgetMicro = this.#pool === undefined ? parseCredits(request.budget!) : null;
    if (budgetMicro !== null) await this.#requireCredits(tenant, budgetMicro);
    const [id, key] = [newJobId(caller), await newIdentity()];
    return {
      id,
      tenant: caller,
      name: request.name,
      sharesName: request.sharesName,
      metadata: request.metadata ?? {},
      from: (await files.of(tenant)).storedFrom(request.from),
      stage: 'validating',
      createdMs: Date.now(),
      startedAtS: null,
      endedAtS: null,
      deadlineS: checkedDeadline(request.deadlineS),
      hasDeadline: request.deadlineS !== undefined,
      timeZone: request.timeZone,
      settleAtS: null,
      plan: null,
      progress: NO_PROGRESS,
      outcome: null,
      keyPem: key.pem,
      account: key.publicKey,
      payer: this.#pool ?? tenant.account,
      budgetMicro,
      fundedMicro: 0,
      spentMicro: 0,
      // A free job is funded when it starts.
      ...transferOf({ id }, budgetMicro ?? 0),
      countedTokens: 0,
      host: '',
      assignedAtS: 0,
      needsStart: false,
      attempts: 0,
    };
  }

  async #requireCredits({ account }: Tenant, amountMicro: number): Promise<void> {
    const availableMicro = await this.#scheduler.budgets.available(account);
    if (availableMicro < amountMicro)
      throw new HelioError(
        'HELIO-7003',
        `The job needs ${formatCredits(amountMicro)} credits, and you have ${formatCredits(availableMicro)}.`,
        "Lower the budget, or ask the server's operator for more credits.",
      );
  }

  async list(caller: string | null, { after, limit }: { after?: string | undefined; limit: number }): Promise<JobList> {
    const { store, tenants } = this.#services;
    const page = await store.page(caller, after === undefined ? undefined : await this.#own(caller, after), limit + 1);
    const owners = new Map(
      (caller === null ? await tenants.all() : [await tenants.get(caller)]).map((each) => [each.id, each]),
    );
    const jobs = await Promise.all(
      page.slice(0, limit).map((job) => this.#view(job, owners.get(job.tenant) ?? { name: '' })),
    );
    return { jobs, hasMore: page.length > limit };
  }

  /** The unfinished jobs of one tenant or of all, as the operator sees them. Oldest first. */
  async unfinished(of?: string): Promise<HostedJob[]> {
    const { store, tenants } = this.#services;
    const jobs = await store.inStages(['validating', 'queued', 'running', 'ending'], of);
    return Promise.all(
      jobs.map(async (job) => {
        const tenant = await tenants.get(job.tenant);
        return forOperator(await this.#view(job, tenant), job, tenant);
      }),
    );
  }

  /** The jobs that have ended, and whose accounts may still change. */
  async settling(): Promise<readonly JobRecord[]> {
    return (await this.#services.store.due(Number.MAX_SAFE_INTEGER)).filter(({ stage }) => stage === 'ended');
  }

  async get(caller: string | null, id: string): Promise<HostedJob> {
    const job = await this.#own(caller, id);
    const view = await this.#view(job, await this.#services.tenants.get(job.tenant));
    return { ...view, endsAtS: await this.#scheduler.endOf(job) };
  }

  async file(caller: string | null, id: string): Promise<string> {
    await this.#own(caller, id);
    return this.#services.store.fileOf(id);
  }

  async events(
    caller: string | null,
    id: string,
    { after, limit }: { after: number; limit: number },
  ): Promise<JobEvents> {
    await this.#own(caller, id);
    return this.#services.store.events(id, after, limit);
  }

  /** Stops a job and keeps its model. Does nothing to a job that has ended. */
  async cancel(caller: string | null, id: string): Promise<HostedJob> {
    const found = await this.#own(caller, id);
    if (found.outcome === null && !hasEnded(found))
      await this.#services.store.log(
        id,
        'info',
        `${caller === null ? "The server's operator" : 'The tenant'} cancelled the job.`,
      );
    const { stage } = await this.#services.store.update(id, (job) =>
      job.outcome !== null || hasEnded(job)
        ? undefined
        : {
            outcome: { state: 'cancelled', reason: 'cancelled' },
            stage: job.stage === 'running' ? 'running' : 'ending',
          },
    );
    this.#services.wake();
    if (stage === 'ending') await this.#until(id, hasEnded);
    return this.get(caller, id);
  }

  /** Adds steps, credits or time. An ended job is queued again, and continues from its last checkpoint. */
  async extend(caller: string | null, id: string, extension: JobExtension): Promise<HostedJob> {
    const { store, tenants, files, wake } = this.#services;
    const { budgets, byTenant } = this.#scheduler;
    const { tenant } = await this.#own(caller, id);
    await byTenant.run(tenant, async () => {
      const job = await budgets.complete(await this.#own(caller, id));
      const { change, amountMicro } = extended(job, extension);
      if (hasEnded(job)) await (await files.of(await tenants.get(tenant))).requireResumable(job);
      if (amountMicro > 0) await this.#requireCredits(await tenants.get(tenant), amountMicro);
      const changed = await store.update(id, (now) => {
        // The job may have begun to end meanwhile.
        extended(now, extension);
        return { ...change, ...transferOf(job, amountMicro) };
      });
      await budgets.complete(changed);
      await store.log(
        id,
        'info',
        hasEnded(job) ? 'The job was extended, and is queued again.' : 'The job was extended.',
      );
    });
    wake();
    return this.get(caller, id);
  }

  /** Deletes an ended job with its run and model. @throws HelioError HELIO-1006 if it has not ended */
  async remove(caller: string | null, id: string): Promise<void> {
    const { store, wake } = this.#services;
    const { tenant, stage } = await this.#own(caller, id);
    const removed = await this.#scheduler.byTenant.run(tenant, () =>
      store.update(id, (job) => {
        if (hasEnded(job)) return job.stage === 'ended' ? { stage: 'deleting' } : undefined;
        throw new HelioError(
          'HELIO-1006',
          `The job "${job.name}" has not ended.`,
          'Cancel it, and delete it when it has ended.',
        );
      }),
    );
    if (stage === 'ended') await keepSpending(store, removed);
    if (removed.startedAtS === null) return store.erase(id);
    wake();
    await this.#until(id, ({ stage }) => stage === 'deleted');
  }

  /** Another tenant's job is indistinguishable from one that does not exist. */
  async #own(caller: string | null, id: string): Promise<JobRecord> {
    const job = await this.#services.store.find(id);
    const isVisible = job !== undefined && job.stage !== 'deleting' && job.stage !== 'deleted';
    if (!isVisible || (caller !== null && job.tenant !== caller)) throw noSuchJobError(id);
    return job;
  }

  async #view(job: JobRecord, tenant: Pick<Tenant, 'name' | 'displayName'>): Promise<HostedJob> {
    const current = job.stage === 'running' ? await this.#scheduler.budgets.withSpending(job) : job;
    const view = viewOf(current, tenant.name, () => this.#scheduler.queuedStatus(job.id));
    return { ...view, tenantName: displayNameOf(tenant) };
  }

  /** Waits for background work, but no longer than a request may take. */
  async #until(id: string, isDone: (job: JobRecord) => boolean): Promise<void> {
    const untilMs = performance.now() + RESPONSE_MS;
    while (performance.now() < untilMs && !this.#scheduler.closed.aborted) {
      const job = await this.#services.store.find(id);
      if (job === undefined || isDone(job)) return;
      await sleep(POLL_MS);
    }
  }
}

/** @throws HelioError HELIO-1001 unless the deadline is in the next 90 days */
export function checkedDeadline(deadlineS: number | undefined): number {
  if (deadlineS === undefined) return Math.ceil(nowS() + DEFAULT_DEADLINE_S);
  if (deadlineS > nowS() && deadlineS <= nowS() + MAX_DEADLINE_S) return deadlineS;
  throw new HelioError(
    'HELIO-1001',
    `The deadline ${new Date(1000 * deadlineS).toISOString()} is not within the next ${MAX_DEADLINE_S / DAY_S} days.`,
    `Choose another. The server's time is ${new Date().toISOString()}.`,
  );
}

/** The change that an extension makes, and the credits that it reserves. @throws HelioError HELIO-1006 */
function extended(
  job: JobRecord,
  { steps, budget, deadlineS }: JobExtension,
): { change: Partial<JobRecord>; amountMicro: number } {
  const { id, plan, outcome, progress } = job;
  const refuse = (why: string, remedy: string): never => {
    throw new HelioError('HELIO-1006', `The job ${id} cannot be extended: ${why}.`, remedy);
  };
  const addedMicro = budget === undefined || job.budgetMicro === null ? 0 : parseCredits(budget);
  const budgetMicro = job.budgetMicro === null ? null : job.budgetMicro + addedMicro;
  if (!hasEnded(job)) {
    if (outcome !== null) refuse('it is ending', 'Try again when it has ended.');
    if (steps !== undefined) refuse('steps can be added only after it has ended', 'Wait for it, or cancel it first.');
    return {
      change: {
        budgetMicro,
        deadlineS: deadlineS === undefined ? job.deadlineS : checkedDeadline(deadlineS),
        ...(deadlineS !== undefined && { hasDeadline: true }),
      },
      amountMicro: addedMicro,
    };
  }
  if (plan === null) return refuse('its run file was never accepted', 'Submit a new job.');
  if (steps === undefined && hasRunOut(outcome))
    refuse(
      outcome!.reason === 'finished' ? 'it has trained all its steps' : 'it has reached its last step',
      'Give the number of steps to add.',
    );
  const amountMicro = budgetMicro === null ? 0 : budgetMicro - job.fundedMicro;
  if (budgetMicro !== null && (amountMicro <= 0 || (outcome?.reason === 'budget' && addedMicro === 0)))
    refuse('its budget is used up', 'Add to the budget.');
  // A job that another stop rule ended continues from the step that it reached.
  const total = steps === undefined ? plan.steps : (hasRunOut(outcome) ? progress.step : plan.steps) + steps;
  const change: Partial<JobRecord> = {
    stage: 'queued',
    outcome: null,
    endedAtS: null,
    settleAtS: null,
    attempts: 0,
    trial: job.trial && { ...job.trial, isManaged: false },
    budgetMicro,
    // The default never shortens the time that the job still had.
    deadlineS: Math.max(checkedDeadline(deadlineS), deadlineS ?? job.deadlineS),
    hasDeadline: deadlineS !== undefined,
    wasExtended: true,
    plan: {
      ...plan,
      steps: total,
      tokens: Math.round((plan.tokens * total) / plan.steps),
      isLengthened: plan.isLengthened || steps !== undefined,
    },
  };
  return { change, amountMicro };
}

/**
 * @param earlier the job, or the trials of the sweep, that the first request with this key created
 * @throws HelioError HELIO-1006 if a repeated request has another budget or deadline
 */
export function requireSameLimits(earlier: readonly JobRecord[], { budget, deadlineS }: JobRequest): void {
  const [first] = earlier as [JobRecord];
  const budgetMicro = earlier.reduce((sum, job) => sum + (job.budgetMicro ?? 0), 0);
  const hasSameBudget = first.budgetMicro === null || budget === undefined || parseCredits(budget) === budgetMicro;
  // A page computes the deadline anew for each request.
  const hasSameDeadline =
    deadlineS === undefined ? first.hasDeadline !== true : Math.abs(deadlineS - first.deadlineS) < 3_600;
  if (hasSameBudget && hasSameDeadline) return;
  throw new HelioError(
    'HELIO-1006',
    `The job ${first.trial?.name ?? first.name} was already submitted, with ${hasSameBudget ? 'another deadline' : `a budget of ${formatCredits(budgetMicro)} credits`}.`,
    'It is among your jobs. To use the new limits, cancel it and submit again.',
  );
}
