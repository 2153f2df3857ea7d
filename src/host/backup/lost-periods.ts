/**
 * A restored job trains again what it had merged after the backup. Providers still hold validly signed receipts for the
 * undone merges, which would bill the tenant twice. The server therefore ignores providers' receipts for its own jobs
 * from that period. Merges that the backup does contain are settled from the run's own receipts.
 */

import type { Receipt } from '../../protocol/receipts.ts';
import { nameIn } from '../../run-folder/run-identity.ts';
import { tenantOfRun } from '../auth/visitor.ts';
import type { SqlQuery } from '../failover/tables.ts';

/** A row's name ends with the start of the period. Its value is the end, or empty until the restored server starts. */
const PREFIX = 'lost since ';
const ROWS = `name LIKE '${PREFIX}%'`;

export async function beginLostPeriod(ask: SqlQuery, backupAtS: number): Promise<void> {
  await ask("INSERT INTO helio_community (name, value) VALUES ($1, '') ON CONFLICT (name) DO UPDATE SET value = ''", [
    `${PREFIX}${Math.floor(backupAtS)}`,
  ]);
}

/** Called when the market opens. @returns whether a receipt is for undone work */
export async function endLostPeriods(
  ask: SqlQuery,
  nowS: number,
): Promise<(receipt: Pick<Receipt, 'run' | 'atS'>) => boolean> {
  await ask(`UPDATE helio_community SET value = $1 WHERE ${ROWS} AND value = ''`, [String(Math.floor(nowS))]);
  const periods = (await ask(`SELECT name, value FROM helio_community WHERE ${ROWS}`)).map(({ name, value }) => ({
    fromS: Number(String(name).slice(PREFIX.length)),
    untilS: Number(value),
  }));
  return ({ run, atS }) =>
    periods.some(({ fromS, untilS }) => fromS <= atS && atS <= untilS) && tenantOfRun(nameIn(run)) !== undefined;
}
