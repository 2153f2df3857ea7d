import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { get } from 'node:https';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as secureConnect } from 'node:tls';
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import { WebSocket } from 'ws';
import type { ConnectionLimits } from '../../../src/exchange/net/limits.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { tlsOf } from '../../../src/host/listener/tls.ts';
import { ADMIN, type Hosted, helloOf, hosted, patientLimits, resetInQueue } from '../../coordinator/hosted.ts';

/** The connection limits under TLS, where each connection has two sockets: the raw one and the encrypted one. */
let folder = '';
let tls: { readonly cert: string; readonly key: string };
beforeAll(async () => {
  folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-tls-'));
  tls = (await tlsOf({ tls: 'self-signed' }, folder))!;
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

let run: Hosted | undefined;
const faults: string[] = [];
const open: Socket[] = [];
const serve = async (limits: Partial<ConnectionLimits> = {}): Promise<void> => {
  const onFault = (error: unknown, place: string): void => void faults.push(`${place}: ${String(error)}`);
  run = await hosted({ tls, onFault, connectionLimits: { ...patientLimits(), ...limits } });
};
afterEach(async () => {
  for (const socket of open.splice(0)) socket.destroy();
  await run?.close();
  run = undefined;
  expect(faults.splice(0)).toEqual([]);
});

const stranger = (localAddress = '127.0.0.1'): Promise<Socket> =>
  new Promise((resolve) => {
    const socket = connect({ port: run!.server.port, host: '127.0.0.1', localAddress });
    open.push(socket);
    socket.on('error', () => {}).on('close', () => resolve(socket));
    socket.resume().once('connect', () => resolve(socket));
  });

/** Connects an honest island. */
const honest = async (name: string): Promise<WebSocket> => {
  const identity = await newIdentity();
  const invitation = await run!.invite({ uses: 1_000 });
  const socket = new WebSocket(`wss://127.0.0.1:${run!.server.port}/v1/run`, { rejectUnauthorized: false });
  return new Promise((resolve, reject) => {
    socket.on('error', reject).on('close', () => reject(new Error('closed')));
    socket.on('message', async (data: Buffer) => {
      const { kind, nonce } = JSON.parse(data.toString()) as { kind: string; nonce: string };
      if (kind === 'challenge') socket.send(JSON.stringify(await helloOf(name, identity, nonce, invitation)));
      if (kind === 'admitted') resolve(socket);
    });
  });
};

/** Reads a metric over the same port. */
const metric = (name: string): Promise<number> =>
  new Promise((resolve, reject) => {
    let text = '';
    const head = `GET /metrics HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer ${ADMIN}\r\nConnection: close\r\n\r\n`;
    const socket = secureConnect({ port: run!.server.port, host: '127.0.0.1', rejectUnauthorized: false });
    socket.on('error', reject).on('data', (data) => {
      text += data.toString();
    });
    socket.on('secureConnect', () => socket.write(head));
    socket.on('close', () => {
      const line = text.split('\n').find((each) => each.startsWith(name));
      resolve(Number(line?.split(' ').at(-1) ?? Number.NaN));
    });
  });

it('survives garbage, partial handshakes and resets', async () => {
  await serve();
  for (let i = 0; i < 40; i++) {
    const socket = await stranger();
    // A truncated 512-byte handshake record, a plain-text request, and arbitrary bytes.
    socket.write([Buffer.from([0x16, 3, 1, 2, 0, 1, 0]), 'GET / HTTP/1.1\r\n\r\n', Buffer.alloc(300, i)][i % 3]!);
    if (i % 2 === 0) await sleep(i % 7);
    socket.resetAndDestroy();
  }
  (await honest('attic')).terminate();
});

it('an unfinished TLS handshake times out, while an island stays connected', async () => {
  await serve({ patienceMs: 500 });
  const attic = await honest('attic');
  const [silent, half] = [await stranger(), await stranger()];
  half.write(Buffer.from([0x16, 3, 1, 2, 0, 1, 0]));
  for (const socket of [silent, half]) await expect.poll(() => socket.closed, { timeout: 10_000 }).toBe(true);
  await sleep(700);
  expect(attic.readyState).toBe(WebSocket.OPEN);
  attic.terminate();
});

it('counts each connection once, and evicts only unauthenticated ones', async () => {
  await serve({ strangers: 20, strangersPerAddress: 10, patienceMs: 60_000 });
  const attic = await honest('attic');
  for (let i = 0; i < 40; i++) await stranger(`127.0.1.${1 + (i % 8)}`);
  // The metrics request is authenticated by its token.
  expect(await metric('heliotrope_strangers')).toBeLessThanOrEqual(20);
  expect(await metric('heliotrope_connections')).toBe(1);
  (await honest('cellar')).terminate();
  expect(attic.readyState).toBe(WebSocket.OPEN);
  attic.terminate();
});

it('connections that were reset before being accepted take no slot', async () => {
  await serve({ strangers: 20, strangersPerAddress: 10 });
  await resetInQueue(run!.server.port, 60);
  await expect.poll(() => metric('heliotrope_turned_away_total{why="gone"')).toBe(60);
  expect(await metric('heliotrope_strangers')).toBe(0);
  for (let i = 0; i < 40; i++) await stranger(`127.0.1.${1 + i}`);
  expect(await metric('heliotrope_strangers')).toBeLessThanOrEqual(20);
  (await honest('attic')).terminate();
});

it.each(['127.0.0.1', 'localhost'])(
  'a local client that trusts the run’s certificate can connect to %s',
  async (host) => {
    await serve();
    const headers = { authorization: `Bearer ${ADMIN}` };
    const request = get({ host, port: run!.server.port, path: '/metrics', ca: tls.cert, headers, agent: false });
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    response.resume();
    expect(response.statusCode).toBe(200);
  },
);
