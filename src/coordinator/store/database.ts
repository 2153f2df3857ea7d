import { HelioError } from '../../util/errors.ts';

/** A value that SQLite and PostgreSQL store alike. Integers stay below 2⁵³. */
export type Value = string | number | null;
export type Row = Readonly<Record<string, unknown>>;

/** The SQL interface that a run's store needs; parameters are $1, $2 … */
export interface Transaction {
  query(sql: string, values?: readonly Value[]): Promise<readonly Row[]>;
}

export interface Database {
  /** The location for messages, without credentials. */
  readonly place: string;
  /** Default: SQLite. */
  readonly dialect?: 'postgres';
  /**
   * Runs `work` in an atomic transaction, and resolves once it is durable.
   *
   * @throws HelioError HELIO-3002 to 3004 if the write fails, HELIO-3005 if another process owns the run
   */
  transact<T>(work: (transaction: Transaction) => Promise<T>): Promise<T>;
  /** Reads without writing a fencing token, and so also on a full disk. Only a file that is locked offers it. */
  readonly read?: Transaction['query'];
  /** @throws HelioError within a few seconds if the database is unavailable */
  ping(): Promise<void>;
  close(): Promise<void>;
}

/** Whether an error means that another process owns the run. */
export const isHeld = (error: unknown): boolean => error instanceof HelioError && error.code === 'HELIO-3005';

/** A request has reached a run's store after its session closed it. The run's folder or next session answers soon. */
export class StoreClosedError extends HelioError {
  constructor() {
    super('HELIO-3006', 'The run is being saved by its host.', 'Try again in a moment.');
  }
}

/** Rows per statement. More would save round trips, but SQLite parses many numbered parameters slowly. */
const MAX_ROWS = 128;

/** Inserts rows in batches, between `head` (`INSERT INTO TABLE (COLUMNS)`) and `tail` (such as `ON CONFLICT …`). */
export async function insertRows(
  transaction: Transaction,
  head: string,
  rows: readonly (readonly Value[])[],
  tail = '',
): Promise<void> {
  for (let at = 0; at < rows.length;) {
    // Insert rows in batches whose sizes are powers of two, so that few different statements are prepared.
    const count = Math.min(MAX_ROWS, 2 ** Math.floor(Math.log2(rows.length - at)));
    const some = rows.slice(at, at + count);
    const columns = some[0]!.length;
    const placeholders = some.map(
      (_, i) => `(${Array.from({ length: columns }, (_, column) => `$${i * columns + column + 1}`).join(', ')})`,
    );
    await transaction.query(`${head} VALUES ${placeholders.join(', ')} ${tail}`, some.flat());
    at += count;
  }
}
