import { existsSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { HelioError } from '../../util/errors.ts';
import { sqliteCode } from '../../util/sqlite-errors.ts';
import type { Row, Transaction, Value } from './database.ts';
import type { RunStore } from './run-store.ts';
import { selectRecords, selectSeries } from './series.ts';

export type StoredHistory = Pick<RunStore, 'records' | 'series' | 'close'>;

/**
 * Reads the database of a run that is not being hosted, without migrating it or taking ownership. The file is opened
 * per query, so that a reader never blocks resuming the run.
 *
 * @returns undefined if the file is missing, locked, or from a version without time series
 */
export function readStore(file: string): StoredHistory | undefined {
  if (!existsSync(file)) return undefined;
  try {
    const run = withDatabase(file, (database) => {
      const [row] = database.prepare('SELECT run FROM helio_series LIMIT 1').all();
      if (row === undefined) throw new Error('it has no series');
      return String(row.run);
    });
    const transaction = readingFrom(file);
    return {
      records: (query) => selectRecords(transaction, run, query),
      series: (query) => selectSeries(transaction, run, query),
      close: async () => {},
    };
  } catch {
    return undefined;
  }
}

function withDatabase<T>(file: string, work: (database: DatabaseSync) => T): T {
  const database = new DatabaseSync(file, { readOnly: true });
  try {
    return work(database);
  } finally {
    database.close();
  }
}

const readingFrom = (file: string): Transaction => ({
  query: async (sql: string, values: readonly Value[] = []): Promise<readonly Row[]> => {
    try {
      return withDatabase(file, (database) => database.prepare(sql.replaceAll('$', '?')).all(...values));
    } catch (error) {
      if (sqliteCode(error) !== 'busy') throw error;
      throw new HelioError('HELIO-3005', 'The run is being hosted again.', 'Try again in a moment.', { cause: error });
    }
  },
});
