import type { IncomingMessage } from 'node:http';
import type { Context, MiddlewareHandler } from 'hono';
import { MAX_CLASS_LIST_BYTES } from '../../api/schemas/people-text.ts';
import { MAX_TABLE_BYTES } from '../../api/schemas/table-limits.ts';
import { rateLimitKey } from '../../exchange/net/address.ts';
import { type Rate, RateByAddress } from '../../exchange/net/limits.ts';
import { checkOrigin, type KnownNames } from '../../exchange/net/origin-check.ts';
import { addressOfRequest, isProxied } from '../../exchange/net/request-address.ts';
import { excessOf, type JsonLimits, REQUEST_LIMITS, SHORT_JSON_CHARS } from '../../util/bounded-json.ts';
import { problem } from './problem.ts';

/** Middleware that applies to every request: host and origin checks, rate limits, body limits and security headers. */

/** Request rate limit per client address. A page sends about a dozen requests when it loads. */
const REQUEST_RATE: Rate = { burst: 400, perS: 40 };
/** On a community server, several classes behind one address open their links in the same minute. */
export const SHARED_ADDRESS_RATE: Rate = { burst: 4_000, perS: 200 };
/** Rate limit per client address for invalid links, cookies and tokens. */
const FAILED_AUTH_RATE: Rate = { burst: 20, perS: 0.2 };
/** The largest body is a run file of a few kilobytes. */
const MAX_BODY_BYTES = 256 * 1024;

/** Content security policy: same-origin scripts and styles only, nothing inline. */
const POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self' data: blob:",
  "font-src 'self'",
  "connect-src 'self'",
  "worker-src 'self'",
  "manifest-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
];
/** A browser island compiles WebAssembly. Its threads also need cross-origin isolation (see the COEP header below). */
const ISLAND_POLICY = POLICY.map((each) => (each.startsWith('script-src') ? `${each} 'wasm-unsafe-eval'` : each));
const servesIsland = (path: string): boolean =>
  path === '/join' || path.startsWith('/join/') || path.startsWith('/assets/');

/** Undefined for a request without a connection, as in tests. */
export const incomingOf = (c: Context): IncomingMessage | undefined =>
  ((c.env ?? {}) as { readonly incoming?: IncomingMessage }).incoming;

export const socketOf = (c: Context): IncomingMessage['socket'] | undefined => incomingOf(c)?.socket;

/** The client address used for rate limits. Requests without a socket, as in tests, count as 127.0.0.1. */
export function addressOf(c: Context): string {
  const incoming = incomingOf(c);
  return rateLimitKey((incoming && addressOfRequest(incoming)) || '127.0.0.1');
}

export const isTableUpload = (c: Context): boolean =>
  c.req.method === 'POST' && /^\/v1\/runs\/[^/]+\/predict-table$/.test(c.req.path);

const mediaTypeOf = (c: Context): string | undefined =>
  c.req.header('content-type')?.split(';')[0]?.trim().toLowerCase();

export class Guard {
  readonly #known: KnownNames;
  readonly #nowMs: () => number;
  readonly #requests: RateByAddress;
  readonly #failedAuth = new RateByAddress(FAILED_AUTH_RATE);

  constructor(known: KnownNames, nowMs: () => number, requestRate: Rate = REQUEST_RATE) {
    this.#requests = new RateByAddress(requestRate);
    this.#known = known;
    this.#nowMs = nowMs;
  }

