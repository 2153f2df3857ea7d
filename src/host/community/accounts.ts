import { randomUUID } from 'node:crypto';
import type { TenantAccount, TenantChange } from '../../api-schemas/community.ts';
import { parseCredits } from '../../market/core/ledger/money.ts';
import { HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import type { Jobs } from './jobs.ts';
import { totalNeedOf } from './resource-quotas.ts';
import type { Scheduler } from './scheduler.ts';
import type { Services } from './services.ts';
import type { Tenant } from './tenants.ts';

/** A tenant's account as the API shows it, and the operator's changes to it. */
export class Accounts {
  readonly #services: Services;
  readonly #scheduler: Scheduler;
  readonly #jobs: Jobs;
  readonly #isFree: boolean;

  constructor(services: Services, scheduler: Scheduler, jobs: Jobs, isFree: boolean) {
    this.#services = services;
    this.#scheduler = scheduler;
    this.#jobs = jobs;
    this.#isFree = isFree;
  }

  async view(tenant: Tenant): Promise<TenantAccount> {
    const { store, files, disk } = this.#services;
    const { budgets } = this.#scheduler;
    const { id, name, isSuspended, createdAtS, quotas } = tenant;
    const running = await store.inStages(['running'], id);
    return {
      id,
      name,
      isFree: this.#isFree,
      isSuspended,
      createdAtS,
      availableMicro: this.#isFree ? null : await budgets.available(tenant.account),
      reservedMicro: await budgets.reserved(id),
      quotas,
      usage: {
        storageBytes: (await (await files.of(tenant)).data.list()).uploads!.usedBytes,
        resultBytes: await disk.resultBytesOf(id),
        memoryBytes: totalNeedOf(running, 'memoryBytes'),
        jobs: await store.count(id),
        running: running.length,
      },
      notice: await this.#services.uploadNotice(),
    };
  }

  /** @param mayCreate whether a tenant of that name is created if there is none */
  async change(name: string, { credits, quotas, isSuspended }: TenantChange, mayCreate: boolean): Promise<Tenant> {
    const { tenants } = this.#services;
    if (credits !== undefined && this.#isFree)
      throw new HelioError(
        'HELIO-1006',
        'This server is free of charge, so tenants have no credits.',
        'Give shares instead.',
      );
    const amountMicro = credits === undefined ? 0 : parseCredits(credits);
    const { id, account } = await (mayCreate ? tenants.ensure(name) : tenants.named(name));
    if (amountMicro > 0) await this.#scheduler.budgets.grant(account, amountMicro, `grant ${randomUUID()}`);
    const given = Object.fromEntries(Object.entries(quotas ?? {}).filter(([, value]) => value !== undefined));
    return tenants.update(id, (now) => ({
      quotas: { ...now.quotas, ...given },
      isSuspended: isSuspended ?? now.isSuspended,
    }));
  }

  /** Deletes a tenant with its jobs, files and credentials. @throws HelioError HELIO-1006 if a job is unfinished */
  async remove(name: string): Promise<void> {
    const { tenants, store, files } = this.#services;
    const tenant = await tenants.named(name);
    await this.#scheduler.byTenant.run(tenant.id, async () => {
      const unfinished = await store.inStages(['validating', 'queued', 'running', 'ending'], tenant.id);
      if (unfinished.length > 0)
        throw new HelioError(
          'HELIO-1006',
          `${name} has ${count(unfinished.length, 'unfinished job')}.`,
          `Wait, or cancel them: \`heliotrope community cancel ${unfinished[0]!.id}\`.`,
        );
      await tenants.update(tenant.id, ({ quotas }) => ({ isSuspended: true, quotas: { ...quotas, jobs: 0 } }));
    });
    for (const { id } of await store.inStages(['ended'], tenant.id)) await this.#jobs.remove(null, id);
    await files.remove(tenant);
    await tenants.remove(tenant.id);
  }
}
