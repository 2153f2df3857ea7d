/**
 * Writes test/fixtures/releases/COMMIT/data.tar.gz by running a released commit's own commands on loopback.
 * `expected.json` inside holds what that commit reported about the data. All keys in it are throwaway.
 *
 * Usage: node scripts/generate/write-release-data.ts [COMMIT...]. The cluster tables need PostgreSQL.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { s3Options } from '../../src/coordinator/store/s3-blobs.ts';
import { S3Client } from '../../src/coordinator/store/s3-client.ts';
import { tinyRunFile } from '../../test/compat/cli-process.ts';
import { FOLDER_PLACEHOLDER, MOVE_RUN_FILES, RELEASES } from '../../test/compat/releases.ts';
import { startPostgres } from '../../test/services/postgres.ts';
import { startS3 } from '../../test/services/s3.ts';
import { findPostgres } from '../install/postgres.mjs';
import { Writer } from './release-writer.ts';

/** Long enough to be interrupted in the middle. */
const INTERRUPTED_STEPS = 300;
const HOME = ['--yes', '--lat', '48', '--lon', '8', '--time-zone', 'Europe/Berlin', '--mode', 'always'];

/** A finished run, an interrupted run with the state of its island, and an archive of the interrupted run. */
async function writeRuns(writer: Writer, hasServices: boolean) {
  const finished = await writer.json(['train', writer.write('finished.yaml', tinyRunFile(40))]);
  if (hasServices) await writer.start(['provide', ...HOME, '--pv-peak', '8kW', '--battery', '10kWh']).succeeds();
  const file = writer.write('interrupted.yaml', tinyRunFile(INTERRUPTED_STEPS));
  const host = writer.start(['serve', file, '--port', '0', '--no-lan', '--tls', 'self-signed', '--jsonl']);
  const link = await host.link();
  const site = hasServices ? ['--site', 'home/site/site.yaml'] : [];
  const island = writer.start(['join', link, '--name', 'attic', '--threads', '1', '--state', 'attic', ...site]);
  await host.prints(/"kind":"checkpoint"/);
  await host.stop('SIGINT');
  await island.stop('SIGINT');
  const interrupted = JSON.parse(readFileSync(path.join(writer.folder, 'runs/interrupted/summary.json'), 'utf8'));
  if (interrupted.status !== 'interrupted') throw new Error('The run ended before it was interrupted. Try again.');
  writer.remove('**/report.html');
  await writer.start(['runs', 'export', 'interrupted', '--with-keys', '--out', 'archive.tar.gz']).succeeds();
  const receipts = hasServices ? await writer.json(['receipts', 'interrupted']) : [];
  return { finished, interrupted, link, receipts, evaluation: await writer.json(['eval', 'finished']) };
}

/** A market on which a tenant has paid a provider for one run. */
async function writeMarket(writer: Writer) {
  const market = writer.start(['market', 'serve', '--port', '0', '--runs', 'market']);
  const url = ['--market', await market.prints(/--market '([^']+)'/)];
  const as = (who: string) => ({ HELIOTROPE_HOME: path.join(writer.folder, who) });
  const offer = ['--threads', '1', '--price', '5', '--grace-period', '1s', '--pv-peak', 'none'];
  const provider = writer.start(['provide', ...url, ...HOME, ...offer], as('provider'));
  await provider.prints(/offered as/);
  const { key } = await writer.json(['market', 'status', ...url], as('tenant'));
  await writer.start(['ledger', 'top-up', `funds:${key}`, '5', '--runs', 'market']).succeeds();
  const file = writer.write('rented.yaml', tinyRunFile(40));
  await writer.json(['train', file, '--on', 'market', ...url, '--port', '0', '--budget', '2'], as('tenant'));
  await provider.stop('SIGINT');
  const statements = {
    tenant: await writer.json(['ledger', 'statement', ...url], as('tenant')),
    provider: await writer.json(['ledger', 'statement', ...url], as('provider')),
  };
  await market.stop('SIGINT');
  return statements;
}

/** The database and the bucket of a host that was shut down in the middle of a run. */
async function writeCluster(writer: Writer) {
  const database = await startPostgres();
  if (database === undefined)
    throw new Error('The cluster tables need PostgreSQL. `node scripts/install/postgres.mjs` installs it.');
  const s3 = await startS3();
  const client = new pg.Client(database.url);
  try {
    const stores = ['--store', database.url, '--blobs', 's3://runs/all', '--runs', 'cluster-host'];
    const host = writer.start(['serve', ...stores, '--port', '0', '--no-lan', '--data-root', '.'], s3.environment);
    await host.prints(/hosting the runs/);
    const file = writer.write('shared.yaml', tinyRunFile(INTERRUPTED_STEPS));
    const { invitation } = await writer.json(['runs', 'submit', file, '--runs', 'cluster-host']);
    const island = writer.start(['join', invitation, '--name', 'barn', '--threads', '1', '--state', 'barn']);
    await client.connect();
    const query = 'SELECT 1 FROM helio_checkpoints WHERE committed = 1';
    for (const deadlineMs = Date.now() + 300_000; (await client.query(query)).rows.length === 0; await sleep(10))
      if (Date.now() > deadlineMs) throw new Error(`The run made no checkpoint:\n${island.stderr}`);
    await host.stop('SIGTERM');
    await island.stop('SIGINT');
    await client.query(MOVE_RUN_FILES, [writer.folder, FOLDER_PLACEHOLDER]);
    const dump = execFileSync(path.join(findPostgres()!, 'pg_dump'), ['--inserts', '--no-owner', database.url]);
    // Without comments, psql commands and session settings, which differ between PostgreSQL versions.
    writer.write('cluster/tables.sql', dump.toString().replace(/^(?:--|\\|SET |SELECT pg_catalog).*\n/gm, ''));
    const bucket = new S3Client(s3Options('s3://runs', s3.environment), {});
    const get = async (at: string) => Buffer.from((await bucket.request({ method: 'GET', at })).bytes);
    for (const [, key] of (await get('?list-type=2')).toString().matchAll(/<Key>([^<]+)</g))
      writer.write(`cluster/bucket/${key}`, await get(`/${key}`));
    writer.remove('cluster-host');
    return { link: invitation };
  } finally {
    await client.end();
    await Promise.all([database.stop(), s3.stop()]);
  }
}

const wanted = process.argv.slice(2);
for (const { commit, hasServices } of RELEASES.filter((each) => wanted.length === 0 || wanted.includes(each.commit))) {
  const writer = new Writer(commit);
  try {
    const runs = await writeRuns(writer, hasServices);
    const services = hasServices ? { statements: await writeMarket(writer), cluster: await writeCluster(writer) } : {};
    await writer.pack('data.tar.gz', { ...runs, ...services });
  } finally {
    await writer.close();
  }
}
