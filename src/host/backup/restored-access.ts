/**
 * A backup cannot know which people, tokens, links and passwords were removed after it, so a restore uses none of its
 * credentials. They come from the data that it replaces, or else everybody signs in anew.
 */

import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Row } from '../../coordinator/store/database.ts';
import { Grants } from '../auth/grants.ts';
import { communityFolder } from '../community/community.ts';
import { openDatabase } from '../community/database.ts';
import { PASSWORD_ROW } from '../community/operator-password.ts';
import { OPERATOR, type Tenant, Tenants } from '../community/tenants.ts';
import type { SqlQuery } from '../failover/tables.ts';

export interface RestoredAccess {
  /** Whether the replaced data's credentials were kept. Otherwise none works. */
  readonly isKept: boolean;
  /** The people of the backup who have been removed or suspended since. */
  readonly suspended: readonly string[];
}

export const ALL_REVOKED: RestoredAccess = { isKept: false, suspended: [] };

interface LatestAccess {
  readonly tenants: readonly Tenant[];
  readonly credentials: readonly Row[];
  readonly password: string | undefined;
}

const CREDENTIAL_COLUMNS = ['id', 'tenant', 'kind', 'name', 'sha256', 'created_s', 'expires_s'] as const;

export const databaseIn = (runs: string): string => path.join(communityFolder(runs), 'community.sqlite');

async function storedValue(ask: SqlQuery, name: string): Promise<string | undefined> {
  const [row] = await ask('SELECT value FROM helio_community WHERE name = $1', [name]);
  return row && String(row.value);
}

/** A server draws this key at its first start. */
const serverIdOf = (ask: SqlQuery): Promise<string | undefined> => storedValue(ask, 'pool');

export async function revokeAllAccess(ask: SqlQuery): Promise<void> {
  await ask('DELETE FROM helio_credentials');
  await ask('DELETE FROM helio_community WHERE name = $1', [PASSWORD_ROW]);
}

/** Undefined if the folder holds another server, such as an empty one that was started after a loss. */
async function latestAccessIn(runs: string, server: string | undefined): Promise<LatestAccess | undefined> {
  if (server === undefined || !existsSync(databaseIn(runs))) return undefined;
  const { ask, close } = await openDatabase(communityFolder(runs), undefined);
  try {
    if ((await serverIdOf(ask)) !== server) return undefined;
    return {
      tenants: await new Tenants(ask).all(),
      credentials: await ask(`SELECT ${CREDENTIAL_COLUMNS.join(', ')} FROM helio_credentials`),
      password: await storedValue(ask, PASSWORD_ROW),
    };
  } finally {
    await close();
  }
}

/**
 * Gives a restored runs folder the access that `replaced` gives. Removed people are suspended, not deleted, because
 * their files may be the reason for the restore.
 * @param ask the database of `restored`
 */
export async function restoreAccess(ask: SqlQuery, restored: string, replaced: string): Promise<RestoredAccess> {
  const grants = new Grants(restored);
  await revokeAllAccess(ask);
  grants.replaceAll([]);
  // A damaged database is a reason to restore.
  const latest = await latestAccessIn(replaced, await serverIdOf(ask)).catch(() => undefined);
  if (latest === undefined) return ALL_REVOKED;

  const tenants = new Tenants(ask);
  const all = await tenants.all();
  const active = new Set(latest.tenants.filter(({ isSuspended }) => !isSuspended).map(({ id }) => id));
  const suspended = all.filter(({ id, isSuspended }) => !isSuspended && !active.has(id));
  for (const { id } of suspended) await tenants.update(id, () => ({ isSuspended: true }));
  const owners = new Set([OPERATOR, ...all.map(({ id }) => id)]);
  for (const row of latest.credentials.filter(({ tenant }) => owners.has(String(tenant))))
    await ask(
      `INSERT INTO helio_credentials (${CREDENTIAL_COLUMNS.join(', ')}) VALUES ($1, $2, $3, $4, $5, $6, $7)`,
      CREDENTIAL_COLUMNS.map((column) => (column.endsWith('_s') ? Number : String)(row[column])),
    );
  if (latest.password !== undefined)
    await ask('INSERT INTO helio_community (name, value) VALUES ($1, $2)', [PASSWORD_ROW, latest.password]);
  grants.replaceAll(new Grants(replaced).list());
  return { isKept: true, suspended: suspended.map(({ name }) => name) };
}
