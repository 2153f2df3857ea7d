import { setTimeout as wait } from 'node:timers/promises';
import { PROVIDERS_NOTICES, RESTRICTION_HINT } from '../../../api/schemas/machine-text.ts';
import type { Run } from '../../../api/schemas/runs.ts';
import { readServed } from '../../../host/listener/addresses.ts';
import { energyByIsland } from '../../../market/agents/lease-energy.ts';
import type { SeenIsland } from '../../../market/agents/tenant/lease-monitor.ts';
import type { TenantOptions } from '../../../market/agents/tenant/options.ts';
import { Tenant } from '../../../market/agents/tenant/tenant.ts';
import type { LeaseView, ParticipantView } from '../../../market/server/schema.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { withoutRepeats } from '../../../util/json-file.ts';
import { storedJobOf } from '../../config/run-file.ts';
import type { IslandShare } from '../../features/energy/run-energy.ts';
import { recordRevoked } from '../../run-folder/invitations-file.ts';
import { hasRental, writeRental } from '../../run-folder/rental-file.ts';
import { runIdentity } from '../../run-folder/run-identity.ts';
import { runPublicKeyOf } from '../../run-folder/run-key.ts';
import { storedReceipts } from '../../run-folder/stores.ts';
import { readSummary } from '../../run-folder/summary-file.ts';
import type { Transaction } from '../../store/database.ts';
import type { ListedReceipt } from '../../store/receipts.ts';
import type { RunStore } from '../../store/run-store.ts';
import { bansAmong, storedBans } from './bans.ts';
import { BudgetGuard } from './budget-guard.ts';
import { invitationTo, islandsOfLease, isOutdated } from './invitations.ts';
import { refutedIn, requireVerifiable, verificationNotice, verificationReader } from './verification-summary.ts';
import { hostedWorkloadOf } from './workload.ts';

export interface RentedIsland extends SeenIsland {
  readonly island: string;
  readonly invitation?: string | null;
  readonly energy?: IslandShare | undefined;
}

/** A run's coordinator. Without an answer from it, a rental reads what the run has stored. */
export interface Coordinator {
  islands(): Promise<readonly RentedIsland[] | undefined>;
  receipts(skip: number, from?: number): Promise<readonly ListedReceipt[] | undefined>;
  /** Revokes an invitation, and disconnects its islands. */
  revoke(invitation: string): Promise<unknown>;
  /** Absent for a community's job, whose server guards the budget and has asked the tenant about checks. */
  now?(): Promise<Progress | undefined>;
  /** The database of a cluster, in which the run is stored. */
  readonly database?: Transaction['query'] | undefined;
}

type Progress = Pick<Run, 'runStep' | 'nextMergeStep' | 'tokensPerS' | 'merges' | 'tokens'>;

const BUDGET_CHECK_MS = 1_000;

interface LiveRun {
  readonly store: RunStore;
  islands(): readonly RentedIsland[];
  revoke(invitations: readonly string[]): void;
}

/** The coordinator that a run of this process has at the time of each question. */
export const coordinatorOf = (live: () => LiveRun | undefined, database: Coordinator['database']): Coordinator => ({
  islands: async () => live()?.islands(),
  receipts: async (skip, from) => live()?.store.receipts(null, skip, from),
  revoke: async (invitation) => live()?.revoke([invitation]),
  database,
});

export type RentalTerms = Omit<TenantOptions, 'run' | 'invite' | 'receipts' | 'energy' | 'banned' | 'refuted'>;

