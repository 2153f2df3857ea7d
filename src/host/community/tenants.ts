import { createHash, randomBytes } from 'node:crypto';
import type { Credential, Quotas } from '../../api-schemas/community.ts';
import type { Row } from '../../coordinator/store/database.ts';
import { newIdentity } from '../../protocol/identity.ts';
import { HelioError } from '../../util/errors.ts';
import type { SqlQuery } from '../failover/tables.ts';
import type { Usage } from './fair-share.ts';

export interface Tenant {
  readonly id: string;
  /** The account name, which commands and URLs use. */
  readonly name: string;
  readonly displayName?: string | undefined;
  /** The tenant's account in the ledger. Its private key is not kept, so only the operator's commands move credits. */
  readonly account: string;
  readonly quotas: Quotas;
  readonly isSuspended: boolean;
  readonly createdAtS: number;
  /** The computation of its ended jobs. */
  readonly usage: Usage;
}

/** Enough to keep ten LoRA fine-tunes of an 8 B model, and to run four. */
export const DEFAULT_QUOTAS: Quotas = {
  storageBytes: 20e9,
  resultBytes: 200e9,
  memoryBytes: 16e9,
  chatRequests: 4,
  jobs: 200,
  running: 4,
  shares: 1,
};

export const displayNameOf = ({ displayName, name }: Pick<Tenant, 'name' | 'displayName'>): string =>
  displayName ?? name;

const SECRET = /^heliot_[A-Za-z0-9_-]{32}$/;
/** Per tenant and kind. The oldest links and sessions are evicted. */
const MAX_CREDENTIALS = 100;

const nowS = (): number => Math.floor(Date.now() / 1000);
const sha256 = (secret: string): string => createHash('sha256').update(secret).digest('hex');

/** A quota that is newer than the stored tenant has its default. */
function tenantIn(row: Row | undefined): Tenant | undefined {
  const stored: Tenant | undefined = row && JSON.parse(String(row.data));
  return stored && { ...stored, quotas: { ...DEFAULT_QUOTAS, ...stored.quotas } };
}

/** Tenant accounts and their credentials. Only the SHA-256 of a secret is stored: 192 random bits need no slow hash. */
export class Tenants {
  readonly #ask: SqlQuery;

  constructor(ask: SqlQuery) {
    this.#ask = ask;
  }

