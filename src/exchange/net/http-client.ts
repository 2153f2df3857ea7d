import { X509Certificate } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import { isIPv6 } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { tryParseJson } from '../../util/attempt.ts';
import { ERROR_CODES, type ErrorCode, HelioError } from '../../util/errors.ts';
import { ProxyError, proxyFor } from '../../util/http/proxy-rules.ts';
import { openRequest, readText, sendRequest, type TransportOptions } from '../../util/http/transport.ts';
import { localNetworkRemedy } from '../../util/platform/local-network.ts';
import type { YoungConnections } from './young-connections.ts';

/** A JSON client for a Heliotrope host's API. The host's errors are rethrown with their codes. */

export interface Address {
  readonly host: string;
  readonly port: number;
  readonly secure: boolean;
  /** The pinned certificate in PEM, for a host without a CA-signed one. */
  readonly certificate: string | undefined;
}

export interface JsonRequest {
  readonly method: 'GET' | 'POST' | 'PATCH' | 'DELETE';
  /** Path and query. */
  readonly at: string;
  readonly body?: unknown;
  readonly authorization?: string | undefined;
  readonly withinMs?: number;
  /** Uses a new connection instead of a pooled one. */
  readonly alone?: boolean;
  /** Reuses a connection of these instead, unless a proxy is in between. */
  readonly young?: YoungConnections | undefined;
  /** The advice to show if the host does not answer. */
  readonly remedy: string;
}

const ANSWER_MS = 10_000;
const MAX_ANSWER_BYTES = 64 * 2 ** 20;
/** Statuses with which a proxy or a busy host says that the same request may succeed later. */
const TRANSIENT_STATUSES: ReadonlySet<number> = new Set([408, 429, 502, 503, 504]);
/** Paths of a host's own pages and API. A URL copied from the browser may end in one. */
const OWN_PATH = /^\/((market|join|runs|v1)(\/.*)?)?$/;

/**
 * Parses https://HOST:PORT, with #fingerprint=… for a self-signed certificate.
 *
 * @param option the flag that supplied the URL, for messages
 * @param remedy the advice to show if the host does not answer
 * @throws HelioError HELIO-1006 if the URL is invalid, HELIO-4002 if unreachable, HELIO-4003 if the fingerprint differs
 */
export async function addressOfUrl(
  named: string,
  option: string,
  remedy = 'Check that the host is running.',
  transport: TransportOptions = {},
): Promise<Address> {
  const url = URL.canParse(named) ? new URL(named) : undefined;
  if (url === undefined || !/^https?:$/.test(url.protocol))
    throw new HelioError(
      'HELIO-1006',
      `${option} ${named.slice(0, 100)} is not a valid URL.`,
      'Use the form https://HOST:PORT.',
    );
  if (!OWN_PATH.test(url.pathname))
    throw new HelioError(
      'HELIO-1006',
      `${option} ${url.origin}${url.pathname.slice(0, 100)} has a path, but Heliotrope cannot be served under one.`,
      `Use ${url.origin}. Behind a reverse proxy, Heliotrope needs a name or port of its own.`,
    );
  const secure = url.protocol === 'https:';
  const port = Number(url.port === '' ? (secure ? 443 : 80) : url.port);
  const host = url.hostname.replace(/^\[|\]$/g, '');
  const fingerprint = new URLSearchParams(url.hash.slice(1)).get('fingerprint');
  const certificate =
    fingerprint === null ? undefined : await certificateOf(host, port, fingerprint, remedy, transport);
  return { host, port, secure, certificate };
}

/** Fetches a server's certificate. @throws HelioError HELIO-4003 if it does not match the fingerprint */
async function certificateOf(
  host: string,
  port: number,
  fingerprint: string,
  remedy: string,
  transport: TransportOptions,
): Promise<string> {
  const raw = await new Promise<Buffer>((resolve, reject) => {
    const options = { ...transport, agent: false, rejectUnauthorized: false, timeout: ANSWER_MS };
    // The request is never sent.
    const request = openRequest(urlOf(host, port, true), options).on('error', reject);
    request.on('socket', (socket) =>
      socket.once('secureConnect', () => {
        resolve((socket as TLSSocket).getPeerCertificate().raw);
        request.destroy();
      }),
    );
  }).catch((error: Error) => {
    throw unreachable(host, port, error, remedy);
  });
  const shown = new X509Certificate(raw);
  if (shown.fingerprint256.replaceAll(':', '').toLowerCase() === fingerprint.toLowerCase()) return shown.toString();
  throw new HelioError(
    'HELIO-4003',
    `The certificate of ${host}:${port} does not match the fingerprint in the URL.`,
    'Copy the fingerprint from the host again. If it is unchanged, the connection may be intercepted.',
  );
}

/** Advice for a certificate that is not valid yet. */
const clockRemedy = (): string =>
  `This machine's clock shows ${new Date().toISOString().slice(0, 16).replace('T', ' ')} UTC. If that is wrong, set it.`;

