/** Squid between clients and their servers, as in a school. Needs scripts/install/proxies.mjs. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, onTestFinished } from 'vitest';
import { findProxy } from '../../scripts/install/proxies.mjs';
import { listen, testProxyClients } from '../exchange/net/proxy-clients.ts';

/** `openssl passwd -apr1` of `PROXY_LOGIN`. */
const USERS = 'pupil:$apr1$35HTtvXB$Z15kDMc/Rlc0xE245qREZ1\n';

async function startSquid(): Promise<number> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-squid-'));
  chmodSync(folder, 0o755);
  const placeholder = createServer();
  const port = await listen(placeholder);
  await once(placeholder.close(), 'close');
  writeFileSync(`${folder}/users`, USERS);
  writeFileSync(`${folder}/hosts`, '127.0.0.1 school.invalid\n');
  writeFileSync(
    `${folder}/squid.conf`,
    `http_port 127.0.0.1:${port}
hosts_file ${folder}/hosts
auth_param basic program /usr/lib/squid/basic_ncsa_auth ${folder}/users
acl pupils proxy_auth REQUIRED
acl forbidden port 7420
http_access deny forbidden
http_access allow pupils
visible_hostname proxy
pinger_enable off
pid_filename none
access_log none
cache_log /dev/null
shutdown_lifetime 0 seconds
`,
  );
  const squid = spawn(findProxy('squid')!, ['-N', '-d', '1', '-n', `test${port}`, '-f', `${folder}/squid.conf`]);
  onTestFinished(() => {
    squid.kill();
    rmSync(folder, { recursive: true });
  });
  let log = '';
  squid.stderr.on('data', (data) => {
    log += data;
  });
  await expect.poll(() => log).toContain('Accepting HTTP');
  return port;
}

describe.skipIf(findProxy('squid') === undefined)('Squid', () => testProxyClients(startSquid));
