import { expect, it, onTestFinished } from 'vitest';
import { findPostgres } from '../../../scripts/install/postgres.mjs';
import { Statements } from '../../../src/host/failover/sql-connection.ts';
import {
  addRun,
  filesOf,
  makeTables,
  removeFile,
  type SqlQuery,
  writeFile,
} from '../../../src/host/failover/tables.ts';
import { startPostgres } from '../../services/postgres.ts';

it.skipIf(findPostgres() === undefined)("lets only a run's owner delete a file of its replica", async () => {
  const server = (await startPostgres())!;
  const statements = new Statements(server.url, 'test');
  onTestFinished(() => statements.close().finally(server.stop));
  const ask: SqlQuery = (sql, values) => statements.ask(sql, values);
  await makeTables(ask);
  const owner = { name: 'flower', copy: 'c', host: 'own', term: 1 };
  await addRun(ask, owner);
  for (const file of ['settled', 'pending']) await writeFile(ask, owner, file, '{}');
  expect(await removeFile(ask, { ...owner, term: 0 }, 'pending')).toBe(false);
  expect([await removeFile(ask, owner, 'settled'), await removeFile(ask, owner, 'settled')]).toEqual([true, true]);
  expect([...(await filesOf(ask, 'c')).keys()]).toEqual(['pending']);
});
