import { randomBytes } from 'node:crypto';
import { PROVIDERS_NOTICES, RESTRICTION_HINT } from '../../api/schemas/machine-text.ts';
import type {
  InvitationState,
  JobMachines,
  MachineChange,
  MachineInvitationRequest,
  MachineInvitationView,
  MachineList,
  MachineView,
} from '../../api/schemas/machines.ts';
import type { RunSource } from '../../coordinator/run/views/run-source.ts';
import { nameIn } from '../../coordinator/run-folder/run-identity.ts';
import type { MarketContext } from '../../market/core/handlers/context.ts';
import {
  addGroup,
  decideMachine,
  enrollmentOf,
  invitationStateOf,
  inviteMachines,
  type MachineDecision,
  machineInvitationIdOf,
  openRegistry,
  removeGroup,
  setProviderMode,
} from '../../market/core/handlers/enrollment.ts';
import { providerModeOf, requireRestriction } from '../../market/core/matching/trust.ts';
import type { ProviderMode } from '../../market/core/model/machines.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import { displayNameOf } from '../user-input/person-names.ts';
import { Ticker } from './background.ts';
import type { FleetHealth } from './fleet-health.ts';
import { noSuchJobError } from './job-store.ts';
import { findMachine, holdersOf, machineListOf } from './machine-views.ts';
import type { Services } from './services.ts';

const READERS =
  "The server's operator can read the files that you upload. So can the providers who train your job, and they also see its model.";
const DAY_S = 86_400;
/** How long the server remembers who held the data of a deleted job, or of a run outside the job queue. */
const HOLDERS_S = 90 * DAY_S;

/** Starts the market's registry, and applies `--providers`. No job may be placed or resumed before. */
export async function prepareRegistry(
  services: Services,
  market: MarketHost,
  providers: ProviderMode | undefined,
): Promise<void> {
  // A server that was in use without a choice stays open, or its jobs would lose their machines.
  const isNew = (await services.tenants.all()).length === 0;
  await market.administer((context) => {
    openRegistry(context);
    const mode = providers ?? (isNew && enrollmentOf(context.market).providers === null ? 'approved' : undefined);
    if (mode !== undefined) setProviderMode(context, mode);
  });
  await copyRevocations(services, market);
}

/** Any host may resume a job's run, also while the market is unreachable, so the job's row lists its revocations. */
async function copyRevocations({ store }: Services, market: MarketHost): Promise<void> {
  const holders = await market.look((rows) => [...rows.holders.entries()].map(([, holder]) => holder));
  const byAccount = Map.groupBy(
    holders.filter(({ revoked }) => revoked.length > 0),
    ({ tenant }) => tenant,
  );
  if (byAccount.size === 0) return;
  for (const job of await store.inStages(['queued', 'running', 'ending', 'ended'])) {
    const revokedInvitations = byAccount.get(job.account)?.flatMap(({ revoked }) => revoked) ?? [];
    if (revokedInvitations.length > (job.revokedInvitations?.length ?? 0))
      await store.update(job.id, (now) => ({
        revokedInvitations: [...new Set([...(now.revokedInvitations ?? []), ...revokedInvitations])],
      }));
  }
}

/** The run of this name, if it is live on this host. */
export type LiveRunOf = (name: string) => RunSource['live'];

/** The operator's actions on machines, and the tenants' view of them. The registry is in the market. */
export class Machines {
  readonly #services: Services;
  readonly #market: MarketHost;
  readonly #liveRun: LiveRunOf;
  readonly #health: FleetHealth;
  readonly #pruning: Ticker;

