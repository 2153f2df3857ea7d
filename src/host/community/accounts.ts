import type { ClassListImport, ClassListRequest, ImportedRow } from '../../api/schemas/administration.ts';
import {
  type Quotas,
  type TenantAccount,
  type TenantChange,
  type TenantInvitation,
  tenantNameSchema,
} from '../../api/schemas/community.ts';
import { parseCredits } from '../../market/core/ledger/money.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import { Reader } from '../new-run/reader.ts';
import { listingOf } from '../user-input/import-plan.ts';
import { accountNameFor, displayNameOf } from '../user-input/person-names.ts';
import { inTurn, KeyedQueue } from './background.ts';
import { Credits } from './credits.ts';
import { SERVER_ZONE } from './daily-hours.ts';
import type { Jobs } from './jobs.ts';
import { totalNeedOf } from './resource-quotas.ts';
import type { Scheduler } from './scheduler.ts';
import type { Services } from './services.ts';
import { DEFAULT_QUOTAS, type Tenant } from './tenants.ts';

const withQuotas = (quotas: Quotas, change: TenantChange['quotas'] = {}): Quotas => ({
  ...quotas,
  ...Object.fromEntries(Object.entries(change).filter(([, value]) => value !== undefined)),
});

/** A tenant's account as the API shows it, and the operator's changes to it. */
export class Accounts {
  readonly credits: Credits;
  /** Account names are chosen by one request at a time. */
  readonly #naming = new KeyedQueue();
  readonly #reader = new Reader();
  readonly #services: Services;
  readonly #scheduler: Scheduler;
  readonly #jobs: Jobs;
  readonly #isFree: boolean;

