/**
 * The recipes in deploy/, run by nginx and Caddy in front of a host. Only the name, ports and certificate are replaced.
 * Needs scripts/install/proxies.mjs.
 */
import { spawn } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { type RequestOptions, request } from 'node:https';
import { type AddressInfo, createServer } from 'node:net';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { findProxy } from '../../scripts/install/proxies.mjs';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { Grants } from '../../src/host/auth/grants.ts';
import { RunHost } from '../../src/host/host.ts';
import { tlsOf } from '../../src/host/listener/tls.ts';
import { MarketClient } from '../../src/market/agents/market-client.ts';
import { ROOT, run, scratch } from '../e2e/command.ts';
import { hostOptions } from '../host/host-options.ts';

const WAIT = { timeout: 120_000, interval: 250 };
const OPERATOR = { kind: 'token', name: 'test', role: 'operator', run: null, island: null, forS: 3_600 } as const;

interface Site {
  readonly folder: string;
  readonly port: number;
  readonly upstream: number;
}

/** Each writes its configuration into `folder`, and returns the proxy's arguments. */
const CONFIGURE = {
  nginx({ folder, port, upstream }: Site): string[] {
    const recipe = readFileSync(path.join(ROOT, 'deploy/nginx.conf'), 'utf8')
      .replace('listen 443', `listen 127.0.0.1:${port}`)
      .replace('/etc/ssl/heliotrope/fullchain.pem', `${folder}/cert.pem`)
      .replace('/etc/ssl/heliotrope/privkey.pem', `${folder}/key.pem`)
      .replace(':7420', `:${upstream}`);
    const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((use) => `${use}_temp_path ${use};`);
    const main = 'daemon off; master_process off; pid nginx.pid; events {}';
    writeFileSync(`${folder}/nginx.conf`, `${main} http { access_log off; ${temporary.join(' ')}\n${recipe}}`);
    return ['-p', folder, '-e', 'error.log', '-c', 'nginx.conf'];
  },
  caddy({ folder, port, upstream }: Site): string[] {
    const site = `https://localhost:${port} {\nbind 127.0.0.1\ntls ${folder}/cert.pem ${folder}/key.pem`;
    const recipe = readFileSync(path.join(ROOT, 'deploy/Caddyfile'), 'utf8')
      .replace('train.example.org {', site)
      .replace(':7420', `:${upstream}`);
    writeFileSync(`${folder}/Caddyfile`, `{\nadmin off\nauto_https off\ndefault_sni localhost\n}\n${recipe}`);
    return ['run', '--config', `${folder}/Caddyfile`];
  },
};

async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  await new Promise((resolve) => server.close(resolve));
  return port;
}

async function hostBehind(proxy: keyof typeof CONFIGURE) {
  const folder = scratch();
  const site = { folder, port: await freePort(), upstream: await freePort() };
  const { cert, key } = (await tlsOf({ tls: 'self-signed' }, path.join(folder, 'proxy-tls')))!;
  writeFileSync(`${folder}/cert.pem`, cert);
  writeFileSync(`${folder}/key.pem`, key);
  const env = { HOME: folder, XDG_CONFIG_HOME: folder, XDG_DATA_HOME: folder };
  const child = spawn(findProxy(proxy)!, CONFIGURE[proxy](site), { env, stdio: 'ignore' });
  onTestFinished(() => void child.kill('SIGKILL'));
  const [origin, runs] = [`https://localhost:${site.port}`, path.join(folder, 'runs')];
  const dataRoots = [path.join(ROOT, 'data')];
  const more = { port: site.upstream, announced: [origin], uploads: path.join(folder, 'uploads'), hasMarket: true };
  const host = await RunHost.open(hostOptions(runs, { ...more, dataRoots }));
  let closing: Promise<void> | undefined;
  const close = (): Promise<void> => (closing ??= host.close());
  onTestFinished(close);
  const ask = async (at: string, options: RequestOptions = {}, body?: string | Buffer): Promise<IncomingMessage> => {
    const asking = request(`${origin}${at}`, { ca: cert, family: 4, agent: false, ...options }).end(body);
    return ((await once(asking, 'response'))[0] as IncomingMessage).resume();
  };
  await expect.poll(async () => (await ask('/healthz').catch(() => undefined))?.statusCode, WAIT).toBe(200);
  return { folder, origin, host, close, ask, cert, token: new Grants(runs).make(OPERATOR).secret };
}

describe.each(['nginx', 'caddy'] as const)('behind %s', (proxy) => {
  it.skipIf(findProxy(proxy) === undefined)('the recipe works', { timeout: 600_000 }, async () => {
    const { folder, origin, host, close, ask, cert, token } = await hostBehind(proxy);

    // A browser signs in with the printed link.
    expect(host.marketUrl).toBe(origin);
    const [page, code] = host.dashboard.split('/#open=');
    expect(page).toBe(origin);
    const json = { method: 'POST', headers: { 'content-type': 'application/json', origin } };
    const signedIn = await ask('/v1/session', json, JSON.stringify({ code }));
    expect(signedIn.headers['set-cookie']?.[0]).toMatch(/^__Host-.*; Secure/);

    // The upload exceeds nginx's default limit of 1 MB.
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/octet-stream' };
    const upload = await ask('/v1/files?path=large.txt', { method: 'PUT', headers }, Buffer.alloc(4e6, 'text '));
    expect(upload.statusCode).toBeLessThan(300);

    // A client with a wrong token is limited, whatever address it claims. Another client is not.
    const statusFor = async (localAddress: string, claimed: number) => {
      const wrong = { authorization: 'Bearer wrong', 'x-forwarded-for': `192.0.2.${claimed % 250}` };
      return (await ask('/v1/runs', { localAddress, headers: wrong })).statusCode;
    };
    let attempts = 0;
    while (attempts < 200 && (await statusFor('127.0.0.2', attempts)) === 401) attempts++;
    expect(attempts).toBeLessThan(200);
    expect(await statusFor('127.0.0.3', 0)).toBe(401);

    // Islands join by the printed link, one of them over parallel streams.
    await host.submit({
      name: 'iris',
      file: 'data: { table: iris/iris.csv, target: species }\nislands: 2\nstop: { steps: 20 }',
    });
    const invitation = async () => (await host.find('iris'))!.now().invitation;
    await expect.poll(invitation, WAIT).toMatch(`${origin}/join/iris#`);
    const link = (await invitation())!;
    const trust = { NODE_EXTRA_CA_CERTS: `${folder}/cert.pem`, HELIOTROPE_HOME: path.join(folder, 'home') };
    const join = (streams: string) =>
      run(['join', link, '--name', `with-${streams}`, '--threads', '1', '--streams', streams], folder, trust);
    expect(await Promise.all(['1', '2'].map(join))).toMatchObject([{ status: 0 }, { status: 0 }]);

    // The proxy's 502 during a restart is an outage, not a final error.
    const pinned = `${origin}/#fingerprint=${new X509Certificate(cert).fingerprint256.replaceAll(':', '')}`;
    const market = await MarketClient.open(pinned, await newIdentity());
    await close();
    await expect(market.look()).rejects.toMatchObject({ code: 'HELIO-4002', what: expect.stringContaining('502') });
  });
});