  constructor(services: Services, market: MarketHost, health: FleetHealth, liveRun: LiveRunOf) {
    this.#health = health;
    this.#liveRun = liveRun;
    this.#services = services;
    this.#market = market;
    this.#pruning = new Ticker(
      1000 * DAY_S,
      () => this.#pruneHolders(),
      (error) => services.onFault(error, 'the list of data holders'),
    );
  }

  close(): Promise<void> {
    return this.#pruning.stop();
  }

  /** Tells a tenant who can read an upload. */
  async uploadNotice(): Promise<string> {
    const mode = await this.#market.look(providerModeOf);
    return [READERS, PROVIDERS_NOTICES[mode], ...(mode === 'open' ? [RESTRICTION_HINT] : [])].join(' ');
  }

  /** @throws HelioError HELIO-1002 if the run file restricts its job to an unknown group */
  requireKnownGroup(restrictTo: string | undefined): Promise<void> {
    return this.#market.look((market) => requireRestriction(restrictTo, enrollmentOf(market).groups));
  }

  async list(): Promise<MachineList> {
    const { store, tenants } = this.#services;
    const names = new Map((await tenants.all()).map((tenant) => [tenant.id, displayNameOf(tenant)]));
    const work = new Map(
      (await store.inStages(['running', 'ending'])).map(({ account, id, name, tenant }) => [
        account,
        { job: id, name, tenant: names.get(tenant) ?? null },
      ]),
    );
    return this.#market.look((market, nowS) => machineListOf(market, nowS, work, this.#health));
  }

  choose(providers: ProviderMode): Promise<void> {
    return this.#decide((context) => setProviderMode(context, providers));
  }

  /** @param named a key, an ID or a unique name @throws HelioError HELIO-1005 if unknown, HELIO-1006 if ambiguous */
  async change(named: string, decision: MachineDecision & Pick<MachineChange, 'isBenched'>): Promise<MachineView> {
    const key = await this.#market.look((market) => findMachine(market, named));
    await this.#decide((context) => decideMachine(context, key, decision));
    if (decision.isBenched === false) this.#health.clear(key);
    return (await this.list()).machines.find((machine) => machine.key === key)!;
  }

  /** @returns the invitation with its code, which cannot be recovered later */
  async invite({ days, ...terms }: MachineInvitationRequest): Promise<MachineInvitationView & { code: string }> {
    const code = randomBytes(24).toString('base64url');
    const invitation = { ...terms, id: machineInvitationIdOf(code), expiresAtS: this.#market.nowS + days * DAY_S };
    await this.#market.administer((context) => inviteMachines(context, code, invitation));
    return { ...invitation, used: 0, code };
  }

  invitationState(code: string): Promise<InvitationState> {
    return this.#market.look((market, nowS) => invitationStateOf(market, code, nowS));
  }

  /** Machines that have used the invitation stay approved. @throws HelioError HELIO-1005 */
  revokeInvitation(id: string): Promise<void> {
    return this.#market.administer(({ market: { machineInvitations } }) => {
      if (machineInvitations.get(id) === undefined)
        throw new HelioError(
          'HELIO-1005',
          `There is no open machine invitation ${id}.`,
          'List them: `heliotrope community machines`.',
        );
      machineInvitations.delete(id);
    });
  }

  addGroup(name: string): Promise<void> {
    return this.#market.administer((context) => addGroup(context, name));
  }

  /** @throws HelioError HELIO-1006 if the group is unknown, or an unfinished job is restricted to it */
  async removeGroup(name: string): Promise<void> {
    const jobs = (await this.#services.store.inStages(['queued', 'running'])).filter(
      ({ plan }) => plan?.order.restrictTo === name,
    );
    if (jobs.length > 0)
      throw new HelioError(
        'HELIO-1006',
        `The group "${name}" is needed by ${count(jobs.length, 'unfinished job')}, such as "${jobs[0]!.name}".`,
        'Wait for these jobs, or cancel them.',
      );
    await this.#decide((context) => removeGroup(context, name));
  }

  /** @param caller a tenant's ID, or null for the operator @throws HelioError HELIO-1005 for another tenant's job */
  async ofJob(caller: string | null, id: string): Promise<JobMachines> {
    const job = await this.#services.store.find(id);
    if (job === undefined || ['deleting', 'deleted'].includes(job.stage) || (caller ?? job.tenant) !== job.tenant)
      throw noSuchJobError(id);
    return this.#market.look((market) => ({
      restrictTo: job.plan?.order.restrictTo ?? null,
      isComplete: job.startedAtS === null || job.startedAtS >= enrollmentOf(market).recordedFromS,
      machines: holdersOf(market, job.account),
    }));
  }

  async #decide(apply: (context: MarketContext) => void): Promise<void> {
    await this.#market.administer(apply);
    // Runs on other hosts learn of their revocations through their rentals.
    await this.#market.look(({ holders }) => {
      for (const [, { run, revoked }] of holders.entries()) this.#liveRun(nameIn(run))?.revoke(revoked);
    });
    this.#services.wake();
    await copyRevocations(this.#services, this.#market);
  }

  async #pruneHolders(): Promise<void> {
    const jobs = await this.#services.store.inStages(['queued', 'running', 'ending', 'ended']);
    const accounts = new Set(jobs.map(({ account }) => account));
    await this.#market.administer(({ market: { holders, deployments }, nowS }) => {
      for (const [id, { tenant, run, untilS }] of [...holders.entries()]) {
        const isInUse = accounts.has(tenant) || deployments.of(tenant).some((each) => each.run.id === run);
        if (!isInUse && untilS < nowS - HOLDERS_S) holders.delete(id);
      }
    });
  }
}
