import { once } from 'node:events';
import { createServer } from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import { generate } from 'selfsigned';
import { expect, it, onTestFinished, vi } from 'vitest';
import { requestJson } from '../../../src/exchange/net/http-client.ts';
import { connectionLimits } from '../../../src/exchange/net/limits.ts';
import { YoungConnections } from '../../../src/exchange/net/young-connections.ts';

const [own, other] = await Promise.all(
  [0, 1].map(() => generate([{ name: 'commonName', value: 'host' }], { keyType: 'ec' })),
);

/** A server with a self-signed certificate, and a client whose clock stands still until the test moves it. */
async function client(pinned = own!.cert) {
  vi.useFakeTimers({ toFake: ['Date'] });
  const sockets: Socket[] = [];
  const server = createServer({ cert: own!.cert, key: own!.private }, (request, response) =>
    request.resume().on('end', () => (request.url === '/reset' ? request.socket.destroy() : response.end('{}'))),
  );
  server.on('secureConnection', (socket) => sockets.push(socket)).listen(0, '127.0.0.1');
  onTestFinished(() => {
    vi.useRealTimers();
    server.close().closeAllConnections();
  });
  await once(server, 'listening');
  const address = { host: '127.0.0.1', port: (server.address() as AddressInfo).port, secure: true };
  const common = { method: 'POST', alone: true, young: new YoungConnections(), remedy: '' } as const;
  const ask = (body = '', at = '/') => requestJson({ ...address, certificate: pinned }, { ...common, at, body });
  return { sockets, ask };
}

it("shares a connection among a burst of requests, but not once a long poll of 8 s would outlast the host's limit", async () => {
  const { sockets, ask } = await client();
  for (let i = 0; i < 5; i++) await ask();
  expect(sockets).toHaveLength(1);
  vi.setSystemTime(Date.now() + connectionLimits().patienceMs - 8_000);
  await ask();
  expect(sockets).toHaveLength(2);
});

it('sends fewer bytes on a connection than a host accepts from an unauthenticated client', async () => {
  const { sockets, ask } = await client();
  for (let i = 0; i < 20; i++) await ask('x'.repeat(10_000));
  expect(Math.max(...sockets.map(({ bytesRead }) => bytesRead))).toBeLessThan(connectionLimits().bytes);
});

it('uses no earlier connection after a failure', async () => {
  const { sockets, ask } = await client();
  await Promise.all([ask(), ask()]);
  await expect(ask('', '/reset')).rejects.toMatchObject({ code: 'HELIO-4002' });
  await ask();
  expect(sockets).toHaveLength(3);
});

it('refuses a server without the pinned certificate', async () => {
  await expect((await client(other!.cert)).ask()).rejects.toThrow(/self-signed certificate/);
});
