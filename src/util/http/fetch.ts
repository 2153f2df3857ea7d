/** The Fetch API over the shared transport, because Node's `fetch` ignores the proxy variables. */
import type { IncomingMessage } from 'node:http';
import { pipeline, Readable } from 'node:stream';
import { proxyFor } from './proxy-rules.ts';
import { openRequest } from './transport.ts';

/** The limits of Node's `fetch`. */
const IDLE_TIMEOUT_MS = 300_000;
const MAX_REDIRECTS = 20;

export const fetchWithProxy: typeof fetch = async (input, init) => {
  let url = new URL(input instanceof Request ? input.url : input);
  if (proxyFor(url) === undefined) return fetch(input, init);
  // A blob may be a file of many gigabytes, so it is streamed.
  const blob = init?.body instanceof Blob ? init.body : undefined;
  const request = new Request(input, blob ? { ...init, body: null } : init);
  const body = blob ?? (request.body === null ? undefined : await request.blob());
  // The signal of a Request stops following the caller's once the Request is garbage collected.
  const signal = init?.signal ?? request.signal;
  for (let redirects = 0; ; redirects++) {
    const response = await send(url, request, body, signal);
    const { statusCode = 0, headers } = response;
    const follows = (body === undefined ? [301, 302, 303, 307, 308] : [307, 308]).includes(statusCode);
    if (!follows || headers.location === undefined || request.redirect === 'manual') return responseOf(response);
    response.destroy();
    if (request.redirect === 'error' || redirects === MAX_REDIRECTS) throw new Error('unexpected redirect');
    const next = new URL(headers.location, url);
    if (next.origin !== url.origin) request.headers.delete('authorization');
    url = next;
  }
};

const send = (url: URL, request: Request, body: Blob | undefined, signal: AbortSignal): Promise<IncomingMessage> =>
  new Promise((resolve, reject) => {
    const headers = {
      'user-agent': 'node',
      ...Object.fromEntries(request.headers),
      ...(body && { 'content-length': body.size }),
    };
    const outgoing = openRequest(url, { method: request.method, headers, signal, timeout: IDLE_TIMEOUT_MS });
    outgoing.on('response', resolve).on('error', (error) => reject(signal.aborted ? signal.reason : error));
    if (body === undefined) outgoing.end();
    else pipeline(body.stream(), outgoing, (error) => error && reject(error));
  });

/** @param body replaces that of the message */
export function responseOf(message: IncomingMessage, body: Readable = message): Response {
  const headers = Object.entries(message.headers).map(([name, value]) => [name, String(value)] as [string, string]);
  // Some proxies return status codes outside 200 to 599, which `Response` rejects.
  const { statusCode = 502 } = message;
  const status = statusCode >= 200 && statusCode <= 599 ? statusCode : 502;
  const hasBody = ![204, 205, 304].includes(status);
  if (!hasBody) message.resume();
  return new Response(hasBody ? (Readable.toWeb(body) as ReadableStream) : null, { status, headers });
}
