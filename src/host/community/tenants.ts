import { createHash, randomBytes } from 'node:crypto';
import {
  type Credential,
  type Quotas,
  type TenantAccount,
  tenantNameSchema,
  UNLIMITED_BYTES,
} from '../../api/schemas/community.ts';
import type { Row } from '../../coordinator/store/database.ts';
import { newIdentity } from '../../exchange/protocol/identity.ts';
import { HelioError } from '../../util/errors.ts';
import { RENEWAL_S } from '../auth/grants.ts';
import type { SqlQuery } from '../failover/tables.ts';
import { displayNameOf, nameKey, type Person } from '../user-input/person-names.ts';
import type { Usage } from './fair-share.ts';

export interface Tenant extends Person {
  readonly id: string;
  readonly lastSeenAtS?: number | undefined;
  /** The tenant's account in the ledger. Its private key is not kept, so only the operator's commands move credits. */
  readonly account: string;
  readonly quotas: Quotas;
  readonly isSuspended: boolean;
  readonly createdAtS: number;
  /** The computation of its ended jobs. */
  readonly usage: Usage;
}

/**
 * Enough to keep ten LoRA fine-tunes of an 8 B model, and to run four. Any limit of memory would refuse jobs that a large
 * host ran under 0.4.0, so `running-limits.ts` shares the memory that the server has.
 */
export const DEFAULT_QUOTAS: Quotas = {
  storageBytes: 20e9,
  resultBytes: 200e9,
  memoryBytes: UNLIMITED_BYTES,
  chatRequests: 4,
  jobs: 200,
  running: 4,
  shares: 1,
};

/** The owner of the sessions that were started with the operator's password. */
export const OPERATOR = 'operator';
/** A login ends when it has not been used for this long. A browser's outlasts the summer holidays. */
export const IDLE_S = { session: 180 * 86_400, token: 365 * 86_400 } as const;
/** Begins the ID of a token from `heliotrope login`. Other tokens keep the lifetime that their owner chose. */
const LOGIN_PREFIX = 'login-';
const LAST_SEEN_S = 3_600;

interface Issued {
  readonly id: string;
  readonly secret: string;
  readonly expiresAtS: number;
}

const SECRET = /^heliot_[A-Za-z0-9_-]{32}$/;
/** Per tenant and kind. The oldest links and sessions are evicted. */
const MAX_CREDENTIALS = 100;

const nowS = (): number => Math.floor(Date.now() / 1000);
const sha256 = (secret: string): string => createHash('sha256').update(secret).digest('hex');

/** The largest values of the quotas that version 0.4.0 did not have. Its tenants can run what they ran before. */
const UNLIMITED = {
  resultBytes: UNLIMITED_BYTES,
  memoryBytes: UNLIMITED_BYTES,
  chatRequests: 1_000,
} satisfies Partial<Quotas>;

function tenantIn(row: Row | undefined): Tenant | undefined {
  const stored: Tenant | undefined = row && JSON.parse(String(row.data));
  return stored && { ...stored, quotas: { ...UNLIMITED, ...stored.quotas } };
}

/** Tenant accounts and their credentials. Only the SHA-256 of a secret is stored: 192 random bits need no slow hash. */
export class Tenants {
  readonly #ask: SqlQuery;

  constructor(ask: SqlQuery) {
    this.#ask = ask;
  }

