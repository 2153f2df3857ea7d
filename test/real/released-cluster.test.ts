import { globSync, readFileSync } from 'node:fs';
import pg from 'pg';
import { describe, expect, it, onTestFinished } from 'vitest';
import { findPostgres } from '../../scripts/install/postgres.mjs';
import { s3Options } from '../../src/coordinator/store/s3-blobs.ts';
import { S3Client } from '../../src/coordinator/store/s3-client.ts';
import { returningLink, unpack } from '../compat/release-data.ts';
import { FOLDER_PLACEHOLDER, MOVE_RUN_FILES, RELEASES } from '../compat/releases.ts';
import { startPostgres } from '../services/postgres.ts';
import { HAS_S3, startS3 } from '../services/s3.ts';

/** The PostgreSQL tables and the bucket that a released host left in the middle of a run, in a real PostgreSQL. */

describe.each(RELEASES.filter(({ hasServices }) => hasServices))('data written by $commit', ({ commit }) => {
  it.skipIf(findPostgres() === undefined || !HAS_S3)('has its cluster tables taken over by a new host', async () => {
    const { folder, at, text, start, expected } = unpack(commit);
    const [database, s3] = await Promise.all([startPostgres(), startS3()]);
    onTestFinished(async () => void (await Promise.all([database!.stop(), s3.stop()])));
    const client = new pg.Client(database!.url);
    await client.connect();
    await client.query(text('cluster/tables.sql'));
    await client.query(MOVE_RUN_FILES, [FOLDER_PLACEHOLDER, folder]);
    await client.end();
    const bucket = new S3Client(s3Options('s3://runs', s3.environment), {});
    for (const key of globSync('**/blobs/*', { cwd: at('cluster/bucket') }))
      await bucket.request({ method: 'PUT', at: `/${key}`, body: readFileSync(at(`cluster/bucket/${key}`)) });

    const stores = ['--store', database!.url, '--blobs', 's3://runs/all', '--runs', 'new-host', '--data-root', '.'];
    const host = start(['serve', ...stores, '--port', '0', '--no-lan', '--log', 'json'], s3.environment);
    expect(Number(await host.prints(/"fromStep":(\d+)/))).toBeGreaterThanOrEqual(50);
    const link = returningLink(expected.cluster.link, `127.0.0.1:${await host.prints(/"port":(\d+)/)}`);
    const island = start(['join', link, '--name', 'barn', '--threads', '1', '--state', 'barn']);
    await island.succeeds();
    await expect
      .poll(() => JSON.parse(text('new-host/shared/summary.json')), { timeout: 60_000 })
      .toMatchObject({
        status: 'finished',
        steps: 300,
        islandDetails: [{ island: 'barn', joins: 2 }],
      });
  });
});
