import type { IncomingMessage } from 'node:http';
import type { Context, MiddlewareHandler } from 'hono';
import { countedAs } from '../../net/address.ts';
import { type Rate, RateByAddress } from '../../net/limits.ts';
import { type KnownNames, refusalOf } from '../../net/origin-check.ts';
import { addressOfRequest, isHandedOn } from '../../net/request-address.ts';
import { problem } from './problem.ts';

/** What every request has to be before anything is made of it, and what every answer tells the browser that it may do with it. */

/** Of one address: a page asks for a dozen things when it opens. */
const REQUESTS: Rate = { burst: 400, perS: 40 };
/** Wrong links, cookies and tokens of one address. */
const WRONG: Rate = { burst: 20, perS: 0.2 };
/** A run file is a few kilobytes. */
const MOST_BODY_BYTES = 256 * 1024;

/** Scripts and styles are files of ours, and nothing is inline. */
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
/** An island in the browser compiles WebAssembly, and its threads need a page that shares no memory with others. */
const ISLAND_POLICY = POLICY.map((each) => (each.startsWith('script-src') ? `${each} 'wasm-unsafe-eval'` : each));
const takesIsland = (path: string): boolean =>
  path === '/join' || path.startsWith('/join/') || path.startsWith('/assets/');

/** Undefined of a request without a connection, as in tests. */
export const incomingOf = (c: Context): IncomingMessage | undefined =>
  ((c.env ?? {}) as { readonly incoming?: IncomingMessage }).incoming;

export const socketOf = (c: Context): IncomingMessage['socket'] | undefined => incomingOf(c)?.socket;

/** Requests without a connection count as one address. */
export function addressOf(c: Context): string {
  const incoming = incomingOf(c);
  return countedAs((incoming && addressOfRequest(incoming)) || '127.0.0.1');
}

export class Guard {
  readonly #known: KnownNames;
  readonly #nowMs: () => number;
  readonly #requests = new RateByAddress(REQUESTS);
  readonly #wrong = new RateByAddress(WRONG);

  constructor(known: KnownNames, nowMs: () => number) {
    this.#known = known;
    this.#nowMs = nowMs;
  }

  readonly check: MiddlewareHandler = async (c, next) => {
    headersOf(c);
    const names = { host: c.req.header('host'), origin: c.req.header('origin') };
    const refusal = isHandedOn(incomingOf(c)) ? undefined : refusalOf(names, this.#known);
    if (refusal === 'host')
      return problem(c, 421, 'This host is not known by that name.', {
        remedy: 'Open it by its address, or name it with --announce.',
      });
    if (refusal === 'origin') return problem(c, 403, 'A page of another site asks.');
    if (!this.#requests.take(addressOf(c), this.#nowMs())) return later(c, 1);
    if (!['GET', 'HEAD'].includes(c.req.method)) {
      const refused = refusedChange(c);
      if (refused !== undefined) return refused;
    }
    return next();
  };

  /** A secret was wrong. @returns what is answered where this address has guessed too often */
  wrong(c: Context): Response | undefined {
    return this.#wrong.take(addressOf(c), this.#nowMs()) ? undefined : later(c, 60);
  }
}

/** A form of another page can send neither JSON nor our own origin. */
function refusedChange(c: Context): Response | undefined {
  const site = c.req.header('sec-fetch-site');
  if (site !== undefined && site !== 'same-origin' && site !== 'none')
    return problem(c, 403, 'A page of another site asks.');
  const type = c.req.header('content-type')?.split(';')[0]?.trim().toLowerCase();
  if (type !== 'application/json')
    return problem(c, 415, 'Whatever changes something is JSON.', { remedy: 'Send content-type: application/json.' });
  const length = Number(c.req.header('content-length') ?? (c.req.header('transfer-encoding') === undefined ? 0 : NaN));
  if (!(length <= MOST_BODY_BYTES))
    return problem(c, 413, `A body has a content-length of at most ${MOST_BODY_BYTES} bytes.`);
  return undefined;
}

function later(c: Context, afterS: number): Response {
  c.header('retry-after', String(afterS));
  return problem(c, 429, `Too many requests of this address. Come again in ${afterS} s.`);
}

function headersOf(c: Context): void {
  const hasIsland = takesIsland(c.req.path);
  c.header('content-security-policy', (hasIsland ? ISLAND_POLICY : POLICY).join('; '));
  c.header('x-content-type-options', 'nosniff');
  c.header('x-frame-options', 'DENY');
  c.header('referrer-policy', 'no-referrer');
  c.header('cross-origin-resource-policy', 'same-origin');
  c.header('cross-origin-opener-policy', 'same-origin');
  if (hasIsland) c.header('cross-origin-embedder-policy', 'require-corp');
  if (c.req.path.startsWith('/v1/')) c.header('cache-control', 'no-store');
}
