import type { Receipt } from '../../exchange/protocol/receipts.ts';
import type { Database, Transaction } from './database.ts';

/** The host's signed receipt for an island's work. Receipts outlive checkpoints, as evidence for either side. */

export interface SignedReceipt {
  readonly receipt: Receipt;
  readonly signature: string;
}

/** `number` rises in the order in which a run's receipts were stored, whatever the clock did. It has gaps. */
export interface ListedReceipt extends SignedReceipt {
  readonly number?: number | undefined;
}

export interface ReceiptBatch {
  readonly signed: readonly SignedReceipt[];
  /** The current Unix time, if expired receipts are to be deleted too. */
  readonly purgeAtS?: number | undefined;
}

/** Minimum retention: 400 days. */
const RETENTION_S = 400 * 86_400;
/** The gap between two merges counts as at most a day of age, so that a clock jump cannot expire receipts. */
const MAX_PAUSE_S = 86_400;
export const MAX_RECEIPTS = 10_000;
/** Rows in one statement. */
const ROWS = 500;

export const RECEIPTS_TABLE = `CREATE TABLE IF NOT EXISTS helio_receipts (run TEXT NOT NULL, island TEXT NOT NULL, fragment BIGINT NOT NULL,
    merged BIGINT NOT NULL, at_s BIGINT NOT NULL, receipt TEXT NOT NULL, PRIMARY KEY (run, fragment, merged, island))`;

/** SQLite has this column in every table. */
const POSTGRES_ROWID = [
  'CREATE SEQUENCE IF NOT EXISTS helio_receipt_numbers',
  'ALTER TABLE helio_receipts ADD COLUMN IF NOT EXISTS rowid BIGINT',
  // A separate statement, because a new column with such a default rewrites the table of all runs.
  "ALTER TABLE helio_receipts ALTER COLUMN rowid SET DEFAULT nextval('helio_receipt_numbers')",
];
/** Rows that one statement numbers, well within its timeout. */
const NUMBERED_ROWS = 20_000;

/**
 * Numbers and indexes a run's receipts. The database assigns the numbers, also to the receipts of earlier releases, so
 * the schema version stays and those releases still open the store. A run has one writer, so numbers commit in order.
 */
export async function indexReceipts(
  transaction: Transaction,
  run: string,
  dialect: Database['dialect'],
): Promise<void> {
  const isPostgres = dialect === 'postgres';
  const added = await transaction.query(
    "INSERT INTO helio_meta (name, value) VALUES ('receipt-indexes', '1') ON CONFLICT DO NOTHING RETURNING name",
  );
  const statements = [
    ...(isPostgres ? POSTGRES_ROWID : []),
    // Every index of SQLite ends with the rowid.
    `CREATE INDEX IF NOT EXISTS helio_receipts_by_number ON helio_receipts (${isPostgres ? 'run, rowid' : 'run'})`,
    'CREATE INDEX IF NOT EXISTS helio_receipts_by_time ON helio_receipts (run, at_s)',
  ];
  if (added.length > 0) for (const statement of statements) await transaction.query(statement);
  if (!isPostgres) return;
  const unnumbered = `SELECT ctid FROM helio_receipts WHERE run = $1 AND rowid IS NULL LIMIT ${NUMBERED_ROWS}`;
  const update = `UPDATE helio_receipts SET rowid = DEFAULT WHERE ctid = ANY (ARRAY(${unnumbered})) RETURNING rowid`;
  while ((await transaction.query(update, [run])).length === NUMBERED_ROWS);
}

/** Inserts receipts and ignores duplicates: each merge is signed once. */
export async function insertReceipts(
  transaction: Transaction,
  run: string,
  receipts: readonly SignedReceipt[],
): Promise<void> {
  for (let from = 0; from < receipts.length; from += ROWS) {
    const some = receipts.slice(from, from + ROWS);
    const placeholders = some.map(
      (_, i) => `($1, ${[2, 3, 4, 5, 6].map((column) => `$${5 * i + column}`).join(', ')})`,
    );
    const values = some.flatMap(({ receipt, signature }) => {
      const { island, fragment, merged, atS } = receipt;
      return [island, fragment, merged, atS, JSON.stringify({ receipt, signature })];
    });
    await transaction.query(
      `INSERT INTO helio_receipts (run, island, fragment, merged, at_s, receipt) VALUES ${placeholders.join(', ')} ON CONFLICT DO NOTHING`,
      [run, ...values],
    );
  }
}

