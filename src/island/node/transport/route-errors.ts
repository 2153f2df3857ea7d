import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { networkRemedy, PRIVATE_CA_REMEDY, UNKNOWN_AUTHORITY } from '../../../exchange/net/http-client.ts';
import { foreignCode } from '../../../util/foreign-errors.ts';
import type { Route, RouteError } from '../../transport/route-search.ts';

export const OTHER_CERTIFICATE: RouteError = {
  why: 'its certificate does not match the fingerprint in the invitation: the connection may be intercepted',
  remedy:
    'Ask the host whether its certificate was replaced. If so, get a new invitation link; if not, the connection is being intercepted.',
};

export function routeErrorOf(error: Error & { readonly code?: string }, { url }: Pick<Route, 'url'>): RouteError {
  const { code = '', message } = error;
  const isSecure = url.startsWith('wss:');
  if (UNKNOWN_AUTHORITY.has(code))
    return {
      why: 'its certificate is not signed by a trusted CA, and the link contains no fingerprint',
      remedy: `Copy the entire invitation link, in quotes: it includes the fingerprint. ${PRIVATE_CA_REMEDY}`,
    };
  if (code === 'CERT_HAS_EXPIRED' || code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return { why: message, remedy: 'Ask the host to renew its certificate for the name in the link.' };
  if (isSecure && foreignCode('openssl', message) === 'not-tls')
    return {
      why: 'the server does not use TLS',
      remedy: 'Copy the invitation link as the host printed it: it may begin with http:// instead of https://.',
    };
  if (!isSecure && code === 'ECONNRESET')
    return {
      why: 'the connection was closed without a response',
      remedy: 'Copy the invitation link as the host printed it: it may begin with https:// instead of http://.',
    };
  return { why: message === '' ? code : message, remedy: networkRemedy(error) };
}

/** Explains an HTTP response to a WebSocket request. */
export function refusalOf(status: number, { url, streams = 1 }: Pick<Route, 'url' | 'streams'>): RouteError {
  const why = `HTTP ${status}`;
  // Older hosts, and proxies that support only WebSockets, reject parallel streams with these codes.
  if (streams > 1 && [400, 404, 426].includes(status)) return { why, remedy: 'Try without --streams.' };
  if (status === 426)
    return { why, remedy: "The host's reverse proxy drops WebSockets. Its operator can use deploy/nginx.conf." };
  if (status === 400 && /^ws:\/\/[^/]+:443\//.test(url))
    return { why, remedy: 'Port 443 usually expects TLS: change http:// to https:// in the link.' };
  if (status === 421) return { why, remedy: "The host does not know the link's name. Its operator can --announce it." };
  return { why, remedy: undefined };
}

/** SHA-256 fingerprint of the peer's certificate; undefined before the TLS handshake. */
export const certificateOf = (socket: Socket): string | undefined =>
  socket instanceof TLSSocket
    ? socket.getPeerCertificate().fingerprint256?.replaceAll(':', '').toLowerCase()
    : undefined;
