/** Two hosts on PostgreSQL and an S3 mock. The run's owner reaches both stores, but nobody reaches the owner. */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { findPostgres } from '../../scripts/install/postgres.mjs';
import { askHost } from '../../src/cli/common/host-client.ts';
import { readLink, writeLink } from '../../src/exchange/protocol/invitation.ts';
import { hostFolder, readHostAddress } from '../../src/host/listener/host-address.ts';
import { ROOT, scratch, start } from '../e2e/command.ts';
import { type PostgresServer, startPostgres } from '../services/postgres.ts';
import { HAS_S3, startS3 } from '../services/s3.ts';

const RUN = `data: { table: ${ROOT}/data/iris/iris.csv, target: species }\nislands: 1\nstop: { steps: 20 }`;

it.skipIf(findPostgres() === undefined || !HAS_S3)(
  'an unreachable owner yields its run',
  { timeout: 600_000 },
  async () => {
    const folder = scratch();
    const [database, blobs] = await Promise.all([startPostgres() as Promise<PostgresServer>, startS3()]);
    // The owner's published address resets every connection before the TLS handshake, like a rejecting firewall.
    const firewall = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
    await once(firewall, 'listening');
    const shared = ['--store', database.url, '--blobs', 's3://runs/all', '--tls', 'self-signed', '--port', '0'];
    const serve = (name: string, ...more: string[]) =>
      start(
        ['serve', '--runs', name, ...shared, '--data-root', path.join(ROOT, 'data'), ...more],
        folder,
        blobs.environment,
      );
    const owner = serve('owner', '--peer-address', `127.0.0.1:${(firewall.address() as AddressInfo).port}`);
    const other = serve('other');
    onTestFinished(async () => {
      for (const { child } of [owner, other]) child.kill('SIGKILL');
      firewall.close();
      await Promise.all([database.stop(), blobs.stop()]);
    });
    await Promise.all([owner, other].map((host) => host.said('hosting the runs')));
    const context = { json: true, runs: path.join(folder, 'owner'), environment: {} };
    const { invitation } = await askHost<{ invitation: string }>(undefined, context, 'POST', '/v1/runs', {
      file: RUN,
      name: 'iris',
    });
    const { port } = readHostAddress(hostFolder(path.join(folder, 'other')))!.listens;
    const link = writeLink({ ...readLink(invitation), addresses: [`127.0.0.1:${port}`] });
    const island = start(['join', link, '--threads', '1'], folder);
    onTestFinished(() => void island.child.kill('SIGKILL'));

    await owner.said('iris is left to another host: Neither its islands nor the other hosts can reach this host');
    await other.said('iris lost its host: failed over to this host');
    expect(await island.done).toMatchObject({ status: 0 });
  },
);
