import { once } from 'node:events';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { PUBLIC_ADDRESS } from '../../../src/api/address-patterns.ts';
import { hostOptions } from '../../../src/api/host-options.ts';
import { SERVE_DEFAULTS } from '../../../src/api/serve.ts';
import { addressOfUrl, requestJson } from '../../../src/exchange/net/http-client.ts';
import { TrustedProxies } from '../../../src/exchange/net/reverse-proxy.ts';
import { addressFamilyNotice } from '../../../src/host/listener/addresses.ts';
import { publicAddressOf } from '../../../src/host/listener/public-address.ts';

/** The rules for hosts behind a reverse proxy. test/real/reverse-proxy.test.ts runs nginx and Caddy. */

it.each([
  ['https://a.example', false, 'a.example:443', true, true],
  ['https://[2001:db8::1]:8443/', false, '[2001:db8::1]:8443', true, true],
  ['a.example:443', false, 'a.example:443', true, false],
  ['http://a.example:443', false, 'a.example:443', false, false],
  ['a.example:7420', false, 'a.example:7420', false, false],
  ['https://a.example', true, 'a.example:443', false, false],
])('--announce %s, own TLS %s', (announced, hasTls, address, isBehindTlsProxy, trustsLoopback) => {
  expect(announced).toMatch(PUBLIC_ADDRESS);
  const { proxies, ...found } = publicAddressOf([announced], hasTls);
  expect([found, proxies.length > 0]).toEqual([{ addresses: [address], isBehindTlsProxy }, trustsLoopback]);
});

it('refuses paths and contradicting schemes', async () => {
  for (const text of ['https://a.example/train', 'a.example/train', 'ftp://a.example'])
    expect(text).not.toMatch(PUBLIC_ADDRESS);
  expect(() => publicAddressOf(['http://a.example'], true)).toThrow(/this host uses TLS/);
  await expect(addressOfUrl('https://a.example/train', '--market')).rejects.toThrow(/--market .* has a path/);
  expect(await addressOfUrl('https://a.example/market', '--market')).toMatchObject({ port: 443 });
});

it.each([
  ['10.0.0.5', '192.0.2.7', '192.0.2.7'],
  ['::ffff:10.0.0.5', '2001:db8::7', '2001:db8::7'],
  ['10.0.0.5', '198.51.100.1, 192.0.2.7, 10.0.0.6', '192.0.2.7'],
  ['192.0.2.7', '198.51.100.1', undefined],
  ['10.0.0.5', 'unknown', undefined],
])('from %s, X-Forwarded-For: %s names the client %s', (remoteAddress, header, client) => {
  const request = { socket: { remoteAddress }, headers: { 'x-forwarded-for': header } } as unknown as IncomingMessage;
  expect(new TrustedProxies(['10.0.0.0/24']).clientOf(request)).toBe(client);
});

it.each(['proxy.example', '10.0.0.0/33', ''])('--trust-proxy %j is refused', (network) => {
  expect(() => new TrustedProxies([network])).toThrow(/not an IP address or network/);
});

it('takes an error page of a proxy or a captive portal for an outage', async () => {
  const server = createServer(({ url }, response) =>
    response.writeHead(Number(url!.slice(1)), { 'content-type': 'text/html' }).end('<html>'),
  ).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  const address = await addressOfUrl(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, '');
  const codeOf = (status: number) =>
    requestJson(address, { method: 'GET', at: `/${status}`, alone: true, remedy: '' }).catch(({ code }) => code);
  for (const status of [200, 302, 429, 502, 503, 504]) expect(await codeOf(status), `${status}`).toBe('HELIO-4002');
  expect(await codeOf(404)).toBe('HELIO-1005');
});

it('suggests --host :: on a machine with only IPv6', () => {
  const interfacesWith = (family: 'IPv4' | 'IPv6', address: string) =>
    ({ eth0: [{ family, address, internal: false }] }) as never;
  expect(addressFamilyNotice('0.0.0.0', interfacesWith('IPv6', '2001:db8::1'))).toContain('--host ::');
  expect(addressFamilyNotice('0.0.0.0', interfacesWith('IPv4', '192.0.2.1'))).toBeUndefined();
});

it('a host waits for islands, unless it has a timeout or started them itself', () => {
  const waits = (options: object) =>
    hostOptions({ ...SERVE_DEFAULTS, ...options }, { host: '', port: 0 }, { runs: '', environment: {} })
      .waitsForIslands;
  expect([{}, { idleTimeout: 60 }, { localIslands: true }].map(waits)).toEqual([true, false, false]);
});
