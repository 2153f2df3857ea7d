import { type ClientRequest, request as httpRequest, type IncomingMessage, type ServerResponse } from 'node:http';
import { connect as connectPlain, isIP, type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { connect as connectSecure, type TLSSocket } from 'node:tls';
import { HelioError } from '../../util/errors.ts';
import { HANDED_ON } from './proxied-request.ts';
import type { Peer } from './tables.ts';

/** Hands on what somebody asks of a run that another host has: whoever joins or looks needs one address, of any of them. */

const CONNECT_MS = 5_000;

/** Of one connection, and of no other (RFC 9110, 7.6.1). */
const HOP = new Set(['connection', 'keep-alive', 'proxy-connection', 'te', 'trailer', 'transfer-encoding', 'upgrade']);

/** A request and its answer, as they come. @param word what this host says of it @throws HelioError HELIO-3005 where nobody was reached, and nothing is answered yet */
export async function handOnRequest(
  request: IncomingMessage,
  response: ServerResponse,
  peer: Peer,
  word: string,
): Promise<void> {
  const socket = await connectTo(peer);
  // A body without a length goes on in pieces again.
  const chunked = request.headers['transfer-encoding'] === undefined ? {} : { 'transfer-encoding': 'chunked' };
  const headers = { ...withoutHop(request.headers), ...chunked, [HANDED_ON]: word, connection: 'close' };
  const { method, url: path } = request;
  await new Promise<void>((resolve) => {
    const asked: ClientRequest = httpRequest({ method, path, headers, createConnection: () => socket });
    const end = (): void => {
      asked.destroy();
      // Half an answer is none.
      if (!response.writableEnded) response.destroy();
      resolve();
    };
    asked.on('response', (answer) => {
      response.writeHead(answer.statusCode ?? 502, withoutHop(answer.headers));
      answer.on('error', end).pipe(response).on('finish', resolve);
    });
    asked.on('error', end);
    request.on('error', end);
    response.on('close', end);
    request.pipe(asked);
  });
}

/** An island whose run cannot be reached at this moment asks again, and finds the next host. Where that one is, is no matter of a stranger's. */
export function answerLater(response: ServerResponse, error: unknown): void {
  if (!(error instanceof HelioError) || response.headersSent) throw error;
  response.writeHead(503, { 'content-type': 'application/json', 'retry-after': '1', connection: 'close' });
  response.end(`${JSON.stringify({ error: 'The run is between two hosts.' })}\n`);
}

/** Whether a host can decide with the others at this moment, as it says itself. */
export async function isReady(peer: Peer): Promise<boolean> {
  const socket = await connectTo(peer).catch(() => undefined);
  if (socket === undefined) return false;
  return new Promise<boolean>((resolve) => {
    const headers = { host: 'localhost', connection: 'close' };
    // A socket that was made already has no deadline of the request's.
    const signal = AbortSignal.timeout(CONNECT_MS);
    const asked = httpRequest({ path: '/readyz', headers, signal, createConnection: () => socket });
    asked.on('error', () => resolve(false));
    asked.on('response', (answer) => {
      answer.resume();
      resolve(answer.statusCode === 200);
    });
    asked.end();
  });
}

/** A WebSocket: its first request, and then every byte both ways. */
export async function handOnSocket(
  request: IncomingMessage,
  socket: Duplex,
  head: Buffer,
  peer: Peer,
  word: string,
): Promise<void> {
  const there = await connectTo(peer);
  // It may have ended meanwhile, and says so only once.
  if (socket.destroyed) return void there.destroy();
  const lines = [`${request.method} ${request.url} HTTP/1.1`];
  for (let i = 0; i < request.rawHeaders.length; i += 2)
    if (request.rawHeaders[i]!.toLowerCase() !== HANDED_ON)
      lines.push(`${request.rawHeaders[i]}: ${request.rawHeaders[i + 1]}`);
  there.write(`${[...lines, `${HANDED_ON}: ${word}`].join('\r\n')}\r\n\r\n`);
  there.write(head);
  const end = (): void => {
    there.destroy();
    socket.destroy();
  };
  for (const each of [there, socket]) each.on('error', end).on('close', end);
  there.pipe(socket);
  socket.pipe(there);
}

const withoutHop = (headers: IncomingMessage['headers']) =>
  Object.fromEntries(Object.entries(headers).filter(([name]) => !HOP.has(name) && name !== HANDED_ON));

/** The first address that answers, with the certificate that the host told the others. @throws HelioError HELIO-3005 where none does */
async function connectTo({ addresses, fingerprint, name }: Peer): Promise<Socket> {
  let why: unknown = new Error('it has told no address');
  for (const address of addresses) {
    const [, host = '', port = ''] = /^(.*):(\d+)$/.exec(address) ?? [];
    try {
      return await open(host.replace(/^\[|\]$/g, ''), Number(port), fingerprint);
    } catch (error) {
      why = error;
    }
  }
  throw new HelioError(
    'HELIO-3005',
    `The run is at another host, ${name}, which does not answer at ${addresses.join(', ')} (${why}).`,
    'If that host is gone, another takes the run within seconds: ask again then. If it runs, name where it is reached: `heliotrope serve --reached-at HOST:PORT`, on that host.',
  );
}

function open(host: string, port: number, fingerprint: string | null): Promise<Socket> {
  const { promise, resolve, reject } = Promise.withResolvers<Socket>();
  const servername = isIP(host) === 0 ? { servername: host } : {};
  const socket =
    fingerprint === null
      ? connectPlain({ host, port })
      : connectSecure({ host, port, rejectUnauthorized: false, ...servername });
  const timer = setTimeout(() => socket.destroy(new Error('no answer')), CONNECT_MS);
  socket.on('error', reject);
  socket.on('close', () => reject(new Error('it was closed')));
  socket.once(fingerprint === null ? 'connect' : 'secureConnect', () => {
    clearTimeout(timer);
    const shown = fingerprint === null ? null : fingerprintOf(socket as TLSSocket);
    // Nothing was said yet.
    if (shown !== fingerprint) socket.destroy(new Error('it shows another certificate than its own'));
    else resolve(socket.setNoDelay(true));
  });
  return promise;
}

const fingerprintOf = (socket: TLSSocket): string =>
  (socket.getPeerX509Certificate()?.fingerprint256 ?? '').replaceAll(':', '').toLowerCase();