  /** Returns the tenant of that name, which is created if it is new. */
  async ensure(name: string, initial: Partial<Tenant> = {}): Promise<Tenant> {
    const tenant: Tenant = {
      id: randomBytes(5).toString('hex'),
      name,
      account: (await newIdentity()).publicKey,
      quotas: DEFAULT_QUOTAS,
      isSuspended: false,
      createdAtS: nowS(),
      usage: { flop: 0, atS: 0 },
      ...initial,
    };
    const values = [tenant.id, name, JSON.stringify(tenant)];
    await this.#ask(
      'INSERT INTO helio_tenants (id, name, version, data) VALUES ($1, $2, 0, $3) ON CONFLICT DO NOTHING',
      values,
    );
    return this.named(name);
  }

  /** @param name an account name, or else a display name @throws HelioError HELIO-1006 if several tenants have it */
  async find(name: string): Promise<Tenant | undefined> {
    if (tenantNameSchema.safeParse(name).success)
      return tenantIn((await this.#ask('SELECT data FROM helio_tenants WHERE name = $1', [name]))[0]);
    const found = (await this.all()).filter((tenant) => nameKey(displayNameOf(tenant)) === nameKey(name));
    if (found.length <= 1) return found[0];
    const accounts = found.map((each) => (each.group === undefined ? each.name : `${each.name} (${each.group})`));
    throw new HelioError(
      'HELIO-1006',
      `${found.length} tenants are called ${name}.`,
      `Give the account name: ${accounts.join(' or ')}.`,
    );
  }

  /** Like {@link find}. @throws HelioError HELIO-1005 */
  async named(name: string): Promise<Tenant> {
    const tenant = await this.find(name);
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
    await this.revokeAll(id);
    await this.#ask('DELETE FROM helio_tenants WHERE id = $1', [id]);
  }

  /** Issues a credential that lasts while it is used. */
  logIn(owner: string, kind: keyof typeof IDLE_S, name: string): Promise<Issued> {
    return this.issue(owner, kind, name, IDLE_S[kind], kind === 'token' ? LOGIN_PREFIX : '');
  }

  /** @returns the secret, which cannot be recovered later @throws HelioError HELIO-1006 at the limit of tokens */
  async issue(tenant: string, kind: Credential['kind'], name: string, forS: number, idPrefix = ''): Promise<Issued> {
    await this.#ask('DELETE FROM helio_credentials WHERE expires_s <= $1', [nowS()]);
    const surplus = (await this.credentials(tenant)).filter((each) => each.kind === kind).slice(MAX_CREDENTIALS - 1);
    if (kind === 'token' && surplus.length > 0)
      throw new HelioError(
        'HELIO-1006',
        `Your account has the maximum of ${MAX_CREDENTIALS} tokens.`,
        'Revoke unused tokens.',
      );
    for (const { id } of surplus) await this.revoke(tenant, id);
    const [id, secret] = [idPrefix + randomBytes(6).toString('hex'), `heliot_${randomBytes(24).toString('base64url')}`];
    const expiresAtS = nowS() + forS;
    await this.#ask(
      'INSERT INTO helio_credentials (id, tenant, kind, name, sha256, created_s, expires_s) VALUES ($1, $2, $3, $4, $5, $6, $7)',
      [id, tenant, kind, name, sha256(secret), nowS(), expiresAtS],
    );
    return { id, secret, expiresAtS };
  }

  /** Consumes a link, and returns its tenant. Only one of two concurrent requests succeeds. */
  async redeem(secret: string): Promise<Tenant | undefined> {
    if (!SECRET.test(secret)) return undefined;
    const [row] = await this.#ask(
      "DELETE FROM helio_credentials WHERE sha256 = $1 AND kind = 'link' AND expires_s > $2 RETURNING tenant",
      [sha256(secret), nowS()],
    );
    return row && this.get(String(row.tenant));
  }

  /** The owner of a valid credential. Renews a login, unless that cannot be stored now, as on a full disk. */
  async authenticate(secret: string, kind: keyof typeof IDLE_S): Promise<Tenant | typeof OPERATOR | undefined> {
    if (!SECRET.test(secret)) return undefined;
    const [row] = await this.#ask(
      'SELECT id, tenant, expires_s FROM helio_credentials WHERE sha256 = $1 AND kind = $2 AND expires_s > $3',
      [sha256(secret), kind, nowS()],
    );
    if (row === undefined) return undefined;
    const [id, expiresS] = [String(row.id), nowS() + IDLE_S[kind]];
    if ((kind === 'session' || id.startsWith(LOGIN_PREFIX)) && expiresS >= Number(row.expires_s) + RENEWAL_S)
      await this.#ask('UPDATE helio_credentials SET expires_s = $2 WHERE id = $1', [id, expiresS]).catch(() => {});
    if (row.tenant === OPERATOR) return OPERATOR;
    const tenant = await this.get(String(row.tenant));
    if (nowS() < (tenant.lastSeenAtS ?? 0) + LAST_SEEN_S) return tenant;
    return this.update(tenant.id, () => ({ lastSeenAtS: nowS() })).catch(() => tenant);
  }

  async accessOf(tenant: string): Promise<NonNullable<TenantAccount['access']>> {
    const credentials = await this.credentials(tenant);
    if (credentials.length === 0) return 'none';
    return credentials.every(({ kind }) => kind === 'link') ? 'invited' : 'signed-in';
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

  /** Revokes all links, sessions and tokens, except the one with the secret `kept`. */
  async revokeAll(owner: string, kept = ''): Promise<void> {
    await this.#ask('DELETE FROM helio_credentials WHERE tenant = $1 AND sha256 <> $2', [owner, sha256(kept)]);
  }

  async endSession(secret: string): Promise<void> {
    await this.#ask("DELETE FROM helio_credentials WHERE sha256 = $1 AND kind = 'session'", [sha256(secret)]);
  }
}

const noSuchTenantError = (name: string): HelioError =>
  new HelioError('HELIO-1005', `There is no tenant ${name}.`, 'List the tenants: `heliotrope community tenants`.');
