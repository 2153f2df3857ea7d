import type { JobRequest } from '../../api/schemas/community.ts';
import type { Sweep, SweepCurves, SweepList, SweepTrial } from '../../api/schemas/sweeps.ts';
import { trialError } from '../../coordinator/config/sweep.ts';
import { totalEmissions } from '../../energy/accounting/emissions.ts';
import { worstQuality } from '../../energy/figure.ts';
import { newIdentity } from '../../exchange/protocol/identity.ts';
import { type ErrorCode, HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import type { TenantSweep } from '../user-input/run-file-limits.ts';
import { orTimeout } from './background.ts';
import { transferOf } from './budgets.ts';
import { hasEnded, type JobRecord, newSweepId, trialIdOf } from './job-record.ts';
import { type Jobs, RESPONSE_MS, requireSameLimits } from './jobs.ts';
import type { Scheduler } from './scheduler.ts';
import type { Services } from './services.ts';

/** A job's own idempotency key has no control character, so the two never collide. */
const requestKeyOf = ({ key }: JobRequest): string | null => (key === undefined ? null : `sweep\n${key}`);

/**
 * The tenants' operations on sweeps. A sweep has no row of its own: it is the jobs whose IDs follow from its ID.
 * `caller` is a tenant's ID, or null for the operator.
 */
export class Sweeps {
  readonly #services: Services;
  readonly #scheduler: Scheduler;
  readonly #jobs: Jobs;

  constructor(services: Services, scheduler: Scheduler, jobs: Jobs) {
    this.#services = services;
    this.#scheduler = scheduler;
    this.#jobs = jobs;
  }

  /** Queues all trials or none. @throws HelioError as {@link Jobs.submit} */
  async submit(caller: string, request: JobRequest): Promise<Sweep> {
    const { store, tenants, files, wake } = this.#services;
    const { reader } = await files.of(await tenants.get(caller));
    const file = await reader.call('sweep', [request.file]);
    if (file === undefined)
      throw new HelioError('HELIO-1001', 'The run file has no `sweep` section.', 'Add one, or submit it as a job.');
    const key = requestKeyOf(request);
    const { first, isNew } = await this.#scheduler.byTenant.run(caller, async () => {
      const earlier = key === null ? undefined : await store.withKey(caller, key);
      if (earlier !== undefined) requireSameLimits(await store.trialsOf(earlier.trial!.sweep), request);
      return { first: earlier ?? (await this.#add(caller, request, file)), isNew: earlier === undefined };
    });
    const { sweep: id, values } = first.trial!;
    if (isNew) await orTimeout(this.#scheduler.validate(first), RESPONSE_MS);
    wake();
    const { plan, outcome } = (await store.find(first.id)) ?? {};
    if (!isNew || plan !== null || outcome?.error === undefined) return this.get(caller, id);
    // Most errors concern all trials, and the caller is still here to receive this one.
    const { code, what, remedy } = outcome.error;
    if ((await this.cancel(caller, id)).endedAtS !== null) await this.remove(caller, id);
    throw trialError(new HelioError(code as ErrorCode, what, remedy), 0, values);
  }

  /** @returns the first trial */
  async #add(caller: string, request: JobRequest, file: TenantSweep): Promise<JobRecord> {
    const { trials, earlyStopping, incomparable, epsilon } = file;
    const whole = await this.#jobs.draft(caller, request, trials.length);
    const sweep = newSweepId(caller);
    const rows = await Promise.all(
      trials.map(async ({ values, text }, index) => {
        const [id, { pem, publicKey }] = [trialIdOf(sweep, index), await newIdentity()];
        const budgetMicro = whole.budgetMicro === null ? null : Math.floor((whole.budgetMicro + index) / trials.length);
        const shared = { sweep, name: whole.name, earlyStopping, incomparable, epsilon };
        const job: JobRecord = {
          ...whole,
          ...transferOf({ id }, budgetMicro ?? 0),
          id,
          name: `${whole.name}-${index + 1}`,
          createdMs: whole.createdMs + index,
          keyPem: pem,
          account: publicKey,
          budgetMicro,
          trial: { ...shared, index, values, rungs: 0, grants: {}, isManaged: true },
        };
        return { job, file: text, requestKey: index === 0 ? requestKeyOf(request) : null };
      }),
    );
    await this.#services.store.addAll(rows);
    for (const { job } of rows) await this.#scheduler.budgets.complete(job);
    return rows[0]!.job;
  }

  /** Newest first. */
  async list(caller: string | null, { after, limit }: { after?: string | undefined; limit: number }) {
    const last = after === undefined ? undefined : (await this.#own(caller, after))[0];
    const ids = await this.#services.store.sweeps(caller, last, limit + 1);
    const sweeps = await Promise.all(ids.slice(0, limit).map((id) => this.get(caller, id)));
    return { sweeps, hasMore: ids.length > limit } satisfies SweepList;
  }

  async get(caller: string | null, id: string): Promise<Sweep> {
    const records = await this.#own(caller, id);
    const trials = await Promise.all(
      records.map(
        async (job): Promise<SweepTrial> => ({ ...(await this.#jobs.get(caller, job.id)), values: job.trial!.values }),
      ),
    );
    const { name, earlyStopping, incomparable, epsilon = null } = records[0]!.trial!;
    const sum = (of: (trial: SweepTrial) => number | null): number | null =>
      trials.every((trial) => of(trial) === null) ? null : trials.reduce((all, trial) => all + (of(trial) ?? 0), 0);
    const deletedMicro = records.reduce((all, { trial }) => all + (trial!.deletedMicro ?? 0), 0);
    const budgetMicro = sum((trial) => trial.budgetMicro);
    const isEnded = trials.every(({ endedAtS }) => endedAtS !== null);
    const qualities = trials.flatMap(({ energyWh, energyQuality = 'assumed' }) => (energyWh ? [energyQuality] : []));
    return {
      id,
      name,
      tenant: trials[0]!.tenant,
      createdAtS: trials[0]!.createdAtS,
      endedAtS: isEnded ? Math.max(...trials.map(({ endedAtS }) => endedAtS!)) : null,
      earlyStopping,
      incomparable,
      epsilon,
      best: incomparable === null ? bestOf(trials, isEnded) : null,
      budgetMicro: budgetMicro === null ? null : budgetMicro + deletedMicro,
      spentMicro: sum(({ spentMicro }) => spentMicro)! + deletedMicro,
      energyWh: sum(({ energyWh }) => energyWh),
      energyQuality: qualities.length === 0 ? undefined : worstQuality(qualities),
      gCO2e: sum(({ gCO2e }) => gCO2e),
      emissions: totalEmissions(trials),
      trials,
    };
  }

  async curves(caller: string | null, id: string): Promise<SweepCurves> {
    const curveOf = async ({ id: job }: JobRecord) => ({ job, points: await this.#services.store.validations(job) });
    return { curves: await Promise.all((await this.#own(caller, id)).map(curveOf)) };
  }

  /** Stops all trials, and keeps their models. */
  async cancel(caller: string | null, id: string): Promise<Sweep> {
    const trials = await this.#own(caller, id);
    // Otherwise, the credits of a cancelled trial would restart one that has run out of them.
    for (const job of trials)
      await this.#services.store.update(job.id, ({ trial }) => ({ trial: trial && { ...trial, isManaged: false } }));
    await Promise.all(trials.map((job) => this.#jobs.cancel(caller, job.id)));
    return this.get(caller, id);
  }

  /** Deletes all trials with their models. @throws HelioError HELIO-1006 if one has not ended */
  async remove(caller: string | null, id: string): Promise<void> {
    const trials = await this.#own(caller, id);
    const unfinished = trials.filter((job) => !hasEnded(job)).length;
    if (unfinished > 0)
      throw new HelioError(
        'HELIO-1006',
        `The sweep ${id} has ${count(unfinished, 'unfinished trial')}.`,
        'Cancel it, and delete it when it has ended.',
      );
    await Promise.all(trials.map((job) => this.#jobs.remove(caller, job.id)));
  }

  /** Another tenant's sweep is indistinguishable from one that does not exist. */
  async #own(caller: string | null, id: string): Promise<readonly JobRecord[]> {
    const trials = await this.#services.store.trialsOf(id, caller);
    if (trials.length > 0) return trials;
    throw new HelioError('HELIO-1005', `There is no sweep ${id}.`, 'Check the ID against the list of your sweeps.');
  }
}

/** A partial model counts only if the sweep has ended without a finished one. */
function bestOf(trials: readonly SweepTrial[], isEnded: boolean): string | null {
  const scored = trials.filter(({ hasModel, validationLoss }) => hasModel && validationLoss !== null);
  const finished = scored.filter(({ state }) => state === 'succeeded');
  const candidates = finished.length > 0 || !isEnded ? finished : scored;
  return candidates.toSorted((a, b) => a.validationLoss! - b.validationLoss!)[0]?.id ?? null;
}
