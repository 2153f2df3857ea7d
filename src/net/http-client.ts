import { X509Certificate } from 'node:crypto';
import { request as httpRequest } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { connect } from 'node:tls';
import { tryParseJson } from '../util/attempt.ts';
import { ERROR_CODES, type ErrorCode, HelioError } from '../util/errors.ts';
import { localNetworkRemedy } from '../util/platform/local-network.ts';

/** A JSON client for a Heliotrope host's API. The host's errors are rethrown with their codes. */

export interface Address {
  readonly host: string;
  readonly port: number;
  readonly secure: boolean;
  /** The pinned certificate in PEM, for a host without a CA-signed one. */
  readonly certificate: string | undefined;
}

export interface JsonRequest {
  readonly method: 'GET' | 'POST';
  /** Path and query. */
  readonly at: string;
  readonly body?: unknown;
  readonly authorization?: string | undefined;
  readonly withinMs?: number;
  /** Uses a new connection instead of a pooled one. */
  readonly alone?: boolean;
  /** The advice to show if the host does not answer. */
  readonly remedy: string;
}

const ANSWER_MS = 10_000;
const MAX_ANSWER_CHARS = 64 * 2 ** 20;

/**
 * Parses https://HOST:PORT, with #fingerprint=… for a self-signed certificate.
 *
 * @param option the flag that supplied the URL, for messages
 * @throws HelioError HELIO-1006 if the URL is invalid, HELIO-4002 if unreachable, HELIO-4003 if the fingerprint differs
 */
export async function addressOfUrl(named: string, option: string): Promise<Address> {
  const url = URL.canParse(named) ? new URL(named) : undefined;
  if (url === undefined || !/^https?:$/.test(url.protocol))
    throw new HelioError(
      'HELIO-1006',
      `${option} ${named.slice(0, 100)} is not a valid URL.`,
      'Use the form https://HOST:PORT.',
    );
  const secure = url.protocol === 'https:';
  const port = Number(url.port === '' ? (secure ? 443 : 80) : url.port);
  const host = url.hostname.replace(/^\[|\]$/g, '');
  const fingerprint = new URLSearchParams(url.hash.slice(1)).get('fingerprint');
  const certificate = fingerprint === null ? undefined : await certificateOf(host, port, fingerprint);
  return { host, port, secure, certificate };
}

/** Fetches a server's certificate. @throws HelioError HELIO-4003 if it does not match the fingerprint */
async function certificateOf(host: string, port: number, fingerprint: string): Promise<string> {
  const raw = await new Promise<Buffer>((resolve, reject) => {
    const socket = connect({ host, port, rejectUnauthorized: false, timeout: ANSWER_MS }, () => {
      resolve(socket.getPeerCertificate().raw);
      socket.destroy();
    });
    socket.on('timeout', () => socket.destroy(new Error('no answer')));
    socket.on('error', (error) => reject(unreachable(host, port, error, 'Check that the host is running.')));
  });
  const shown = new X509Certificate(raw);
  if (shown.fingerprint256.replaceAll(':', '').toLowerCase() === fingerprint.toLowerCase()) return shown.toString();
  throw new HelioError(
    'HELIO-4003',
    `The certificate of ${host}:${port} does not match the fingerprint in the URL.`,
    'Copy the fingerprint from the host again. If it is unchanged, the connection may be intercepted.',
  );
}

const unreachable = (host: string, port: number, error: Error, remedy: string): HelioError =>
  new HelioError(
    'HELIO-4002',
    `No coordinator answers at ${host}:${port} (${error.message}).`,
    localNetworkRemedy(error) ?? remedy,
    {
      cause: error,
    },
  );

/** @throws HelioError HELIO-4002 if the host does not answer, or the error that the host returns */
export async function requestJson<T>(
  { host, port, secure, certificate }: Address,
  { method, at, body, authorization, withinMs = ANSWER_MS, alone = false, remedy }: JsonRequest,
): Promise<T> {
  // The certificate is pinned, so its host name is not checked.
  const trust = certificate === undefined ? {} : { ca: certificate, checkServerIdentity: () => undefined };
  const payload = body === undefined ? undefined : JSON.stringify(body);
  const headers = {
    ...(authorization === undefined ? {} : { authorization }),
    ...(payload === undefined
      ? {}
      : { 'content-type': 'application/json', 'content-length': Buffer.byteLength(payload) }),
  };
  const options = { host, port, path: at, method, headers, timeout: withinMs, ...(alone ? { agent: false } : {}) };
  const { status, text } = await new Promise<{ status: number; text: string }>((resolve, reject) => {
    const request = secure ? httpsRequest({ ...options, ...trust }) : httpRequest(options);
    request.on('response', (response) => {
      let text = '';
      response.setEncoding('utf8').on('data', (data: string) => {
        text += data;
        if (text.length > MAX_ANSWER_CHARS) response.destroy(new Error('the response is too large'));
      });
      // The connection may break during the response.
      response.on('error', (error) => reject(unreachable(host, port, error, remedy)));
      response.on('end', () => resolve({ status: response.statusCode ?? 0, text }));
    });
    request.on('timeout', () => request.destroy(new Error(`no answer within ${withinMs / 1000} s`)));
    request.on('error', (error) => reject(unreachable(host, port, error, remedy)));
    request.end(payload);
  });
  if (status === 204) return undefined as T;
  const answer = parsed(text);
  if (status < 300) return answer as T;
  const { code, detail, error, remedy: said } = answer as Readonly<Record<string, string | undefined>>;
  const known = code !== undefined && Object.hasOwn(ERROR_CODES, code) ? (code as ErrorCode) : 'HELIO-1005';
  throw new HelioError(
    known,
    detail ?? error ?? `The host answered with HTTP status ${status}.`,
    said ?? 'See `heliotrope status`.',
  );
}

/** A proxy may return a body that is not JSON. */
function parsed(text: string): unknown {
  return tryParseJson(text) ?? {};
}
