import { createServer, type IncomingMessage, request } from 'node:http';
import { connect, createServer as createTcpServer } from 'node:net';
import { pipeline } from 'node:stream';
import { describe, expect, it } from 'vitest';
import { proxyFor } from '../../../src/util/http/proxy-rules.ts';
import { sendRequest } from '../../../src/util/http/transport.ts';
import { listen, PROXY_LOGIN, testProxyClients, useProxy } from './proxy-clients.ts';

function statusOf({ url, headers }: IncomingMessage) {
  if (headers['proxy-authorization'] !== `Basic ${btoa(`${PROXY_LOGIN.user}:${PROXY_LOGIN.password}`)}`) return 407;
  return url!.endsWith(':7420') ? 403 : 200;
}

// test/real/forward-proxy.test.ts runs the same cases against Squid.
describe('a forward proxy', () => {
  testProxyClients(() => {
    const proxy = createServer((incoming, response) => {
      if (statusOf(incoming) !== 200) return void response.writeHead(statusOf(incoming)).end();
      const outgoing = request(incoming.url!, { hostname: '127.0.0.1', method: incoming.method });
      incoming
        .pipe(outgoing)
        .on('response', (answer) => answer.pipe(response.writeHead(answer.statusCode!, answer.headers)));
    });
    proxy.on('connect', (incoming, socket) => {
      socket.on('error', () => {}).write(`HTTP/1.1 ${statusOf(incoming)} Status\r\n\r\n`);
      if (statusOf(incoming) !== 200) socket.end();
      else pipeline(socket, connect(Number(incoming.url!.split(':')[1]), '127.0.0.1'), socket, () => {});
    });
    return listen(proxy);
  });

  it('times out if it never answers', async () => {
    useProxy(await listen(createTcpServer((socket) => socket.resume())));
    await expect(sendRequest(new URL('https://school.invalid'), { timeout: 50 })).rejects.toThrow(
      /proxy .* no response within 0.05 s/,
    );
  });
});

describe('the proxy variables', () => {
  // As documented for CURLOPT_NOPROXY; ports and loopback as in Go's httpproxy package.
  it.each([
    ['https://ai.school.org', 'school.org', false],
    ['https://school.org', 'a.org, .School.org', false],
    ['https://preschool.org', 'school.org', true],
    ['wss://school.org', 'school.org:443', false],
    ['https://school.org:7420', 'school.org:443', true],
    ['https://203.0.113.9', '203.0.113.0/28', false],
    ['https://203.0.113.99', '203.0.113.0/28,1.2.3.4/99', true],
    ['https://[2001:db8::1]', '2001:db8::1', false],
    ['https://school.org', '*', false],
    ['https://127.0.0.1:7420', '', false],
    ['https://localhost', undefined, false],
  ])('%s with NO_PROXY=%s uses the proxy: %s', (url, NO_PROXY, isProxied) => {
    expect(proxyFor(new URL(url), { HTTPS_PROXY: 'proxy:3128', NO_PROXY })?.href).toBe(
      isProxied ? 'http://proxy:3128/' : undefined,
    );
  });

  it('refuses a SOCKS proxy, except in ALL_PROXY', () => {
    const url = new URL('https://school.org');
    expect(() => proxyFor(url, { https_proxy: 'socks5://proxy' })).toThrow(/not an http/);
    expect(proxyFor(url, { all_proxy: 'socks5://proxy' })).toBeUndefined();
  });
});
