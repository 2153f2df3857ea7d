import { existsSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { HelioError } from '../../util/errors.ts';
import type { Row, Transaction, Value } from './database.ts';
import type { RunStore } from './run-store.ts';
import { selectRecords, selectSeries } from './series.ts';

/** What a run's database says of how it went. */
export type StoredHistory = Pick<RunStore, 'records' | 'series' | 'close'>;

/**
 * Reads the database of a run that nobody hosts, and changes nothing in it: neither its version nor who has it. It is open for as long as an answer takes, so that
 * whoever looks keeps nobody from going on with the run.
 *
 * @returns undefined where there is none, another process has it, or it is of a version that kept no series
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
      if (!/database is locked/.test(String(error))) throw error;
      throw new HelioError('HELIO-3005', 'The run is being hosted again.', 'Look again in a moment.', { cause: error });
    }
  },
});
