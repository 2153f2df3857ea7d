import type { IncomingMessage } from 'node:http';
import { isLoopback } from './address.ts';

/** The original addresses of requests that another host of the cluster proxied, after checking Host and Origin. */
const handedOn = new WeakMap<IncomingMessage, string>();

export const markProxied = (request: IncomingMessage, address: string): void => void handedOn.set(request, address);

export const isProxied = (request: IncomingMessage | undefined): boolean =>
  request !== undefined && handedOn.has(request);

/** The clients of requests that a trusted reverse proxy forwarded. Their Host and Origin are still unchecked. */
const forwarded = new WeakMap<IncomingMessage, string>();

export const markForwarded = (request: IncomingMessage, address: string): void => void forwarded.set(request, address);

export const isForwarded = (request: IncomingMessage): boolean => forwarded.has(request);

/** The client address that rate limits apply to. */
export const addressOfRequest = (request: IncomingMessage): string =>
  handedOn.get(request) ?? forwarded.get(request) ?? request.socket.remoteAddress ?? '';

/** Whether the client is on this machine and dialed this server's own port, not that of a proxy or tunnel. */
export function isLocalRequest(request: IncomingMessage): boolean {
  const { remoteAddress, localAddress, localPort } = request.socket;
  const isSameMachine = remoteAddress !== undefined && remoteAddress === localAddress;
  const isDirect = !isProxied(request) && !isForwarded(request);
  const [, name = '', port] = /^\[?(.*?)\]?:(\d+)$/.exec(request.headers.host ?? '') ?? [];
  // A reverse tunnel delivers to loopback what its client has sent to a public address, often with the same port.
  const isTunneled = isLoopback(localAddress?.replace(/^::ffff:/, '') ?? '') && !isLoopback(name);
  return isSameMachine && isDirect && !isTunneled && Number(port) === localPort;
}
