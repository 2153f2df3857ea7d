import { type ClientRequest, request as httpRequest, type IncomingMessage, type ServerResponse } from 'node:http';
import { connect as connectPlain, isIP, type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { connect as connectSecure, type TLSSocket } from 'node:tls';
import { HelioError } from '../../util/errors.ts';
import { PROXY_HEADER } from './proxied-request.ts';
import type { Peer } from './tables.ts';

/** Proxies requests and WebSockets to the host that owns a run, so that clients need the address of only one host. */

const CONNECT_TIMEOUT_MS = 5_000;

/** Hop-by-hop headers (RFC 9110, 7.6.1). */
const HOP_BY_HOP = new Set([
  'connection',
  'keep-alive',
  'proxy-connection',
  'te',
  'trailer',
  'transfer-encoding',
  'upgrade',
]);

/**
 * Streams a request to `peer`, and its response back.
 * @param claims the signed value of the proxy header
 * @throws HelioError HELIO-3005 if the peer is unreachable; no response has been sent then
 */
export async function proxyRequest(
  request: IncomingMessage,
  response: ServerResponse,
  peer: Peer,
  claims: string,
): Promise<void> {
  const socket = await connectTo(peer);
  // A body without a content length is forwarded in chunked encoding.
  const chunked = request.headers['transfer-encoding'] === undefined ? {} : { 'transfer-encoding': 'chunked' };
  const headers = { ...withoutHop(request.headers), ...chunked, [PROXY_HEADER]: claims, connection: 'close' };
  const { method, url: path } = request;
  await new Promise<void>((resolve) => {
    const outgoing: ClientRequest = httpRequest({ method, path, headers, createConnection: () => socket });
    const end = (): void => {
      outgoing.destroy();
      // Abort a partial response so that the client does not take it for complete.
      if (!response.writableEnded) response.destroy();
      resolve();
    };
    outgoing.on('response', (answer) => {
      response.writeHead(answer.statusCode ?? 502, withoutHop(answer.headers));
      answer.on('error', end).pipe(response).on('finish', resolve);
    });
    outgoing.on('error', end);
    request.on('error', end);
    response.on('close', end);
    request.pipe(outgoing);
  });
}

/** Responds with 503, so that the island retries and finds the next owner. The peer's address is not disclosed. */
export function respondRetryLater(response: ServerResponse, error: unknown): void {
  if (!(error instanceof HelioError) || response.headersSent) throw error;
  response.writeHead(503, { 'content-type': 'application/json', 'retry-after': '1', connection: 'close' });
  response.end(`${JSON.stringify({ error: 'The run is moving to another host.' })}\n`);
}

export async function isReady(peer: Peer): Promise<boolean> {
  const socket = await connectTo(peer).catch(() => undefined);
  if (socket === undefined) return false;
  return new Promise<boolean>((resolve) => {
    const headers = { host: 'localhost', connection: 'close' };
    // The request's timeout option does not apply to an existing socket.
    const signal = AbortSignal.timeout(CONNECT_TIMEOUT_MS);
    const outgoing = httpRequest({ path: '/readyz', headers, signal, createConnection: () => socket });
    outgoing.on('error', () => resolve(false));
    outgoing.on('response', (answer) => {
      answer.resume();
      resolve(answer.statusCode === 200);
    });
    outgoing.end();
  });
}

/** Forwards a WebSocket upgrade request, then pipes bytes in both directions. */
export async function proxySocket(
  request: IncomingMessage,
  socket: Duplex,
  head: Buffer,
  peer: Peer,
  claims: string,
): Promise<void> {
  const upstream = await connectTo(peer);
  // The client may have disconnected meanwhile, and `close` does not fire again.
  if (socket.destroyed) return void upstream.destroy();
  const lines = [`${request.method} ${request.url} HTTP/1.1`];
  for (let i = 0; i < request.rawHeaders.length; i += 2)
    if (request.rawHeaders[i]!.toLowerCase() !== PROXY_HEADER)
      lines.push(`${request.rawHeaders[i]}: ${request.rawHeaders[i + 1]}`);
  upstream.write(`${[...lines, `${PROXY_HEADER}: ${claims}`].join('\r\n')}\r\n\r\n`);
  upstream.write(head);
  const end = (): void => {
    upstream.destroy();
    socket.destroy();
  };
  for (const each of [upstream, socket]) each.on('error', end).on('close', end);
  upstream.pipe(socket);
  socket.pipe(upstream);
}

const withoutHop = (headers: IncomingMessage['headers']) =>
  Object.fromEntries(Object.entries(headers).filter(([name]) => !HOP_BY_HOP.has(name) && name !== PROXY_HEADER));

/** Tries each address of a peer, and checks its published certificate. @throws HelioError HELIO-3005 if all fail */
async function connectTo({ addresses, fingerprint, name }: Peer): Promise<Socket> {
  let why: unknown = new Error('it has published no address');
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
    `The run is on another host, ${name}, which does not respond at ${addresses.join(', ')} (${why}).`,
    'If that host is down, another takes over within seconds, so try again. If it is running, set its address there: `heliotrope serve --peer-address HOST:PORT`.',
  );
}

function open(host: string, port: number, fingerprint: string | null): Promise<Socket> {
  const { promise, resolve, reject } = Promise.withResolvers<Socket>();
  const servername = isIP(host) === 0 ? { servername: host } : {};
  const socket =
    fingerprint === null
      ? connectPlain({ host, port })
      : connectSecure({ host, port, rejectUnauthorized: false, ...servername });
  const timer = setTimeout(() => socket.destroy(new Error('connection timed out')), CONNECT_TIMEOUT_MS);
  socket.on('error', reject);
  socket.on('close', () => reject(new Error('connection closed')));
  socket.once(fingerprint === null ? 'connect' : 'secureConnect', () => {
    clearTimeout(timer);
    const presented = fingerprint === null ? null : fingerprintOf(socket as TLSSocket);
    // Check the peer's certificate fingerprint before any data is sent to it.
    if (presented !== fingerprint) socket.destroy(new Error('its certificate differs from the one it published'));
    else resolve(socket.setNoDelay(true));
  });
  return promise;
}

const fingerprintOf = (socket: TLSSocket): string =>
  (socket.getPeerX509Certificate()?.fingerprint256 ?? '').replaceAll(':', '').toLowerCase();
