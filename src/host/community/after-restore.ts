/**
 * A restore takes the server back in time, but not the providers. For each job that was running:
 *
 * - Its leases may have ended since, and their islands' keys are then gone. The server closes them and rents again.
 * - Those islands can no longer answer open challenges, which must not cost them pay.
 * - Providers hold validly signed receipts for merges that the job now trains again, which would bill it twice. Their
 *   receipts from the lost period are ignored. Merges in the backup are settled from the run's own receipts.
 *
 * The backup also lacks later removals of machines and invitations, and later uses of links. So every machine needs
 * approval again, and the islands of the operator's own runs need new invitations.
 */

import { findingsIn, writeFindings } from '../../coordinator/run/verification/findings-file.ts';
import { settle } from '../../coordinator/run/verification/steps/step-account.ts';
import { issuedIn, recordRevoked, refuseUnrecorded } from '../../coordinator/run-folder/invitations-file.ts';
import { nameIn } from '../../coordinator/run-folder/run-identity.ts';
import type { Receipt } from '../../exchange/protocol/receipts.ts';
import { closeDeployment } from '../../market/core/handlers/closing.ts';
import { withdrawApprovals } from '../../market/core/handlers/enrollment.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { tenantOfRun } from '../auth/visitor.ts';
import type { OwnedRun } from '../failover/owned-run.ts';
import type { SqlQuery } from '../failover/tables.ts';
import { setOnce } from './database.ts';
import { JobStore } from './job-store.ts';

/** A row's name ends with the start of a lost period. Its value is the end, or empty until the restored server starts. */
const PREFIX = 'lost since ';
const ROWS = `name LIKE '${PREFIX}%'`;

/** Records a restore in the restored database. */
export async function markRestored(ask: SqlQuery, backupAtS: number): Promise<void> {
  await ask("INSERT INTO helio_community (name, value) VALUES ($1, '') ON CONFLICT (name) DO UPDATE SET value = ''", [
    `${PREFIX}${Math.floor(backupAtS)}`,
  ]);
  const store = new JobStore(ask);
  for (const { id } of await store.inStages(['running'])) {
    await store.update(id, () => ({ hasLostChallenges: true }));
    await store.log(
      id,
      'info',
      'The server was restored from a backup. Later steps are trained again, and charged only once.',
    );
  }
}

/** The periods from each restored backup to the next start of the server. */
export class LostPeriods {
  #periods: readonly { readonly fromS: number; readonly untilS: number }[] = [];

  /** A run on another host, which only rents on this market, has lost nothing. */
  readonly isUndone = ({ run, atS }: Pick<Receipt, 'run' | 'atS'>): boolean =>
    this.#periods.some(({ fromS, untilS }) => fromS <= atS && atS <= untilS) && tenantOfRun(nameIn(run)) !== undefined;

  /** Called before the market takes requests. At the first start after a restore, closes the jobs' leases, and withdraws approvals. */
  async load(ask: SqlQuery, market: MarketHost): Promise<void> {
    const rows = await ask(`SELECT name, value FROM helio_community WHERE ${ROWS}`);
    const { nowS } = market;
    this.#periods = rows.map(({ name, value }) => ({
      fromS: Number(String(name).slice(PREFIX.length)),
      untilS: Number(value || nowS),
    }));
    if (rows.every(({ value }) => value !== '')) return;
    const jobs = await new JobStore(ask).inStages(['running']);
    await market.administer((context) => {
      for (const deployment of jobs.flatMap(({ account }) => context.market.deployments.of(account)))
        if (deployment.life.state !== 'closed') closeDeployment(context, deployment, 'closed-by-tenant');
      withdrawApprovals(context);
    });
    await ask(`UPDATE helio_community SET value = $1 WHERE ${ROWS} AND value = ''`, [String(nowS)]);
  }
}

/** Called before a job's run resumes. Answers that the backup holds are still checked. */
export async function dropLostChallenges(store: JobStore, job: string, folder: string): Promise<void> {
  if ((await store.find(job))?.hasLostChallenges !== true) return;
  const findings = findingsIn(folder);
  const accounts = Object.values(findings.islands).flatMap(({ account }) => account ?? []);
  for (const account of accounts)
    for (const { id } of account.open.filter(({ isAnswered }) => !isAnswered)) settle(account, id, 'skipped');
  if (accounts.length > 0) writeFindings(folder, findings);
  await store.update(job, () => ({ hasLostChallenges: undefined }));
}

/** Revokes a run's invitations, also those issued after the backup. When it resumes, its coordinator sends their islands away. */
export function revokeInvitationsIn(folder: string): void {
  recordRevoked(folder, [...issuedIn(folder).keys()]);
  refuseUnrecorded(folder);
}

const rowOfReplica = (copy: string): string => `restored replica ${copy}`;

/** A restored cluster has only replicas of its runs. Each is marked, for the host that takes it over. */
export async function markReplicas(ask: SqlQuery): Promise<void> {
  for (const { copy } of await ask('SELECT copy FROM helio_runs')) await setOnce(ask, rowOfReplica(String(copy)), '');
}

/** Called before a cluster's run resumes. */
export async function revokeIfMarked(
  ask: SqlQuery,
  run: Pick<OwnedRun, 'given' | 'folder' | 'copyLogs'>,
): Promise<void> {
  const { copy } = run.given;
  if ((await ask('SELECT name FROM helio_community WHERE name = $1', [rowOfReplica(copy)])).length === 0) return;
  revokeInvitationsIn(run.folder);
  // The mark stays until the replica has the revocations, or a failover would undo them.
  await run.copyLogs();
  await ask('DELETE FROM helio_community WHERE name = $1', [rowOfReplica(copy)]);
}
