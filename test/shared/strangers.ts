import { createHash, randomBytes } from 'node:crypto';
import { connect, type Socket } from 'node:net';
import { helloText, type Identity, newIdentity } from '../../src/exchange/protocol/identity.ts';
import { RUN_PATH } from '../../src/exchange/protocol/messages.ts';
import { helloOf } from '../coordinator/hosted.ts';

/**
 * Misbehaving unauthenticated clients, sent as raw bytes over real connections. The coordinator may reject, disconnect
 * or ignore them; none of that is an error here.
 */
export const STRANGER_KINDS = [
  'silent',
  'half-request',
  'slow-body',
  'keep-alive',
  'many-requests',
  'bad-target',
  'reset',
  'other-origin',
  'other-host',
  'silent-websocket',
  'half-hello',
  'huge-frame',
  'wrong-hello',
  'wrong-hellos',
  'flood',
  'asks-to-join',
] as const;
export type StrangerKind = (typeof STRANGER_KINDS)[number];

/** A group of clients. Those that the coordinator does not disconnect stay until `close()`. */
export interface Crowd {
  /** Number of open connections. */
  readonly open: number;
  close(): void;
}

export interface CrowdOptions {
  /** Number of loopback source addresses, starting at 127.0.100.1. By default the OS chooses one. */
  readonly addresses?: number;
  /** Maximum concurrent connection attempts. */
  readonly atOnce?: number;
}

/** Hello messages that a `wrong-hellos` client sends on one connection. */
export const WRONG_HELLOS = 400;
const CONNECT_MS = 10_000;
const MEBIBYTE = Buffer.alloc(2 ** 20, 'a');

/** Opens `count` clients of one kind. Resolves when each has connected or been refused; never rejects. */
export async function strangers(
  kind: StrangerKind,
  host: string,
  port: number,
  count: number,
  { addresses, atOnce = 64 }: CrowdOptions = {},
): Promise<Crowd> {
  const identity = await newIdentity();
  const lines = { at: `${host}:${port}`, identity, wrongHello: await wrongHello(identity) };
  const sockets = new Set<Socket>();
  let [sent, isOver] = [0, false];
  const one = async (): Promise<void> => {
    while (sent < count && !isOver) {
      const localAddress = addresses === undefined ? {} : { localAddress: `127.0.100.${1 + (sent % addresses)}` };
      sent++;
      const socket = connect({ host, port, ...localAddress });
      sockets.add(socket);
      // Connection errors are expected.
      socket.on('error', () => socket.destroy());
      socket.on('close', () => sockets.delete(socket));
      if (await isConnected(socket)) SCRIPTS[kind](socket, lines);
      else socket.destroy();
    }
  };
  await Promise.all(Array.from({ length: Math.min(atOnce, count) }, one));
  return {
    get open() {
      return sockets.size;
    },
    close() {
      isOver = true;
      for (const socket of sockets) socket.destroy();
    },
  };
}

function isConnected(socket: Socket): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = setTimeout(() => resolve(false), CONNECT_MS);
    const done = (is: boolean): void => {
      clearTimeout(timer);
      resolve(is);
    };
    socket.once('connect', () => done(true));
    socket.once('close', () => done(false));
  });
}

/** Data shared by all clients of a group. */
interface ClientContext {
  readonly at: string;
  readonly identity: Identity;
  readonly wrongHello: Buffer;
}

