/** A restore undoes later removals. If the server's latest state is at hand, the operator is told which. */

import { Grants } from '../auth/grants.ts';
import { communityFolder } from '../community/community.ts';
import { openDatabase } from '../community/database.ts';
import { Tenants } from '../community/tenants.ts';

/** A person who may sign in, or a token, which belongs to a person or else to the host. */
export type Access =
  | { readonly kind: 'person'; readonly id: string; readonly name: string }
  | { readonly kind: 'token'; readonly id: string; readonly name: string; readonly person: string | null };

async function accessIn(runs: string): Promise<readonly Access[]> {
  const access = new Grants(runs)
    .list()
    .filter(({ kind }) => kind === 'token' || kind === 'verifier')
    .map(({ id, name }): Access => ({ kind: 'token', id, name, person: null }));
  const database = await openDatabase(communityFolder(runs), undefined);
  try {
    const tenants = new Tenants(database.ask);
    for (const { id: tenant, name: person, isSuspended } of await tenants.all()) {
      if (isSuspended) continue;
      access.push({ kind: 'person', id: tenant, name: person });
      for (const { kind, id, name } of await tenants.credentials(tenant))
        if (kind === 'token') access.push({ kind, id, name, person });
    }
    return access;
  } finally {
    await database.close();
  }
}

/**
 * The access that `restored` gives and `replaced` does not. Both are runs folders of stopped servers.
 * @throws HelioError if a database is damaged
 */
export async function revivedAccess(restored: string, replaced: string): Promise<readonly Access[]> {
  const latest = new Set((await accessIn(replaced)).map(({ id }) => id));
  const revived = (await accessIn(restored)).filter(({ id }) => !latest.has(id));
  const people = new Set(revived.flatMap(({ kind, name }) => (kind === 'person' ? [name] : [])));
  // Removing a person also removes their tokens.
  return revived.filter((each) => each.kind === 'person' || each.person === null || !people.has(each.person));
}
