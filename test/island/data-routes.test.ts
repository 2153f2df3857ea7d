import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { DataRequests } from '../../src/island/node/transport/data-requests.ts';
import type { Route } from '../../src/island/transport/route-search.ts';

async function routeThatAnswers(status: number): Promise<Route> {
  const server = createServer((_, response) => response.writeHead(status).end()).listen(0, '127.0.0.1');
  onTestFinished(() => server.close().closeAllConnections());
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  return { url: `ws://127.0.0.1:${port}/`, fingerprint: undefined, localAddress: undefined };
}

it.each([
  ['does not know its token turns to the host', 401, [401, 200, 200]],
  ['asks it to wait stays with the relay', 503, [503, 503, 503]],
])('an island whose relay %s', async (_, status, expected) => {
  const requests = new DataRequests(await Promise.all([status, 200].map(routeThatAnswers)));
  onTestFinished(() => requests.close());
  const statuses: number[] = [];
  while (statuses.length < 3) statuses.push((await requests.get('/v1/data/training', {})).status);
  expect(statuses).toEqual(expected);
});

it('gives up a request on a dead connection when told to, and sends the next one on a new connection', async () => {
  const sockets: object[] = [];
  const server = createServer(({ socket }, response) => {
    // The first connection answers once, and is then dead.
    if (!sockets.includes(socket) || socket !== sockets[0]) response.end();
    sockets.push(socket);
  }).listen(0, '127.0.0.1');
  onTestFinished(() => server.close().closeAllConnections());
  await once(server, 'listening');
  const url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}/`;
  const requests = new DataRequests([{ url, fingerprint: undefined, localAddress: undefined }]);
  onTestFinished(() => requests.close());
  await (await requests.get('/', {})).arrayBuffer();
  const stuck = requests.get('/', {});
  await expect.poll(() => sockets.length).toBe(2);
  requests.close();
  await expect(stuck).rejects.toThrow('socket hang up');
  expect((await requests.get('/', {})).status).toBe(200);
});
