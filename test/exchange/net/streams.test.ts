import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import type { WebSocket } from 'ws';
import { Listener, type ListenerOptions } from '../../../src/exchange/net/listener.ts';
import { streamsOf } from '../../../src/exchange/net/stream-bundle.ts';
import { STREAMS } from '../../../src/exchange/protocol/streams.ts';
import { PROXY_HEADER } from '../../../src/host/failover/proxied-request.ts';
import { proxySocket } from '../../../src/host/failover/proxy.ts';
import type { Peer } from '../../../src/host/failover/tables.ts';
import { openStreams, openWebSocket } from '../../../src/island/node/transport/web-socket-wire.ts';
import { patientLimits } from '../../coordinator/hosted.ts';

/** A real port that echoes what it receives. */
async function echoing({ letsIn = true, patienceMs = 60_000 } = {}, more: Partial<ListenerOptions> = {}) {
  const listener = await Listener.start({
    host: '127.0.0.1',
    port: 0,
    tls: undefined,
    known: { hosts: [], origins: [] },
    limits: { ...patientLimits(), patienceMs },
    nowMs: () => performance.now(),
    ...more,
  });
  onTestFinished(() => listener.close());
  const came = Promise.withResolvers<{ readonly socket: WebSocket; readonly wire: Socket; readonly address: string }>();
  const detach = listener.attach(['run'], {
    knows: () => false,
    request: async () => {},
    turnedAway() {},
    socket(socket, wire, address) {
      if (letsIn) listener.guard.letIn(wire);
      socket.on('error', () => {}).on('message', (data) => socket.send(data));
      came.resolve({ socket, wire, address });
    },
  });
  return { listener, detach, came: came.promise, url: `ws://127.0.0.1:${listener.port}/v1/run` };
}

async function dial(url: string, streams: number) {
  const [opened, closed] = [Promise.withResolvers<void>(), Promise.withResolvers<number>()];
  const heard: Uint8Array[] = [];
  const wire = openWebSocket(
    { url, streams, fingerprint: undefined, localAddress: undefined },
    {
      opened: opened.resolve,
      closed: closed.resolve,
      failed: ({ why, remedy }) => opened.reject(new Error(`${why} ${remedy}`)),
      message: (data) => void heard.push(data as Uint8Array),
      notBefore() {},
    },
  );
  onTestFinished(() => wire.terminate());
  await opened.promise;
  const send = (piece: Buffer<ArrayBuffer>): void => wire.sendFrame({ head: new Uint8Array(0), piece }, () => {});
  return { wire, send, heard, closed: closed.promise };
}

it.each([2, 3, 8])('%d streams share the load, and deliver all messages and the close code in order', async (count) => {
  const { listener, came, url } = await echoing();
  const { send, heard, closed } = await dial(url, count);
  const sent = [0, 1, 65_535, 65_536, 65_537, 2 ** 20, 3, 2 ** 20].map((bytes) => randomBytes(bytes));
  for (const each of sent) send(each);
  await expect.poll(() => heard.length).toBe(sent.length);
  const { socket, wire } = await came;
  expect(streamsOf(wire).filter(({ bytesRead }) => bytesRead > 1e6 / count)).toHaveLength(count);
  expect(listener.guard.strangers).toBe(0);
  socket.send(sent.at(-1)!);
  socket.close(4_001);
  expect(await closed).toBe(4_001);
  expect(Buffer.concat(heard).equals(Buffer.concat([...sent, sent.at(-1)!]))).toBe(true);
  await expect.poll(() => listener.guard.sockets).toBe(0);
});

it('a paused reader applies backpressure to the sender', async () => {
  const { came, url } = await echoing();
  const { wire, heard } = await dial(url, 4);
  wire.pause!();
  const { socket } = await came;
  for (let i = 0; i < 50; i++) socket.send(Buffer.alloc(1e6));
  await sleep(300);
  expect(wire.bytesRead).toBeLessThan(2e6);
  wire.resume!();
  await expect.poll(() => heard.length).toBe(50);
});

it.each([0, 1, 2])('all streams close when stream %d breaks', async (index) => {
  const { listener, came, url } = await echoing();
  const { closed } = await dial(url, 3);
  streamsOf((await came).wire)[index]!.destroy();
  expect(await closed).toBe(1_006);
  await expect.poll(() => listener.guard.sockets).toBe(0);
});

it('the unauthenticated byte limit applies to the whole bundle', async () => {
  const { send, heard, closed } = await dial((await echoing({ letsIn: false })).url, 8);
  send(randomBytes(200_000));
  await closed;
  expect(heard).toEqual([]);
});

it.each([0, 2 ** 31])('a block of %d bytes ends all streams', async (bytes) => {
  const { listener, url } = await echoing();
  const bundle = await openStreams(url, 2, {}, new AbortController().signal);
  bundle.on('error', () => {}).streams[0]!.write(new Uint8Array(Uint32Array.of(bytes).buffer));
  await expect.poll(() => listener.guard.sockets).toBe(0);
  bundle.destroy();
});

it.each([
  ['0/9', /400/],
  ['2/2', /400/],
  ['0/2', /^$/],
])('stream %s alone is closed', async (place, answer) => {
  const { listener } = await echoing({ patienceMs: 1_000 });
  let said = '';
  const socket = connect(listener.port, '127.0.0.1').on('data', (data) => {
    said += data;
  });
  socket.write(
    `GET /v1/run HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: Upgrade\r\nUpgrade: ${STREAMS}\r\n${STREAMS}: ${'a'.repeat(32)} ${place}\r\n\r\n`,
  );
  await once(socket, 'close');
  expect(said).toMatch(answer);
});

/** A port that proxies to another. @param meanwhile runs on each connection before it is proxied */
async function handingOn(meanwhile: (socket: Socket) => Promise<unknown> = async () => {}) {
  const there = await echoing({ letsIn: false }, { handedOn: ({ headers }) => headers[PROXY_HEADER]?.toString() });
  const peer = { name: 'there', addresses: [`127.0.0.1:${there.listener.port}`], fingerprint: null } as unknown as Peer;
  const handed = Promise.withResolvers<void>();
  const { listener, detach } = await echoing(
    {},
    {
      elsewhere: async () => async (request, socket, head) => {
        await meanwhile(request.socket);
        handed.resolve(await proxySocket(request, socket, head, peer, '127.0.0.9'));
      },
    },
  );
  detach();
  return { there, handed: handed.promise, url: `ws://127.0.0.1:${listener.port}/v1/runs/run/island` };
}

it('the target host of proxied streams counts each, and knows their origin', async () => {
  const { there, url } = await handingOn();
  await dial(url, 4);
  expect([(await there.came).address, there.listener.guard.strangers]).toEqual(['127.0.0.9', 4]);
});

it('a connection that closes while being proxied leaks nothing', async () => {
  const { there, url, handed } = await handingOn((socket) => once(socket.destroy(), 'close'));
  await expect(dial(url, 1)).rejects.toThrow();
  await handed;
  await sleep(100);
  await expect.poll(() => there.listener.guard.sockets).toBe(0);
});

it('a refused bundle comes with advice', async () => {
  await expect(dial(`${(await echoing()).url}-not`, 2)).rejects.toThrow(/HTTP 404 .* without --streams/);
});