/** Rents islands for the run in a folder, and pays them by its records. All commands and hosts rent through it. */
export class Rental extends Tenant {
  static async open(folder: string, coordinator: Coordinator, terms: RentalTerms): Promise<Rental> {
    const { wants, signal, say } = terms;
    const isOwn = coordinator.now !== undefined;
    if (isOwn && !hasRental(folder)) await requireVerifiable(folder, wants);
    const notice = verificationNotice(folder, wants);
    if (notice !== undefined && !signal.aborted) say(notice);
    if (terms.client.about.providers === 'open' && wants.restrictTo === undefined && !signal.aborted)
      say(`${PROVIDERS_NOTICES.open} ${RESTRICTION_HINT}`);
    const islands = (): ReturnType<Coordinator['islands']> => coordinator.islands().catch(() => undefined);
    const workload =
      wants.workload ?? (signal.aborted ? undefined : await hostedWorkloadOf(storedJobOf(folder), folder));
    const id = runIdentity(storedJobOf(folder).name, folder);
    const revokeBarred = revoker(folder, id, coordinator);
    const sayOnce = withoutRepeats(say);
    const spent = new AbortController();
    let budget: { readonly leftMicro: number; readonly leases: readonly LeaseView[] } | undefined;
    const rental = new Rental({
      ...terms,
      isCapped: isOwn,
      signal: AbortSignal.any([signal, spent.signal]),
      wants: { ...wants, workload },
      run: { id, host: await runPublicKeyOf(folder) },
      invite: (count, reliability) => invitationTo(folder, count, reliability),
      isOutdated: ({ invitation }) => isOutdated(invitation, readServed(folder)),
      islands: () => islands().then((all) => all && ((lease) => islandsOfLease(all, lease))),
      receipts: async (skip = 0, from) =>
        (await coordinator.receipts(skip, from).catch(() => undefined)) ??
        storedReceipts(folder, skip, coordinator.database, from),
      refuted: () => refutedIn(folder),
      verification: verificationReader(folder, wants),
      banned: () =>
        islands().then((live) => (live ? bansAmong(live) : storedBans(folder, sayOnce, coordinator.database))),
      energy: async () => energyByIsland((await islands()) ?? readSummary(folder)?.islandDetails ?? []),
      onNews(deployment, mine) {
        revokeBarred(mine);
        const leftMicro = mine.deployments.find(({ id }) => id === deployment)?.availableMicro;
        const leases = mine.leases.filter((lease) => lease.deployment === deployment);
        budget = leftMicro === undefined ? undefined : { leftMicro, leases };
        terms.onNews?.(deployment, mine);
        // The file is only for display, so a full disk must not delay payments.
        orUndefined(() => writeRental(folder, deployment, mine));
      },
    });
    const { steps } = storedJobOf(folder).stop;
    rental.#guard = async (ended) => {
      while (isOwn && !(await wait(BUDGET_CHECK_MS, false, { signal: ended }).catch(() => true))) {
        const now = await coordinator.now!().catch(() => undefined);
        if (now === undefined || budget === undefined || now.runStep === 0) continue;
        const plan = { steps, tokens: (now.tokens * steps) / now.runStep };
        const guard = new BudgetGuard(plan, { now: () => now }, () => {});
        if (!(await guard.isExhausted(budget.leftMicro, budget.leases, rental.settlement, []))) continue;
        say('the rest of the budget does not pay for the next round, so the rental ends');
        return spent.abort();
      }
    };
    return rental;
  }

  #guard: (ended: AbortSignal) => Promise<void> = async () => {};

  /** Ends before a round that the budget cannot pay for, because its providers would go unpaid. */
  override async rent(): Promise<string> {
    const ended = new AbortController();
    const [deployment] = await Promise.all([super.rent().finally(() => ended.abort()), this.#guard(ended.signal)]);
    return deployment;
  }
}

/** Revokes the invitations of machines that the operator has barred. A failure is retried with the next view. */
function revoker(folder: string, run: string, coordinator: Coordinator): (mine: ParticipantView) => void {
  const done = new Set<string>();
  return ({ revoked = [] }) => {
    const ids = revoked.flatMap((each) => (each.run === run ? each.invitations : [])).filter((id) => !done.has(id));
    // The record covers a coordinator that is stopped now.
    if (ids.length > 0) orUndefined(() => recordRevoked(folder, ids));
    for (const id of ids) {
      done.add(id);
      coordinator.revoke(id).catch(() => done.delete(id));
    }
  };
}
