/** nginx with its default limits, instead of our recipe, in front of a host. Needs scripts/install/proxies.mjs. */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { findProxy } from '../../scripts/install/proxies.mjs';
import { Connection } from '../../src/api/client/connection.ts';
import { uploadFiles } from '../../src/api/client/transfers.ts';
import { Grants } from '../../src/host/auth/grants.ts';
import { RunHost } from '../../src/host/host.ts';
import { fileSha256Hex } from '../../src/util/file-hash.ts';
import { scratch } from '../e2e/command.ts';
import { hostOptions } from '../host/host-options.ts';
import { freePort } from '../services/ports.ts';

const OPERATOR = { kind: 'token', name: 'test', role: 'operator', run: null, island: null, forS: 3_600 } as const;

it.skipIf(findProxy('nginx') === undefined).each([
  ['its default body limit', ''],
  ['a smaller body limit', 'client_max_body_size 200k;'],
])('uploads 4 MB through nginx with %s, while the host restarts', { timeout: 300_000 }, async (_, limit) => {
  const folder = scratch();
  const [runs, uploads, file] = ['runs', 'uploads', 'a.bin'].map((name) => path.join(folder, name)) as [
    string,
    string,
    string,
  ];
  const [port, upstream] = [await freePort(), await freePort()];
  const open = () => RunHost.open(hostOptions(runs, { port: upstream, uploads }));
  let host = await open();
  onTestFinished(() => host.close());
  const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((use) => `${use}_temp_path ${use};`);
  const site = `server { listen 127.0.0.1:${port}; ${limit} location / { proxy_pass http://127.0.0.1:${upstream}; } }`;
  const main = 'daemon off; master_process off; pid nginx.pid; events {}';
  writeFileSync(path.join(folder, 'nginx.conf'), `${main} http { access_log off; ${temporary.join(' ')} ${site} }`);
  const nginx = spawn(findProxy('nginx')!, ['-p', folder, '-e', 'error.log', '-c', 'nginx.conf'], { stdio: 'ignore' });
  onTestFinished(() => void nginx.kill('SIGKILL'));

  const notices: string[] = [];
  const { secret: token } = new Grants(runs).make(OPERATOR);
  const connection = new Connection({
    url: `http://127.0.0.1:${port}`,
    token,
    onNotice: (notice) => notices.push(notice),
  });
  await connection.json({ method: 'GET', at: '/v1/session' });
  const body = randomBytes(4e6);
  writeFileSync(file, body);
  await expect(connection.json({ method: 'PUT', at: '/v1/files?path=whole.bin', body })).rejects.toMatchObject({
    status: 413,
  });

  let closed: Promise<void> | undefined;
  const onProgress = (): void => {
    closed ??= host.close();
  };
  const uploaded = uploadFiles(connection, [{ file, name: 'a.bin', bytes: 4e6, sha256: await fileSha256Hex(file) }], {
    onProgress,
  });
  await expect.poll(() => notices.join(), { timeout: 100_000 }).toContain('HTTP status 502. The upload will resume.');
  await closed;
  host = await open();
  await uploaded;
  expect(readFileSync(path.join(uploads, 'a.bin')).equals(body)).toBe(true);
});