  constructor(services: Services, market: MarketHost, scheduler: Scheduler, jobs: Jobs, isFree: boolean) {
    this.credits = new Credits(services, market);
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
      displayName: displayNameOf(tenant),
      group: tenant.group ?? null,
      email: tenant.email ?? null,
      access: await this.#services.tenants.accessOf(id),
      lastSeenAtS: tenant.lastSeenAtS ?? null,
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
      serverTimeZone: SERVER_ZONE,
    };
  }

  /** Changes the tenant of that account name or display name, which is created if it is new. */
  async ensure({ name, isNew = false, ...change }: TenantInvitation): Promise<Tenant> {
    const { tenants } = this.#services;
    // An amount that is refused must leave no account behind.
    await this.credits.requireIssuable(this.#microOf(change.credits));
    const tenant = await this.#naming.run('', async () => {
      if (!isNew && tenantNameSchema.safeParse(name).success) return tenants.ensure(name);
      const found = isNew ? undefined : await tenants.find(name);
      const taken = new Set((await tenants.all()).map((each) => each.name));
      return found ?? tenants.ensure(accountNameFor(name, taken), { displayName: name });
    });
    return (await this.change([tenant], change))[0]!;
  }

  /** @throws HelioError HELIO-7003, before any change, if one of them lacks the credits to take back */
  async change(some: readonly Tenant[], change: TenantChange): Promise<Tenant[]> {
    const { displayName, group, email, quotas, isSuspended } = change;
    const amountMicro = this.#microOf(change.credits) - this.#microOf(change.removeCredits);
    await this.credits.requireIssuable(amountMicro * some.length);
    if (amountMicro < 0) await inTurn(some, (tenant) => this.credits.requireAvailable(tenant, -amountMicro, change));
    const changed = await inTurn(some, async (tenant) => {
      if (amountMicro > 0)
        await this.#scheduler.byTenant.run(tenant.id, () => this.credits.grant(tenant, amountMicro, change));
      // A submission checks the balance and reserves its budget under the same lock.
      if (amountMicro < 0)
        await this.#scheduler.byTenant.run(tenant.id, () => this.credits.takeBack(tenant, -amountMicro, change));
      return this.#services.tenants.update(tenant.id, (now) => ({
        displayName: displayName ?? now.displayName,
        group: group === null ? undefined : (group ?? now.group),
        email: email === null ? undefined : (email ?? now.email),
        quotas: withQuotas(now.quotas, quotas),
        isSuspended: isSuspended ?? now.isSuspended,
      }));
    });
    this.#services.wake();
    return changed;
  }

  /**
   * Creates the missing accounts of a class list. Repeating an import, also an interrupted one, credits nobody twice.
   * @throws HelioError HELIO-1002, before any change, if a row has an error and this is no preview
   */
  async import(request: ClassListRequest): Promise<Omit<ClassListImport, 'invitations'> & { toInvite: Tenant[] }> {
    const { tenants } = this.#services;
    const defaultMicro = this.#microOf(request.credits);
    const list = await this.#reader.call('classList', [request.base64]);
    const people = list.people.map((person) => ({
      ...person,
      group: person.group ?? request.group,
      creditsMicro: this.#isFree ? 0 : (person.creditsMicro ?? defaultMicro),
    }));
    return this.#naming.run('', async () => {
      const rows = await this.#reader.call('planImport', [people, await tenants.all()]);
      await this.credits.requireIssuable(rows.reduce((sum, { creditsMicro }) => sum + creditsMicro, 0));
      const notices = [...list.notices];
      if (this.#isFree && list.people.some(({ creditsMicro }) => creditsMicro !== undefined))
        notices.push('This server is free of charge, so the credits in the list are not used.');
      if (rows.some(({ action, creditsMicro }, i) => action !== 'error' && creditsMicro !== people[i]!.creditsMicro))
        notices.push('Only new accounts get credits. The others keep their balance.');
      if (request.isPreview === true) return { rows, notices, toInvite: [] };
      const errors = rows.filter(({ action }) => action === 'error');
      if (errors.length > 0)
        throw new HelioError(
          'HELIO-1002',
          `Nobody was imported, because the class list has ${count(errors.length, 'error')}.`,
          `Line ${errors[0]!.line}: ${errors[0]!.note}`,
        );
      const quotas = withQuotas(DEFAULT_QUOTAS, request.quotas);
      const toInvite = await inTurn([...rows.entries()], async ([i, row]) => {
        const tenant = await this.#importRow(row, listingOf(people[i]!), quotas);
        return tenant.isSuspended || (await tenants.accessOf(tenant.id)) === 'signed-in' ? [] : [tenant];
      });
      return { rows, notices, toInvite: toInvite.flat() };
    });
  }

  async #importRow(row: ImportedRow, listedAs: string, quotas: Quotas): Promise<Tenant> {
    const { tenants } = this.#services;
    const { action, name, displayName, creditsMicro } = row;
    if (action === 'keep') return tenants.named(name);
    const profile = { displayName, group: row.group ?? undefined, email: row.email ?? undefined, listedAs };
    const tenant = await tenants.ensure(name, { ...profile, quotas, startingMicro: creditsMicro });
    if (creditsMicro > 0) await this.credits.grant(tenant, creditsMicro, { key: 'start', note: 'Class list' });
    return tenants.update(tenant.id, () => ({ ...profile, startingMicro: undefined }));
  }

  #microOf(credits: string | undefined): number {
    if (credits === undefined) return 0;
    if (!this.#isFree) return parseCredits(credits);
    throw new HelioError(
      'HELIO-1006',
      'This server is free of charge, so tenants have no credits.',
      'Give shares instead.',
    );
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
          `${displayNameOf(tenant)} has ${count(unfinished.length, 'unfinished job')}.`,
          `Wait, or cancel them on the Queue page or with \`heliotrope community cancel ${unfinished[0]!.id}\`.`,
        );
      await tenants.update(tenant.id, ({ quotas }) => ({ isSuspended: true, quotas: { ...quotas, jobs: 0 } }));
    });
    for (const { id } of await store.inStages(['ended'], tenant.id)) await this.#jobs.remove(null, id);
    await files.remove(tenant);
    await tenants.remove(tenant.id);
  }
}