/** OpenSSL error codes for a certificate that no trusted CA has signed. */
export const UNKNOWN_AUTHORITY: ReadonlySet<string> = new Set([
  'DEPTH_ZERO_SELF_SIGNED_CERT',
  'SELF_SIGNED_CERT_IN_CHAIN',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
]);

export const PRIVATE_CA_REMEDY =
  "If the server or your proxy uses a private CA, set NODE_EXTRA_CA_CERTS to that CA's certificate file.";

/** Advice for a failed connection whose cause is on this side. */
export function networkRemedy(error: NodeJS.ErrnoException): string | undefined {
  if (error instanceof ProxyError) return error.remedy;
  if (UNKNOWN_AUTHORITY.has(error.code ?? ''))
    return `Use the operator's whole link, including any \`fingerprint=…\`. ${PRIVATE_CA_REMEDY}`;
  return error.code === 'CERT_NOT_YET_VALID' ? clockRemedy() : localNetworkRemedy(error);
}

const urlOf = (host: string, port: number, secure: boolean): URL =>
  new URL(`${secure ? 'https' : 'http'}://${isIPv6(host) ? `[${host}]` : host}:${port}`);

/** A certificate is pinned, so neither its issuer nor its host name is checked. */
const trustIn = (certificate: string | undefined) =>
  certificate === undefined
    ? {}
    : { ca: certificate, allowPartialTrustChain: true, checkServerIdentity: () => undefined };

/** Sends a request to a host. @returns the response, whose body is unread */
export async function sendToHost(
  { host, port, secure, certificate }: Address,
  options: TransportOptions,
  body?: string | Uint8Array,
): Promise<IncomingMessage> {
  return sendRequest(urlOf(host, port, secure), { ...options, ...trustIn(certificate) }, body);
}

/** Nothing answers at an address. The client assumes a coordinator there, and a caller may know better. */
export class UnreachableError extends HelioError {
  readonly #address: string;

  constructor(peer: string, address: string, cause: Error, remedy: string) {
    super('HELIO-4002', `No ${peer} answers at ${address} (${cause.message}).`, remedy, { cause });
    this.#address = address;
  }

  naming(peer: string): UnreachableError {
    return new UnreachableError(peer, this.#address, this.cause as Error, this.remedy);
  }
}

const unreachable = (host: string, port: number, error: NodeJS.ErrnoException, remedy: string): HelioError =>
  new UnreachableError('coordinator', `${host}:${port}`, error, networkRemedy(error) ?? remedy);

/** @throws HelioError HELIO-4002 if the host does not answer, also behind a proxy, or the error that the host returns */
export async function requestJson<T>(
  address: Address,
  { method, at, body, authorization, withinMs = ANSWER_MS, alone = false, young, remedy }: JsonRequest,
): Promise<T> {
  const { host, port } = address;
  const payload = body === undefined ? undefined : JSON.stringify(body);
  const headers = {
    ...(authorization === undefined ? {} : { authorization }),
    ...(payload === undefined
      ? {}
      : { 'content-type': 'application/json', 'content-length': Buffer.byteLength(payload) }),
  };
  const fail = (error: Error): never => {
    young?.reset();
    throw unreachable(host, port, error, remedy);
  };
  const send = async (): Promise<IncomingMessage> => {
    const origin = urlOf(host, port, address.secure);
    const options = { path: at, method, headers, timeout: withinMs };
    if (young === undefined || proxyFor(origin) !== undefined)
      return sendToHost(address, { ...options, ...(alone && { agent: false }) }, payload);
    // Node reuses no connection for a request that has its own check of the certificate.
    const agent = young.agentFor(origin, trustIn(address.certificate), Buffer.byteLength(payload ?? ''));
    return sendRequest(origin, { ...options, agent }, payload);
  };
  const response = await send().catch(fail);
  const text = (await readText(response, MAX_ANSWER_BYTES).catch(fail)) ?? fail(new Error('the response is too large'));
  const status = response.statusCode ?? 0;
  const isHtml = response.headers['content-type']?.startsWith('text/html') === true;
  if (status === 204) return undefined as T;
  const answer = parsed(text);
  if (status < 300 && !isHtml) return answer as T;
  const { code, detail, error, remedy: said } = answer as Readonly<Record<string, string | undefined>>;
  const known = code !== undefined && Object.hasOwn(ERROR_CODES, code) ? (code as ErrorCode) : undefined;
  // A page or a redirect in place of JSON comes from a captive portal or a maintenance notice.
  if (known === undefined && (status < 400 || TRANSIENT_STATUSES.has(status))) {
    const why = detail ?? error ?? (status < 400 ? 'a web page answers in its place' : undefined);
    const cause = new Error(`HTTP ${status}${why === undefined ? '' : `: ${why.replace(/\.$/, '')}`}`);
    throw unreachable(host, port, cause, said ?? remedy);
  }
  throw new HelioError(
    known ?? 'HELIO-1005',
    detail ?? error ?? `The host answered with HTTP status ${status}.`,
    said ?? 'See `heliotrope status`.',
  );
}

/** A proxy may return a body that is not JSON. */
function parsed(text: string): unknown {
  return tryParseJson(text) ?? {};
}
