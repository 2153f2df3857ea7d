import { afterAll, expect, it } from 'vitest';
import { explainDatabase } from '../../../src/coordinator/store/postgres.ts';
import { PostgresSession } from '../../../src/coordinator/store/postgres-session.ts';
import { startPostgres } from '../../services/postgres.ts';

/** The server requires TLS, and has a self-signed certificate. The expected outcomes are those of psql. */
const server = await startPostgres({ requiresTls: true });
afterAll(() => server?.stop());

const open = (query: string) => PostgresSession.open(server!.url + query, 'test', 60_000, () => {});

it.skipIf(server === undefined).each(['', '?sslmode=prefer', '?sslmode=require'])('connects with %j', async (query) => {
  const session = await open(query);
  const { rows } = await session.query('SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()', [], 60_000);
  session.destroy(new Error('done'));
  expect(rows).toEqual([{ ssl: true }]);
});

it.skipIf(server === undefined).each(['verify-full', 'disable'])('is refused with sslmode=%s', async (mode) => {
  const error = await open(`?sslmode=${mode}`).catch((thrown) => explainDatabase(thrown, 'db'));
  expect(error).toMatchObject({ remedy: expect.stringContaining('sslrootcert=FILE') });
});
