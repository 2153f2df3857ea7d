import { once } from 'node:events';
import { createServer, get, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it, onTestFinished, vi } from 'vitest';
import { MAX_PER_ADDRESS, VisitorDownloads, type VisitorLimits } from '../../../src/host/public/visitor-downloads.ts';

const PIECE = new Uint8Array(2 ** 16);

/** Visitors of an endless download, who read nothing. The clock is simulated, and a visitor's name is its address. */
async function busyServer(limits: VisitorLimits, count = 8, nameOf = (i: number) => `visitor-${i}`) {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval', 'setTimeout', 'clearTimeout'] });
  const downloads = new VisitorDownloads(limits);
  const sockets: IncomingMessage['socket'][] = [];
  async function* endless(): AsyncGenerator<Uint8Array> {
    for (;;) yield nextTurn(PIECE);
  }
  const server = createServer(async (request, response) => {
    const sent = await downloads.inSlot(request.url!.slice(1), async () => {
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
  for (let i = 0; i < count; i++) visitors.push(await visit(nameOf(i)));
  const until = async (isDone: () => boolean): Promise<void> => {
    while (!isDone()) await nextTurn();
  };
  return { visit, visitors, sockets, until };
}

it('sends to eight visitors at once, and to a newcomer within a second, without dropping the slow ones', async () => {
  const { visit, sockets, until } = await busyServer({});
  const newcomer = await visit('newcomer');
  expect(newcomer.statusCode).toBe(200);
  let bytes = 0;
  newcomer.on('data', ({ length }) => {
    bytes += length;
  });
  await until(() => sockets.slice(0, 8).every(({ writableLength }) => writableLength > 0));
  expect(bytes).toBe(0);
  await vi.advanceTimersByTimeAsync(1_000);
  await until(() => bytes > 10 * PIECE.length);
  expect(sockets.some(({ destroyed }) => destroyed)).toBe(false);
});

it('gives a newcomer the slot of a slow visitor behind the same router', async () => {
  const { visit, sockets, until } = await busyServer({}, MAX_PER_ADDRESS, () => '127.0.0.1');
  expect((await visit('127.0.0.1')).statusCode).toBe(429);
  for (const end of [8, MAX_PER_ADDRESS]) {
    await until(() => sockets.slice(0, end).every(({ writableLength }) => writableLength > 0));
    await vi.advanceTimersByTimeAsync(1_000);
  }
  await vi.advanceTimersByTimeAsync(20_000);
  expect((await visit('127.0.0.1')).statusCode).toBe(200);
  expect(sockets.filter(({ destroyed }) => destroyed)).toHaveLength(1);
});

it('gives a newcomer the slot of a slow visitor, and leaves fast ones and unneeded slots alone', async () => {
  const { visit, visitors, sockets, until } = await busyServer({ slots: 8 });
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
  const { visit, sockets } = await busyServer({ slots: 8, pace: () => new Promise(() => {}) });
  await vi.advanceTimersByTimeAsync(300_000);
  expect(sockets.some(({ destroyed }) => destroyed)).toBe(false);
  expect((await visit('newcomer')).statusCode).toBe(429);
});
