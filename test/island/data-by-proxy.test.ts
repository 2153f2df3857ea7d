import { createHash, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createServer as createSecure } from 'node:https';
import { type AddressInfo, connect, type Server } from 'node:net';
import { pipeline } from 'node:stream';
import { generate } from 'selfsigned';
import { expect, it, onTestFinished, vi } from 'vitest';
import { DataRequests } from '../../src/island/node/transport/data-requests.ts';

async function portOf(server: Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  return (server.address() as AddressInfo).port;
}

it('data requests through a proxy accept only the pinned certificate', async () => {
  const { cert, private: key } = await generate([{ name: 'commonName', value: 'x' }]);
  const seen = { tunnels: 0, requests: 0 };
  const port = await portOf(createSecure({ cert, key }, (_, answer) => answer.end(`${++seen.requests}`)));
  const proxy = createServer().on('connect', (_, socket) => {
    seen.tunnels++;
    socket.write('HTTP/1.1 200 OK\r\n\r\n');
    pipeline(socket, connect(port, '127.0.0.1'), socket, () => {});
  });
  vi.stubEnv('https_proxy', `http://127.0.0.1:${await portOf(proxy)}`).stubEnv('no_proxy', 'nobody.invalid');
  onTestFinished(() => void vi.unstubAllEnvs());
  const get = (fingerprint: string): Promise<Response> => {
    const requests = new DataRequests([{ url: `wss://host.invalid:${port}/`, fingerprint, localAddress: undefined }]);
    onTestFinished(() => requests.close());
    return requests.get('/', {});
  };
  await expect(get('0'.repeat(64))).rejects.toThrow(/does not match the fingerprint in the invitation/);
  await (await get(createHash('sha256').update(new X509Certificate(cert).raw).digest('hex'))).text();
  expect(seen).toEqual({ tunnels: 2, requests: 1 });
});
