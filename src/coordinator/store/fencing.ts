import { HelioError } from '../../util/errors.ts';
import type { Transaction } from './database.ts';

/**
 * Records which process owns a run. Taking a run increments its epoch, a fencing token. Every transaction first writes
 * (epoch, number) to the run's row, which fails after a takeover and locks the row until the transaction ends. So a
 * previous owner cannot commit, however long it was suspended, and an owner that lost a COMMIT response can read the
 * outcome from the row.
 */
const TABLE = `CREATE TABLE IF NOT EXISTS helio_holders (run TEXT PRIMARY KEY, epoch BIGINT NOT NULL, number BIGINT NOT NULL,
  holder TEXT NOT NULL, renewed_s DOUBLE PRECISION NOT NULL, released BIGINT NOT NULL)`;

/** `released` is 0 if owned with a session lock, 1 if released, 2 if owned over pooled connections (no lock). */
const [BY_SESSION, RELEASED, BY_HOST] = [0, 1, 2];

/** Ownership of a run expires after this long without a renewal, even if the owner's database session is still open. */
const STALE_S = 45;

/** SQL condition: the run can be taken. Epoch 0 is excluded, as version 0.2.0 hosts a run with only a session lock. */
const isFree = (nowS: string): string => `epoch > 0 AND (released = ${RELEASED} OR renewed_s < ${nowS} - ${STALE_S})`;

/** A run's assignment to a host, from `helio_runs` in the same database. Only the current assignee can take it. */
export interface RunAssignment {
  readonly copy: string;
  readonly host: string;
  readonly term: number;
}

export interface RunOwnership {
  readonly run: string;
  /** The process name, with a random suffix. */
  readonly holder: string;
  /** The database's location, for messages. */
  readonly place: string;
  /** An SQL expression for the database's clock, in seconds. */
  readonly nowS: string;
  /** The run's assignment to this host in a cluster. If undefined, any process may take the run once it is free. */
  readonly given: RunAssignment | undefined;
}

/**
 * Takes ownership of a run.
 *
 * @param alone whether no other session holds the run's lock
 * @returns the new epoch
 * @throws HelioError HELIO-3005 if another process owns the run
 */
export async function takeRun(transaction: Transaction, held: RunOwnership, alone: boolean): Promise<number> {
  const { run, holder, nowS, given } = held;
  await transaction.query(TABLE);
  await transaction.query(
    `INSERT INTO helio_holders (run, epoch, number, holder, renewed_s, released) VALUES ($1, 0, 0, '', 0, ${RELEASED}) ON CONFLICT (run) DO NOTHING`,
    [run],
  );
  const take = `UPDATE helio_holders SET epoch = epoch + 1, number = 0, holder = $2, renewed_s = ${nowS}, released = ${given === undefined ? BY_SESSION : BY_HOST} WHERE run = $1`;
  const [taken] =
    given === undefined
      ? await transaction.query(
          `${take} AND (holder = $3 OR (${isFree(nowS)})${alone ? ` OR released <> ${BY_HOST}` : ''}) RETURNING epoch`,
          [run, holder, holder],
        )
      : await transaction.query(
          `${take} AND EXISTS (SELECT 1 FROM helio_runs WHERE copy = $3 AND host = $4 AND term = $5) RETURNING epoch`,
          [run, holder, given.copy, given.host, given.term],
        );
  if (taken !== undefined) return Number(taken.epoch);
  const [now] = await transaction.query(
    `SELECT epoch, holder, ${nowS} - renewed_s AS silent_s FROM helio_holders WHERE run = $1`,
    [run],
  );
  const by =
    Number(now?.epoch) === 0
      ? 'one that runs an earlier version of Heliotrope'
      : `${nameOf(now?.holder)}, last seen ${Math.round(Number(now?.silent_s))} s ago`;
  throw new HelioError(
    'HELIO-3005',
    `The run ${run} in ${held.place} is held by another process: ${by}.`,
    'Wait for that process to exit, or stop it.',
  );
}

/**
 * Starts the next numbered transaction of this epoch.
 *
 * @returns false if this transaction is already committed
 * @throws HelioError HELIO-3005 if another process has taken the run
 */
export async function claim(
  transaction: Transaction,
  held: RunOwnership,
  epoch: number,
  number: number,
): Promise<boolean> {
  const [mine] = await transaction.query(
    `UPDATE helio_holders SET number = $3, renewed_s = ${held.nowS} WHERE run = $1 AND epoch = $2 AND number = $4 RETURNING epoch`,
    [held.run, epoch, number, number - 1],
  );
  if (mine !== undefined) return true;
  const [row] = await transaction.query('SELECT epoch, number, holder FROM helio_holders WHERE run = $1', [held.run]);
  if (Number(row?.epoch) === epoch && Number(row?.number) === number) return false;
  throw takenOver(held, row?.holder);
}

/** Renews ownership. @throws HelioError HELIO-3005 if another process has taken the run */
export async function renew(transaction: Transaction, held: RunOwnership, epoch: number): Promise<void> {
  const [mine] = await transaction.query(
    `UPDATE helio_holders SET renewed_s = ${held.nowS} WHERE run = $1 AND epoch = $2 RETURNING epoch`,
    [held.run, epoch],
  );
  if (mine !== undefined) return;
  const [row] = await transaction.query('SELECT holder FROM helio_holders WHERE run = $1', [held.run]);
  throw takenOver(held, row?.holder);
}

/** Releases the run: the next process can take it at once. */
export async function release(transaction: Transaction, held: RunOwnership, epoch: number): Promise<void> {
  await transaction.query(`UPDATE helio_holders SET released = ${RELEASED} WHERE run = $1 AND epoch = $2`, [
    held.run,
    epoch,
  ]);
}

const takenOver = (held: RunOwnership, by: unknown): HelioError =>
  new HelioError(
    'HELIO-3005',
    `The run ${held.run} in ${held.place} was taken over by another process: ${nameOf(by)}.`,
    'No action is needed: this process has committed nothing since, and its islands reconnect to the new one.',
  );

/** The owner's name without its random suffix. */
const nameOf = (holder: unknown): string => String(holder ?? 'unknown').replace(/#.*$/, '');
