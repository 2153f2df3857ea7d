import { once } from 'node:events';
import { createServer, get, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it, onTestFinished, vi } from 'vitest';
import {
  MAX_VISITOR_DOWNLOADS,
  VisitorDownloads,
  type VisitorLimits,
} from '../../../src/host/public/visitor-downloads.ts';

const PIECE = new Uint8Array(2 ** 16);

/** Fills all slots with visitors of an endless download, who read nothing. Only the samples' clock is simulated. */
async function fullServer(limits: VisitorLimits = {}) {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  const downloads = new VisitorDownloads(limits);
  const sockets: IncomingMessage['socket'][] = [];
  async function* endless(): AsyncGenerator<Uint8Array> {
    for (;;) yield nextTurn(PIECE);
  }
  const server = createServer(async (request, response) => {
    const sent = await downloads.inSlot(request.url!, async () => {
      sockets.push(request.socket);
      response.flushHeaders();
      await downloads.during(request, response, () => downloads.send(endless(), response));
      return true;
    });
    if (sent === undefined) response.writeHead(429).end();
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  onTestFinished(() => {
    server.close().closeAllConnections();
    vi.useRealTimers();
  });
  const visit = (name: string): Promise<IncomingMessage> =>
    new Promise((resolve) => {
      const { port } = server.address() as AddressInfo;
      get({ host: '127.0.0.1', port, path: `/${name}`, agent: false }, (response) =>
        resolve(response.on('error', () => {})),
      ).on('error', () => {});
    });
  const visitors: IncomingMessage[] = [];
  for (let i = 0; i < MAX_VISITOR_DOWNLOADS; i++) visitors.push(await visit(`visitor-${i}`));
  const until = async (isDone: () => boolean): Promise<void> => {
    while (!isDone()) await nextTurn();
  };
  return { visit, visitors, sockets, until };
}

it('gives a newcomer the slot of a slow visitor, and leaves fast ones and unneeded slots alone', async () => {
  const { visit, visitors, sockets, until } = await fullServer();
  const isBacklogged = (): boolean => sockets.every(({ writableLength }) => writableLength > 0);
  await until(isBacklogged);
  expect((await visit('early')).statusCode).toBe(429);
  for (let second = 0; second < 12; second++) {
    // All but the fourth visitor accept at least 200 kB in each second.
    const before = sockets.map(({ bytesWritten }) => bytesWritten);
    for (const [i, visitor] of visitors.entries())
      if (i !== 3) while (sockets[i]!.bytesWritten < before[i]! + 2e5) await nextTurn(visitor.read());
    await until(isBacklogged);
    vi.advanceTimersByTime(1_000);
  }
  expect(sockets.some(({ destroyed }) => destroyed)).toBe(false);
  expect([(await visit('first')).statusCode, (await visit('second')).statusCode]).toEqual([200, 429]);
  expect(sockets.flatMap(({ destroyed }, i) => (destroyed ? [i] : []))).toEqual([3]);
});

it("does not take the host's own bandwidth limit for a slow visitor", async () => {
  const { visit } = await fullServer({ pace: () => new Promise(() => {}) });
  vi.advanceTimersByTime(30_000);
  expect((await visit('newcomer')).statusCode).toBe(429);
});
