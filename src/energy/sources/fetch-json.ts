import { HelioError } from '../../util/errors.ts';
import { fetchWithProxy } from '../../util/http/fetch.ts';
import { readText } from '../../util/http/transport.ts';

/** Fetches JSON from a web service, with a timeout, a size limit and descriptive errors. */

export const MAX_RESPONSE_BYTES = 2 ** 21;

/** A failed request to a service. `retryAfterMs` comes from its Retry-After header. */
export class NoAnswer extends HelioError {
  readonly retryAfterMs: number | undefined;
  /** The HTTP status, when the service answered with one other than 200. */
  status: number | undefined;

  constructor(code: 'HELIO-6201' | 'HELIO-6202' | 'HELIO-6204', what: string, remedy: string, retryAfterMs?: number) {
    super(code, what, remedy);
    this.retryAfterMs = retryAfterMs;
  }
}

/** Appends `path` to a base URL that may have its own path prefix, as behind a proxy. */
export const serviceUrl = (baseUrl: string, path: string): URL => new URL(baseUrl.replace(/\/+$/, '') + path);

const RETRY_NOTE = "The request is retried with backoff. Until then, the site's fallback is used, if it has one.";

/**
 * @param name service name for messages, which never include the query string or headers
 * @throws NoAnswer HELIO-6201 (unreachable, timeout, overloaded), HELIO-6202 (invalid response), HELIO-6204
 * (unauthorized)
 */
export async function fetchJson(
  name: string,
  url: URL,
  options: {
    readonly headers?: Readonly<Record<string, string>>;
    readonly timeoutMs: number;
    readonly nowMs: () => number;
    /** If set, the request is a POST with this body. */
    readonly form?: URLSearchParams;
    /** Replaces the default sentence about retries in error messages. */
    readonly again?: string;
  },
): Promise<unknown> {
  const { again = RETRY_NOTE, form } = options;
  const at = `${name} at ${url.host}`;
  let text: string;
  try {
    const response = await fetchWithProxy(url, {
      headers: { accept: 'application/json', ...options.headers },
      ...(form === undefined ? {} : { method: 'POST', body: form }),
      redirect: 'manual',
      // The timeout includes reading the body.
      signal: AbortSignal.timeout(options.timeoutMs),
    });
    const { status } = response;
    if (status !== 200) {
      await response.body?.cancel();
      const error = statusError(at, url, status, response.headers.get('retry-after'), options.nowMs(), again);
      error.status = status;
      throw error;
    }
    text = await readBody(at, response);
  } catch (error) {
    if (error instanceof HelioError) throw error;
    const late = error instanceof Error && error.name === 'TimeoutError';
    const cause = error instanceof Error ? ((error.cause as Error | undefined)?.message ?? error.message) : 'unknown';
    throw new NoAnswer(
      'HELIO-6201',
      late ? `${at} did not answer within ${options.timeoutMs / 1000} s.` : `${at} cannot be reached: ${cause}.`,
      again,
    );
  }
  try {
    return JSON.parse(text);
  } catch {
    const instead = /^\s*</.test(text) ? 'HTML' : text.trim() === '' ? 'nothing' : 'truncated or malformed data';
    throw new NoAnswer('HELIO-6202', `${at} answered ${instead} instead of JSON.`, `Check the base URL. ${again}`);
  }
}

function statusError(
  at: string,
  url: URL,
  status: number,
  retryAfter: string | null,
  nowMs: number,
  again: string,
): NoAnswer {
  if (status === 401 || status === 403)
    return new NoAnswer(
      'HELIO-6204',
      `${at} refused (${status}).`,
      'Check the token and the permissions of the account.',
    );
  const seconds = Number(retryAfter);
  const afterMs = Number.isFinite(seconds) ? seconds * 1000 : Date.parse(retryAfter!) - nowMs;
  if (status === 429 || status >= 500)
    return new NoAnswer(
      'HELIO-6201',
      `${at} returned HTTP ${status}${status === 429 ? ': too many requests' : ''}.`,
      again,
      retryAfter !== null && afterMs > 0 ? Math.min(afterMs, 24 * 3_600_000) : undefined,
    );
  return new NoAnswer('HELIO-6202', `${at} returned HTTP ${status} for ${url.pathname}.`, 'Check base URL and zone.');
}

async function readBody(at: string, response: Response): Promise<string> {
  const text = response.body === null ? '' : await readText(response.body, MAX_RESPONSE_BYTES);
  if (text !== undefined) return text;
  throw new NoAnswer('HELIO-6202', `${at} answered more than ${MAX_RESPONSE_BYTES} bytes.`, 'Check the base URL.');
}
