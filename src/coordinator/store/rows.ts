import type { Transaction, Value } from './database.ts';

/** Rows per statement. More would save round trips, but SQLite parses many numbered parameters slowly. */
const MAX_ROWS = 128;

/**
 * Inserts rows in batches.
 *
 * @param head `INSERT INTO TABLE (COLUMNS)`
 * @param tail a clause after the values, such as `ON CONFLICT …`
 */
export async function insertRows(
  transaction: Transaction,
  head: string,
  rows: readonly (readonly Value[])[],
  tail = '',
): Promise<void> {
  for (let at = 0; at < rows.length; ) {
    // Lengths are powers of two, so that there are few different statements to prepare.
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
