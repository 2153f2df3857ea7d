import { createHash, randomBytes, timingSafeEqual } from 'node:crypto';
import { chmodSync, existsSync, readdirSync, rmSync, unlinkSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { roleSchema } from '../../api/schemas/access.ts';
import { withReserve } from '../../util/disk-reserve.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { readRebuildable, withoutRepeats } from '../../util/json-file.ts';
import { hostFolder } from '../listener/host-address.ts';

/**
 * Access grants, stored as one file each in `runs/.host/`. Write access to that folder amounts to owning the host, so
 * the CLI creates and revokes grants without the server, and grants survive a restart. Only the SHA-256 of a secret is
 * stored: 192 random bits need no slow hash.
 */

export const MAX_NAME_CHARS = 100;
/** A login that is used is renewed this often. */
export const RENEWAL_S = 86_400;

const ID = /^[a-z0-9]{10}$/;

const grantSchema = z.object({
  id: z.string().regex(ID),
  /** A link signs in one browser once and becomes a session. A token is for programs. A verifier only gets checks. */
  kind: z.enum(['link', 'session', 'token', 'verifier']),
  name: z.string().max(MAX_NAME_CHARS),
  role: roleSchema,
  /** Limits the access grant to one run and, for the owner role, to one island. Null means no limit. */
  run: z.string().nullable(),
  island: z.string().nullable(),
  sha256: z.string().length(64),
  createdS: z.number(),
  expiresS: z.number(),
});
export type Grant = z.output<typeof grantSchema>;
export type GrantTerms = Pick<Grant, 'kind' | 'name' | 'role' | 'run' | 'island'> & { readonly forS: number };

/** Format of a secret. Its first part is the grant ID, which is also the file name. */
const SECRET = /^helio_([a-z0-9]{10})_([A-Za-z0-9_-]{32})$/;
/** Limit per kind of grant. The oldest links and sessions are evicted. */
const MAX_GRANTS = 1_000;

export class Grants {
  readonly #folder: string;
  readonly #nowS: () => number;
  readonly #say: (notice: string) => void;

  /**
   * @param runs the directory that contains the run folders
   * @param say reports each damaged grant once
   */
  constructor(runs: string, nowS: () => number = () => Date.now() / 1000, say: (notice: string) => void = () => {}) {
    this.#folder = hostFolder(runs);
    this.#nowS = nowS;
    this.#say = withoutRepeats(say);
  }

  /** @returns the grant and its secret, which cannot be recovered later */
  make({ forS, ...terms }: GrantTerms): { readonly secret: string; readonly grant: Grant } {
    this.#evict(terms.kind);
    const id = Array.from(randomBytes(10), (byte) => (byte % 36).toString(36)).join('');
    const secret = `helio_${id}_${randomBytes(24).toString('base64url')}`;
    const createdS = Math.floor(this.#nowS());
    const grant: Grant = { id, ...terms, sha256: sha256(secret), createdS, expiresS: createdS + Math.ceil(forS) };
    this.#write(grant);
    return { secret, grant };
  }

  /** Makes a grant valid for `forS` from now, at most once a day. @returns whether it was renewed */
  renew(grant: Grant, forS: number): boolean {
    const expiresS = Math.floor(this.#nowS()) + forS;
    if (expiresS < grant.expiresS + RENEWAL_S) return false;
    try {
      this.#write({ ...grant, expiresS });
      return true;
    } catch {
      // A full disk must not refuse a valid session. The next request tries again.
      return false;
    }
  }

  #write(grant: Grant): void {
    makeFolder(this.#folder);
    chmodSync(this.#folder, 0o700);
    withReserve(path.dirname(this.#folder), () =>
      writeFileAtomic(this.#fileOf(grant.id), `${JSON.stringify(grant, null, 2)}\n`, 0o600),
    );
  }

  /** Returns the grant of a secret, or undefined if it is unknown, of another kind, expired or revoked. */
  find(secret: string, kind: Grant['kind']): Grant | undefined {
    const [, id] = SECRET.exec(secret) ?? [];
    const grant = id === undefined ? undefined : this.#read(id);
    if (grant === undefined || grant.kind !== kind || grant.expiresS <= this.#nowS()) return undefined;
    return timingSafeEqual(Buffer.from(sha256(secret)), Buffer.from(grant.sha256)) ? grant : undefined;
  }

  /** Consumes a single-use link. Only one of two concurrent requests succeeds. */
  useUp(secret: string): Grant | undefined {
    const grant = this.find(secret, 'link');
    if (grant === undefined) return undefined;
    try {
      unlinkSync(this.#fileOf(grant.id));
      return grant;
    } catch {
      return undefined;
    }
  }

  /** @returns whether the grant existed */
  revoke(id: string): boolean {
    if (!ID.test(id) || !existsSync(this.#fileOf(id))) return false;
    rmSync(this.#fileOf(id), { force: true });
    return true;
  }

  /** Revokes all grants, and stores these instead. */
  replaceAll(grants: readonly Grant[]): void {
    for (const { id } of this.#all()) this.revoke(id);
    for (const grant of grants) this.#write(grant);
  }

  /** All valid grants, newest first. */
  list(): readonly Grant[] {
    const valid = this.#all().filter(({ expiresS }) => expiresS > this.#nowS());
    return valid.toSorted((a, b) => b.createdS - a.createdS);
  }

  /** Evicts expired grants and, at the limit, the oldest. @throws HelioError at the limit of tokens */
  #evict(kind: Grant['kind']): void {
    const nowS = this.#nowS();
    const valid: Grant[] = [];
    for (const grant of this.#all()) {
      if (grant.expiresS <= nowS) this.revoke(grant.id);
      else if (grant.kind === kind) valid.push(grant);
    }
    if (valid.length < MAX_GRANTS) return;
    if (kind === 'token')
      throw new HelioError(
        'HELIO-1006',
        `This host already has the maximum of ${MAX_GRANTS} tokens.`,
        'Revoke unused tokens: `heliotrope token revoke ID`.',
      );
    valid.sort((a, b) => a.createdS - b.createdS);
    for (const { id } of valid.slice(0, valid.length - MAX_GRANTS + 1)) this.revoke(id);
  }

  #all(): readonly Grant[] {
    let names: readonly string[];
    try {
      names = readdirSync(this.#folder);
    } catch {
      return [];
    }
    return names.flatMap((name) => this.#read(name.replace(/\.json$/, '')) ?? []);
  }

  #read(id: string): Grant | undefined {
    if (!ID.test(id)) return undefined;
    const consequence = `That token or session is refused. Remove it with \`heliotrope token revoke ${id}\`, and create another.`;
    return readRebuildable(this.#fileOf(id), grantSchema, this.#say, consequence);
  }

  readonly #fileOf = (id: string): string => path.join(this.#folder, `${id}.json`);
}

const sha256 = (secret: string): string => createHash('sha256').update(secret).digest('hex');
