import { createHash, randomBytes, timingSafeEqual } from 'node:crypto';
import { chmodSync, readdirSync, readFileSync, rmSync, statSync, unlinkSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { roleSchema } from '../../report/api-schema.ts';
import { hostFolder } from '../../run/network/host-address.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeWhole } from '../../util/files.ts';

/**
 * Who may see and do what, one file each in `runs/.host/`: whoever may write there is the host's owner. So a command makes and revokes them without asking the process
 * that serves, and they outlast it. Of a secret only its SHA-256 is kept: 192 random bits need no slower hash.
 */

export const MAX_NAME_CHARS = 100;

const grantSchema = z.object({
  id: z.string().regex(/^[a-z0-9]{10}$/),
  /** A link opens one browser once, and becomes a session; a token is for programs. */
  kind: z.enum(['link', 'session', 'token']),
  name: z.string().max(MAX_NAME_CHARS),
  role: roleSchema,
  /** Only this run, and of an owner his island; null for all. */
  run: z.string().nullable(),
  island: z.string().nullable(),
  sha256: z.string().length(64),
  createdS: z.number(),
  expiresS: z.number(),
});
export type Grant = z.output<typeof grantSchema>;
export type Terms = Pick<Grant, 'kind' | 'name' | 'role' | 'run' | 'island'> & { readonly forS: number };

/** What a secret looks like; its first part names the file. */
const SECRET = /^helio_([a-z0-9]{10})_([A-Za-z0-9_-]{32})$/;
/** Of each kind; of links and sessions the oldest go. */
const MOST = 1_000;

export class Grants {
  readonly #folder: string;
  readonly #nowS: () => number;

  /** @param runs the folder of runs */
  constructor(runs: string, nowS: () => number = () => Date.now() / 1000) {
    this.#folder = hostFolder(runs);
    this.#nowS = nowS;
  }

  /** @returns the secret, which nobody can read again */
  make({ forS, ...terms }: Terms): { readonly secret: string; readonly grant: Grant } {
    this.#makeRoom(terms.kind);
    const id = Array.from(randomBytes(10), (byte) => (byte % 36).toString(36)).join('');
    const secret = `helio_${id}_${randomBytes(24).toString('base64url')}`;
    const createdS = Math.floor(this.#nowS());
    const grant: Grant = { id, ...terms, sha256: sha256(secret), createdS, expiresS: createdS + Math.ceil(forS) };
    makeFolder(this.#folder);
    chmodSync(this.#folder, 0o700);
    writeWhole(this.#fileOf(id), `${JSON.stringify(grant, null, 2)}\n`, 0o600);
    return { secret, grant };
  }

  /** What somebody who shows this secret was granted; undefined where it is unknown, of another kind, expired or revoked. */
  find(secret: string, kind: Grant['kind']): Grant | undefined {
    const [, id] = SECRET.exec(secret) ?? [];
    const grant = id === undefined ? undefined : this.#read(id);
    if (grant === undefined || grant.kind !== kind || grant.expiresS <= this.#nowS()) return undefined;
    return timingSafeEqual(Buffer.from(sha256(secret)), Buffer.from(grant.sha256)) ? grant : undefined;
  }

  /** Uses a link up: of two who come at once, one is let in. */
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

  /** @returns whether there was one */
  revoke(id: string): boolean {
    if (this.#read(id) === undefined) return false;
    rmSync(this.#fileOf(id), { force: true });
    return true;
  }

  /** Those that are valid, the newest first. */
  list(): readonly Grant[] {
    const valid = this.#all().filter(({ expiresS }) => expiresS > this.#nowS());
    return valid.toSorted((a, b) => b.createdS - a.createdS);
  }

  /** Forgets what has expired, and of too many the oldest. @throws HelioError where tokens are too many: nobody else revokes them */
  #makeRoom(kind: Grant['kind']): void {
    const nowS = this.#nowS();
    const valid: Grant[] = [];
    for (const grant of this.#all()) {
      if (grant.expiresS <= nowS) this.revoke(grant.id);
      else if (grant.kind === kind) valid.push(grant);
    }
    if (valid.length < MOST) return;
    if (kind === 'token')
      throw new HelioError('HELIO-1006', `There are ${MOST} tokens.`, 'Revoke some: `heliotrope token revoke ID`.');
    valid.sort((a, b) => a.createdS - b.createdS);
    for (const { id } of valid.slice(0, valid.length - MOST + 1)) this.revoke(id);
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
    if (!/^[a-z0-9]{10}$/.test(id)) return undefined;
    try {
      const file = this.#fileOf(id);
      if (statSync(file).size > 10_000) return undefined;
      return grantSchema.safeParse(JSON.parse(readFileSync(file, 'utf8'))).data;
    } catch {
      return undefined;
    }
  }

  readonly #fileOf = (id: string): string => path.join(this.#folder, `${id}.json`);
}

const sha256 = (secret: string): string => createHash('sha256').update(secret).digest('hex');
