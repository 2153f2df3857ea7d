import { randomBytes, scrypt, timingSafeEqual } from 'node:crypto';
import type { SqlQuery } from '../failover/tables.ts';
import { KeyedQueue } from './background.ts';

interface StoredHash {
  readonly cost: { readonly N: number; readonly r: number; readonly p: number };
  readonly salt: string;
  readonly hash: string;
}

export const PASSWORD_ROW = 'operator password';
/** One of the scrypt settings that OWASP recommends. It takes 16 MiB. */
const COST = { N: 2 ** 14, r: 8, p: 5 };

/** The password with which the operator signs in without a terminal. All hosts share its hash through the database. */
export class OperatorPassword {
  readonly #ask: SqlQuery;
  /** One hash at a time leaves Node's other worker threads to file access. */
  readonly #hashing = new KeyedQueue();

  constructor(ask: SqlQuery) {
    this.#ask = ask;
  }

  async isSet(): Promise<boolean> {
    return (await this.#stored()) !== undefined;
  }

  async set(password: string): Promise<void> {
    const settings = { cost: COST, salt: randomBytes(16).toString('hex') };
    const stored: StoredHash = { ...settings, hash: (await this.#hash(password, settings)).toString('hex') };
    await this.#ask(
      'INSERT INTO helio_community (name, value) VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET value = excluded.value',
      [PASSWORD_ROW, JSON.stringify(stored)],
    );
  }

  async remove(): Promise<void> {
    await this.#ask('DELETE FROM helio_community WHERE name = $1', [PASSWORD_ROW]);
  }

  async matches(password: string): Promise<boolean> {
    const stored = await this.#stored();
    return stored !== undefined && timingSafeEqual(await this.#hash(password, stored), Buffer.from(stored.hash, 'hex'));
  }

  async #stored(): Promise<StoredHash | undefined> {
    const [row] = await this.#ask('SELECT value FROM helio_community WHERE name = $1', [PASSWORD_ROW]);
    return row && JSON.parse(String(row.value));
  }

  #hash(password: string, { salt, cost }: Omit<StoredHash, 'hash'>): Promise<Buffer> {
    return this.#hashing.run(PASSWORD_ROW, () => {
      const { promise, resolve, reject } = Promise.withResolvers<Buffer>();
      scrypt(password.normalize('NFKC'), salt, 32, cost, (error, hash) =>
        error === null ? resolve(hash) : reject(error),
      );
      return promise;
    });
  }
}