/**
 * Deletes receipts that are old both by the clock and by the summed gaps between their fragment's later merges. The
 * clock alone may be years off, e.g. on a machine that boots at 1970.
 *
 * @param nowS Unix time
 */
export async function purgeReceipts(transaction: Transaction, run: string, nowS: number): Promise<void> {
  const merges =
    'SELECT fragment, merged, MAX(at_s) AS at_s FROM helio_receipts WHERE run = $1 GROUP BY fragment, merged';
  const pairs = `SELECT fragment, merged, at_s, LEAD(at_s) OVER (PARTITION BY fragment ORDER BY merged) AS next_s FROM (${merges}) AS merges`;
  const passed = `CASE WHEN next_s - at_s > ${MAX_PAUSE_S} THEN ${MAX_PAUSE_S} WHEN next_s > at_s THEN next_s - at_s ELSE 0 END`;
  const ages = `SELECT fragment, merged, SUM(${passed}) OVER (PARTITION BY fragment ORDER BY merged DESC) AS age_s FROM (${pairs}) AS pairs`;
  const old = await transaction.query(
    `SELECT fragment, MAX(merged) AS merged FROM (${ages}) AS ages WHERE age_s >= ${RETENTION_S} GROUP BY fragment`,
    [run],
  );
  for (const { fragment, merged } of old)
    await transaction.query(
      'DELETE FROM helio_receipts WHERE run = $1 AND fragment = $2 AND merged <= $3 AND at_s < $4',
      [run, Number(fragment), Number(merged), nowS - RETENTION_S],
    );
}

/** One page of `RunStore.receipts`. */
export async function selectReceipts(
  transaction: Transaction,
  run: string,
  island: string | null,
  skip = 0,
  from?: number,
): Promise<readonly ListedReceipt[]> {
  const [which, values] = island === null ? ['', [run]] : ['AND island = $2', [run, island]];
  if (from !== undefined) {
    const rows = await transaction.query(
      `SELECT rowid AS number, receipt FROM helio_receipts WHERE run = $1 ${which} AND rowid >= $${values.length + 1} ORDER BY rowid LIMIT ${MAX_RECEIPTS}`,
      [...values, from],
    );
    return rows.map((row) => ({ ...(JSON.parse(String(row.receipt)) as SignedReceipt), number: Number(row.number) }));
  }
  const rows = await transaction.query(
    `SELECT receipt FROM helio_receipts WHERE run = $1 ${which} ORDER BY at_s DESC, fragment, merged, island LIMIT ${MAX_RECEIPTS} OFFSET ${Math.trunc(skip)}`,
    values,
  );
  return rows.map((row) => JSON.parse(String(row.receipt)) as SignedReceipt);
}

/** A pagination cursor. */
type Cursor = readonly [atS: number, fragment: number, merged: number, island: string];
const PAGE = 5_000;

/** One page of receipts, oldest first. @param after the end of the previous page */
export async function selectReceiptsAfter(
  transaction: Transaction,
  run: string,
  after: Cursor | undefined,
): Promise<{ readonly receipts: readonly SignedReceipt[]; readonly end: Cursor | undefined }> {
  const from = after === undefined ? '' : 'AND (at_s, fragment, merged, island) > ($2, $3, $4, $5)';
  const rows = await transaction.query(
    `SELECT receipt FROM helio_receipts WHERE run = $1 ${from} ORDER BY at_s, fragment, merged, island LIMIT ${PAGE}`,
    [run, ...(after ?? [])],
  );
  const receipts = rows.map((row) => JSON.parse(String(row.receipt)) as SignedReceipt);
  const last = receipts.length === PAGE ? receipts.at(-1)!.receipt : undefined;
  return { receipts, end: last && [last.atS, last.fragment, last.merged, last.island] };
}
