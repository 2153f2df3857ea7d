import http from 'node:http';
import https from 'node:https';
import { meterTimeout, unreachable } from '../core/fault.ts';

export interface Answer {
  readonly status: number;
  readonly headers: http.IncomingHttpHeaders;
  readonly body: string;
}

export interface Request {
  readonly method: 'GET' | 'POST';
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: string;
  readonly timeoutMs: number;
  readonly selfSigned: boolean;
}

/** Maximum response size. */
const MAX_RESPONSE_BYTES = 2 ** 20;

/**
 * Sends one HTTP request to a local device, without following redirects or using a proxy.
 *
 * @throws HelioError HELIO-6101 or HELIO-6105
 */
export function request(device: string, url: URL, options: Request): Promise<Answer> {
  const { method, headers, body, timeoutMs, selfSigned } = options;
  const { promise, resolve, reject } = Promise.withResolvers<Answer>();
  const send = url.protocol === 'https:' ? https.request : http.request;
  const sent = send(
    url,
    { method, headers, agent: false, ...(selfSigned ? { rejectUnauthorized: false } : {}) },
    (response) => {
      const pieces: Buffer[] = [];
      let bytes = 0;
      response.on('data', (piece: Buffer) => {
        bytes += piece.length;
        if (bytes > MAX_RESPONSE_BYTES)
          sent.destroy(new Error(`its answer is longer than ${MAX_RESPONSE_BYTES} bytes`));
        else pieces.push(piece);
      });
      response.on('end', () =>
        resolve({
          status: response.statusCode ?? 0,
          headers: response.headers,
          body: Buffer.concat(pieces).toString('utf8'),
        }),
      );
      response.on('error', (error) => reject(unreachable(device, url.host, error)));
    },
  );
  // A total timeout, not an idle timeout, so that a slow trickle of bytes cannot block forever.
  const timer = setTimeout(() => {
    reject(meterTimeout(device, url.host, `answer ${url.pathname}`, timeoutMs));
    sent.destroy();
  }, timeoutMs);
  sent.on('error', (error) => reject(unreachable(device, url.host, error)));
  sent.on('close', () => clearTimeout(timer));
  sent.end(body);
  return promise;
}
