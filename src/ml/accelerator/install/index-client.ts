/**
 * A client for the simple repository API (PEP 503), for the requests that precede uv. Unlike a run's data URLs, an index
 * is the user's own choice, so it may be on a private network, use plain HTTP and need credentials.
 */

import { readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { unescape as percentDecode } from 'node:querystring';
import { getCACertificates } from 'node:tls';
import { basicAuthorization, sendRequest } from '../../../util/http/transport.ts';
import { type IndexSettings, redact } from './index-settings.ts';

export interface IndexFile {
  readonly name: string;
  readonly url: URL;
}

const STALL_TIMEOUT_MS = 20_000;
const MAX_REDIRECTS = 5;
const MAX_RESPONSE_BYTES = 64e6;

class HttpError extends Error {
  readonly status: number;

  constructor(status: number) {
    super(`HTTP ${status}${status === 401 || status === 403 ? '; check the credentials' : ''}`);
    this.status = status;
  }
}

/** Why a request failed, without credentials. */
export const failureOf = (error: unknown): string =>
  redact((error as Error).message || ((error as NodeJS.ErrnoException).code ?? 'no connection'));

/** @returns the project's files; none if the index does not have the project */
export async function listFiles(
  index: string,
  project: string,
  settings: IndexSettings,
  signal?: AbortSignal,
): Promise<readonly IndexFile[]> {
  const page = new URL(index);
  page.pathname = `${page.pathname.replace(/\/+$/, '')}/${project}/`;
  try {
    const { body, url } = await download(page, settings, signal);
    return [...body.toString().matchAll(/<a\s[^>]*?href=["']([^"']+)["']/gi)].flatMap(([, href]) => {
      const link = resolveLink(href!.replaceAll('&amp;', '&').replaceAll('&#43;', '+'), url);
      return link === undefined ? [] : { name: percentDecode(link.pathname.split('/').at(-1)!), url: link };
    });
  } catch (error) {
    if (error instanceof HttpError && error.status === 404) return [];
    throw error;
  }
}

/** Credentials follow a link or a redirect only within their origin. */
function resolveLink(href: string, base: URL): URL | undefined {
  const url = URL.parse(href, base.href) ?? undefined;
  if (url?.origin === base.origin && url.username === '')
    Object.assign(url, { username: base.username, password: base.password });
  return url;
}

/** @returns the body, and its URL after redirects */
export async function download(
  url: URL,
  settings: IndexSettings,
  signal?: AbortSignal,
  redirects = 0,
): Promise<{ readonly body: Buffer; readonly url: URL }> {
  // A socket timeout would not cover the name lookup or a proxy's handshake.
  const stalled = Promise.withResolvers<never>();
  const timer = setTimeout(
    () => stalled.reject(new Error(`no response within ${STALL_TIMEOUT_MS / 1000} s`)),
    STALL_TIMEOUT_MS,
  );
  const finished = new AbortController();
  const receive = async (): Promise<Buffer | URL> => {
    const response = await send(url, settings, AbortSignal.any([finished.signal, ...(signal ? [signal] : [])]));
    const { statusCode = 0, headers } = response.on('error', () => {});
    const isRedirect = statusCode >= 300 && statusCode < 400 && redirects < MAX_REDIRECTS;
    const next = isRedirect && headers.location ? resolveLink(headers.location, url) : undefined;
    if (next !== undefined) return next;
    if (statusCode !== 200) throw new HttpError(statusCode);
    const pieces: Buffer[] = [];
    let length = 0;
    for await (const piece of response as AsyncIterable<Buffer>) {
      timer.refresh();
      length += piece.length;
      if (length > MAX_RESPONSE_BYTES) throw new Error('the response is too large');
      pieces.push(piece);
    }
    return Buffer.concat(pieces);
  };
  const result = await Promise.race([receive(), stalled.promise]).finally(() => {
    clearTimeout(timer);
    finished.abort();
  });
  return result instanceof URL ? download(result, settings, signal, redirects + 1) : { body: result, url };
}

function send(url: URL, { environment, netrc }: IndexSettings, signal: AbortSignal): Promise<IncomingMessage> {
  const ca = trustedCertificates(environment);
  const credentials =
    url.username || url.password
      ? `${percentDecode(url.username)}:${percentDecode(url.password)}`
      : netrcLogin(netrc, url.hostname);
  const headers = {
    accept: 'text/html, */*;q=0.1',
    ...(credentials ? { authorization: basicAuthorization(credentials) } : {}),
  };
  const target = Object.assign(new URL(url), { username: '', password: '', hash: '' });
  return sendRequest(target, { headers, ca, signal, environment, agent: false });
}

/** A company's TLS proxy has its certificate in the system's store or in a configured bundle. */
const trustedCertificates = ({ SSL_CERT_FILE }: NodeJS.ProcessEnv): string[] => [
  ...getCACertificates('default'),
  ...getCACertificates('system'),
  ...(SSL_CERT_FILE ? [readFileSync(SSL_CERT_FILE, 'utf8')] : []),
];

function netrcLogin(netrc: string, host: string): string | undefined {
  const entry = netrc
    .split(/(?:^|\s)(?=machine\s|default\s)/)
    .find((each) => /^machine\s+(\S+)/.exec(each)?.[1] === host);
  const field = (name: string): string => new RegExp(`\\s${name}\\s+(\\S+)`).exec(entry ?? '')?.[1] ?? '';
  return entry === undefined ? undefined : `${field('login')}:${field('password')}`;
}