  readonly check: MiddlewareHandler = async (c, next) => {
    setSecurityHeaders(c);
    const names = { host: c.req.header('host'), origin: c.req.header('origin') };
    const refusal = isProxied(incomingOf(c)) ? undefined : checkOrigin(names, this.#known);
    if (refusal === 'host')
      return problem(c, 421, 'This host does not accept the host name of the request.', {
        remedy: 'Open it by IP address, or add the name with --announce.',
      });
    if (refusal === 'origin') return problem(c, 403, 'Cross-origin requests are not allowed.');
    if (!this.#requests.take(addressOf(c), this.#nowMs())) return tooManyRequests(c, 1);
    if (!['GET', 'HEAD'].includes(c.req.method)) {
      const refused = checkMutation(c);
      if (refused !== undefined) return refused;
    }
    return next();
  };

  /** Counts a failed authentication. @returns a 429 response if this address has failed too often */
  wrong(c: Context): Response | undefined {
    return this.#failedAuth.take(addressOf(c), this.#nowMs()) ? undefined : tooManyRequests(c, 60);
  }
}

/** CSRF protection: a form on another site can neither send JSON nor claim to be same-origin. */
function checkMutation(c: Context): Response | undefined {
  const site = c.req.header('sec-fetch-site');
  if (site !== undefined && site !== 'same-origin' && site !== 'none')
    return problem(c, 403, 'Cross-origin requests are not allowed.');
  // A form cannot send this header. OpenAI's clients send forms and empty bodies, whose length the handlers limit.
  if (c.req.path.startsWith('/openai/'))
    return /^Bearer /i.test(c.req.header('authorization') ?? '')
      ? undefined
      : problem(c, 401, 'The request has no API key.', {
          remedy:
            'Tenants print theirs with `heliotrope login --show-token`. On your own host: `heliotrope token create`.',
        });
  const type = mediaTypeOf(c);
  // A form cannot send PUT either. The handler checks the length against the upload limits.
  if (c.req.method === 'PUT' && /^\/v1\/files(?:\/parts)?$/.test(c.req.path)) {
    if (type !== 'application/octet-stream')
      return problem(c, 415, 'An upload must be sent as application/octet-stream.');
    return /^\d{1,15}$/.test(c.req.header('content-length') ?? '')
      ? undefined
      : problem(c, 400, 'An upload needs a content-length.');
  }
  // A form cannot send this type.
  if (isTableUpload(c)) {
    if (type !== 'application/octet-stream')
      return problem(c, 415, 'A table must be sent as application/octet-stream.');
    return Number(c.req.header('content-length')) <= MAX_TABLE_BYTES
      ? undefined
      : problem(c, 413, `A table needs a content-length of at most ${MAX_TABLE_BYTES / 2 ** 20} MiB.`, {
          remedy: 'Split or compress it, or use `heliotrope predict`.',
        });
  }
  if (type !== 'application/json')
    return problem(c, 415, 'A request that changes state must be JSON.', {
      remedy: 'Send content-type: application/json.',
    });
  const length = Number(c.req.header('content-length') ?? (c.req.header('transfer-encoding') === undefined ? 0 : NaN));
  // A class list is sent as Base64.
  const maxBytes = c.req.path === '/v1/operator/people/import' ? 2 * MAX_CLASS_LIST_BYTES : MAX_BODY_BYTES;
  if (!(length <= maxBytes)) return problem(c, 413, `The request needs a content-length of at most ${maxBytes} bytes.`);
  return undefined;
}

/** A table's row has a key for each column, and only its first invalid cell is described. */
const ROW_LIMITS: JsonLimits = { ...REQUEST_LIMITS, values: Infinity, keys: Infinity };

/** Refuses a body that would take long to validate. It reads the body, so it comes after the routes that forward one. */
export const limitJson: MiddlewareHandler = async (c, next) => {
  const isLongJson =
    !['GET', 'HEAD'].includes(c.req.method) &&
    mediaTypeOf(c) === 'application/json' &&
    Number(c.req.header('content-length')) > SHORT_JSON_CHARS;
  if (!isLongJson) return next();
  const limits = c.req.path.endsWith('/predict') ? ROW_LIMITS : REQUEST_LIMITS;
  // The route reports a body that cannot be read.
  const excess = excessOf([await c.req.text().catch(() => '')], limits);
  if (excess === undefined) return next();
  const where = excess.field === undefined ? '' : `, counted up to its field ${JSON.stringify(excess.field)}`;
  return problem(c, 400, `The request has ${excess.what}${where}.`, { remedy: 'Shorten it.' });
};

function tooManyRequests(c: Context, afterS: number): Response {
  c.header('retry-after', String(afterS));
  return problem(c, 429, `Too many requests from this address. Try again in ${afterS} s.`);
}

function setSecurityHeaders(c: Context): void {
  const hasIsland = servesIsland(c.req.path);
  c.header('content-security-policy', (hasIsland ? ISLAND_POLICY : POLICY).join('; '));
  c.header('x-content-type-options', 'nosniff');
  c.header('x-frame-options', 'DENY');
  c.header('referrer-policy', 'no-referrer');
  c.header('cross-origin-resource-policy', 'same-origin');
  c.header('cross-origin-opener-policy', 'same-origin');
  if (hasIsland) c.header('cross-origin-embedder-policy', 'require-corp');
  if (c.req.path.startsWith('/v1/')) c.header('cache-control', 'no-store');
}