const SCRIPTS: Readonly<Record<StrangerKind, (socket: Socket, lines: ClientContext) => void>> = {
  silent: (socket) => void socket.resume(),
  'half-request': (socket, { at }) => send(socket, `GET /healthz HTTP/1.1\r\nHost: ${at}\r\nX-Slow: `),
  'slow-body': (socket, { at }) =>
    send(socket, `POST /v1/join-requests/attic HTTP/1.1\r\nHost: ${at}\r\nContent-Length: 4000\r\n\r\n{`),
  'keep-alive': (socket, { at }) => send(socket, `GET /healthz HTTP/1.1\r\nHost: ${at}\r\n\r\n`),
  'many-requests': (socket, { at }) =>
    send(socket, `GET /v1/openapi.json HTTP/1.1\r\nHost: ${at}\r\n\r\n`.repeat(1_000)),
  'bad-target': (socket, { at }) => send(socket, upgrade(at, [], Math.random() < 0.5 ? '//' : 'http://[')),
  reset: (socket, { at }) => {
    socket.write(upgrade(at, [], '/elsewhere'));
    setTimeout(() => socket.resetAndDestroy(), 1);
  },
  'other-origin': (socket, { at }) => send(socket, upgrade(at, ['Origin: https://page.example'])),
  'other-host': (socket) => send(socket, upgrade('rebound.example', [])),
  'silent-websocket': upgraded(() => {}),
  'half-hello': upgraded((socket) => {
    // A non-final WebSocket fragment, so the message never completes.
    socket.write(frame(TEXT, MEBIBYTE, MEBIBYTE.length, false));
  }),
  'huge-frame': upgraded((socket) => void socket.write(frame(BINARY, MEBIBYTE, 2 ** 40))),
  'wrong-hello': upgraded((socket, { wrongHello: hello }) => void socket.write(hello)),
  'wrong-hellos': upgraded((socket, { wrongHello: hello }) => {
    for (let i = 0; i < WRONG_HELLOS && socket.writable; i++) socket.write(hello);
  }),
  flood: upgraded((socket) => {
    const alive = frame(TEXT, Buffer.from('{"kind":"alive"}'));
    socket.write(Buffer.concat(Array.from({ length: 5_000 }, () => alive)));
  }),
  'asks-to-join': upgraded(async (socket, { identity }, nonce) => {
    const island = `stranger-${randomBytes(6).toString('hex')}`;
    const hello = await helloOf(island, identity, nonce, null);
    if (socket.writable) socket.write(frame(TEXT, Buffer.from(JSON.stringify(hello))));
  }),
};

function send(socket: Socket, text: string): void {
  socket.resume();
  socket.write(text);
}

/** Performs the WebSocket upgrade and calls `then` once the challenge arrives. */
function upgraded(
  then: (socket: Socket, lines: ClientContext, nonce: string) => void,
): (socket: Socket, lines: ClientContext) => void {
  return (socket, lines) => {
    let received = '';
    socket.on('data', (data) => {
      if (received.length > 10_000) return;
      received += data.toString('latin1');
      const nonce = /"nonce":"([^"]+)"/.exec(received)?.[1];
      if (nonce === undefined) return;
      received = ' '.repeat(10_001);
      then(socket, lines, nonce);
    });
    socket.write(upgrade(lines.at, []));
  };
}

const upgrade = (host: string, more: readonly string[], target: string = RUN_PATH): string =>
  [
    `GET ${target} HTTP/1.1`,
    `Host: ${host}`,
    'Connection: Upgrade',
    'Upgrade: websocket',
    'Sec-WebSocket-Version: 13',
    `Sec-WebSocket-Key: ${createHash('md5').update('heliotrope').digest('base64')}`,
    ...more,
    '\r\n',
  ].join('\r\n');

const TEXT = 1;
const BINARY = 2;

/** A zero-masked frame (RFC 6455, section 5.2) whose header declares `length` bytes. */
function frame(opcode: number, payload: Buffer, length = payload.length, isLast = true): Buffer {
  const head = Buffer.alloc(14);
  head[0] = (isLast ? 0x80 : 0) | opcode;
  head[1] = 0x80 | 127;
  head.writeBigUInt64BE(BigInt(length), 2);
  return Buffer.concat([head, payload]);
}

/**
 * A well-formed hello signed for another connection. Rejecting it is the most expensive case, as it needs a signature
 * check.
 */
async function wrongHello(identity: Identity): Promise<Buffer> {
  const hello = await helloOf('stranger', identity, 'another-nonce', null);
  const signature = await identity.sign(helloText('of-yesterday', 'another', 'stranger'));
  return frame(TEXT, Buffer.from(JSON.stringify({ ...hello, signature })));
}