  /** Returns the tenant of that name, which is created if it is new. */
  async ensure(name: string): Promise<Tenant> {
    const tenant: Tenant = {
      id: randomBytes(5).toString('hex'),
      name,
      account: (await newIdentity()).publicKey,
      quotas: DEFAULT_QUOTAS,
      isSuspended: false,
      createdAtS: nowS(),
      usage: { flop: 0, atS: 0 },
    };
    const values = [tenant.id, name, JSON.stringify(tenant)];
    await this.#ask(
      'INSERT INTO helio_tenants (id, name, version, data) VALUES ($1, $2, 0, $3) ON CONFLICT DO NOTHING',
      values,
    );
    return this.named(name);
  }

  /** @throws HelioError HELIO-1005 */
  async named(name: string): Promise<Tenant> {
    const tenant = tenantIn((await this.#ask('SELECT data FROM helio_tenants WHERE name = $1', [name]))[0]);
    if (tenant === undefined) throw noSuchTenantError(name);
    return tenant;
  }

  /** @throws HelioError HELIO-1005 */
  async get(id: string): Promise<Tenant> {
    const tenant = tenantIn((await this.#ask('SELECT data FROM helio_tenants WHERE id = $1', [id]))[0]);
    if (tenant === undefined) throw noSuchTenantError(id);
    return tenant;
  }

  async all(): Promise<readonly Tenant[]> {
    return (await this.#ask('SELECT data FROM helio_tenants ORDER BY name')).map((row) => tenantIn(row)!);
  }

  async update(id: string, change: (tenant: Tenant) => Partial<Tenant>): Promise<Tenant> {
    for (;;) {
      const [row] = await this.#ask('SELECT version, data FROM helio_tenants WHERE id = $1', [id]);
      if (row === undefined) throw noSuchTenantError(id);
      const before = tenantIn(row)!;
      const after = { ...before, ...change(before) };
      const written = await this.#ask(
        'UPDATE helio_tenants SET version = version + 1, data = $3 WHERE id = $1 AND version = $2 RETURNING id',
        [id, Number(row.version), JSON.stringify(after)],
      );
      if (written.length > 0) return after;
    }
  }

  async remove(id: string): Promise<void> {
    await this.#ask('DELETE FROM helio_credentials WHERE tenant = $1', [id]);
    await this.#ask('DELETE FROM helio_tenants WHERE id = $1', [id]);
  }

  /** @returns the secret, which cannot be recovered later @throws HelioError HELIO-1006 at the limit of tokens */
  async issue(
    tenant: string,
    kind: Credential['kind'],
    name: string,
    forS: number,
  ): Promise<{ id: string; secret: string }> {
    await this.#ask('DELETE FROM helio_credentials WHERE expires_s <= $1', [nowS()]);
    const surplus = (await this.credentials(tenant)).filter((each) => each.kind === kind).slice(MAX_CREDENTIALS - 1);
    if (kind === 'token' && surplus.length > 0)
      throw new HelioError(
        'HELIO-1006',
        `Your account has the maximum of ${MAX_CREDENTIALS} tokens.`,
        'Revoke unused tokens.',
      );
    for (const { id } of surplus) await this.revoke(tenant, id);
    const [id, secret] = [randomBytes(6).toString('hex'), `heliot_${randomBytes(24).toString('base64url')}`];
    await this.#ask(
      'INSERT INTO helio_credentials (id, tenant, kind, name, sha256, created_s, expires_s) VALUES ($1, $2, $3, $4, $5, $6, $7)',
      [id, tenant, kind, name, sha256(secret), nowS(), nowS() + forS],
    );
    return { id, secret };
  }

  /** The tenant of a valid credential. A link is consumed: of two concurrent requests, only one succeeds. */
  async authenticate(secret: string, kind: Credential['kind']): Promise<Tenant | undefined> {
    if (!SECRET.test(secret)) return undefined;
    const valid = 'FROM helio_credentials WHERE sha256 = $1 AND kind = $2 AND expires_s > $3';
    const sql = kind === 'link' ? `DELETE ${valid} RETURNING tenant` : `SELECT tenant ${valid}`;
    const [row] = await this.#ask(sql, [sha256(secret), kind, nowS()]);
    return row && this.get(String(row.tenant));
  }

  /** Newest first. */
  async credentials(tenant: string): Promise<Credential[]> {
    const rows = await this.#ask(
      'SELECT id, kind, name, created_s, expires_s FROM helio_credentials WHERE tenant = $1 AND expires_s > $2 ORDER BY created_s DESC',
      [tenant, nowS()],
    );
    return rows.map((row) => ({
      id: String(row.id),
      kind: row.kind as Credential['kind'],
      name: String(row.name),
      createdAtS: Number(row.created_s),
      expiresAtS: Number(row.expires_s),
    }));
  }

  /** @returns whether the tenant had this credential */
  async revoke(tenant: string, id: string): Promise<boolean> {
    return (
      (await this.#ask('DELETE FROM helio_credentials WHERE tenant = $1 AND id = $2 RETURNING id', [tenant, id]))
        .length > 0
    );
  }

  async endSession(secret: string): Promise<void> {
    await this.#ask("DELETE FROM helio_credentials WHERE sha256 = $1 AND kind = 'session'", [sha256(secret)]);
  }
}

const noSuchTenantError = (name: string): HelioError =>
  new HelioError('HELIO-1005', `There is no tenant ${name}.`, 'List the tenants: `heliotrope community tenants`.');
