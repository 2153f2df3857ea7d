import { createHash, randomBytes } from 'node:crypto';
import type http from 'node:http';
import { tryParseJson } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { DIRECT, readText, sendRequest } from '../../../util/http/transport.ts';
import { MissingValue, meterRefused, meterTimeout, unreachable, unusableResponse } from '../core/fault.ts';
import { numberInText } from '../template/evaluate.ts';
import { at, parsePath } from '../template/json-path.ts';
import type { TemplateOf, TermOf } from '../template/schema.ts';
import type { Transport } from './transport.ts';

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

const MAX_RESPONSE_BYTES = 2 ** 20;

/** Sends one HTTP request to a local device, without redirects or a proxy. Fails with HELIO-6101 or HELIO-6105. */
export async function request(device: string, url: URL, options: Request): Promise<Answer> {
  const { method, headers, body, timeoutMs, selfSigned } = options;
  // A total timeout, not an idle timeout, so that a slow trickle of bytes cannot block forever.
  const signal = AbortSignal.timeout(Math.ceil(timeoutMs));
  const trust = selfSigned ? { rejectUnauthorized: false } : {};
  try {
    const response = await sendRequest(url, { ...DIRECT, ...trust, method, headers, signal, agent: false }, body);
    const text = await readText(response, MAX_RESPONSE_BYTES);
    if (text === undefined) throw new Error(`its answer is longer than ${MAX_RESPONSE_BYTES} bytes`);
    return { status: response.statusCode ?? 0, headers: response.headers, body: text };
  } catch (error) {
    if (signal.aborted) throw meterTimeout(device, url.host, `answer ${url.pathname}`, timeoutMs);
    throw unreachable(device, url.host, error as Error);
  }
}

type Template = TemplateOf<'http'>;

const REMEDY = 'Check the user, password or token for this device.';

/** Reads JSON or plain numbers from a device over HTTP. */
export function openHttp(template: Template): Transport<TermOf<'http'>> {
  const { name, authorization, login } = template;
  const base = baseOf(template);
  const options = { timeoutMs: template.timeoutS * 1_000, selfSigned: String(template.selfSigned) === 'true' };
  /** Session headers from the login; undefined before login and after they are rejected. */
  let session: Readonly<Record<string, string>> | undefined;
  /** The last digest challenge is reused: Shelly firmware 2.0 keeps 32 nonces, and answers 429 when none is free. */
  let digest: { readonly challenge: string; uses: number } | undefined;

  const logIn = async (): Promise<Readonly<Record<string, string>>> => {
    const { post, body, token, cookies } = login!;
    const answer = await request(name, new URL(post, base), {
      ...options,
      method: 'POST',
      headers: { 'content-type': 'application/json', accept: 'application/json' },
      body: JSON.stringify(body),
    });
    if (answer.status >= 400) throw meterRefused(name, base.host, `login returned HTTP ${answer.status}`, REMEDY);
    const headers: Record<string, string> = {};
    if (token !== undefined) {
      const found = at(tryParseJson(answer.body), parsePath(token)!);
      if (typeof found !== 'string') throw unusableResponse(name, `the login response has no ${token}`);
      headers.authorization = `Bearer ${found}`;
    }
    const set = answer.headers['set-cookie'] ?? [];
    if (cookies === true && set.length > 0)
      headers.cookie = set
        .slice(0, 20)
        .map((cookie) => cookie.split(';')[0]!)
        .join('; ');
    return headers;
  };

  const get = async (path: string): Promise<Answer> => {
    const url = new URL(path, base);
    const headers: Record<string, string> = { accept: 'application/json', ...staticAuthHeaders(authorization) };
    if (login !== undefined) {
      session ??= await logIn();
      Object.assign(headers, session);
    }
    if (authorization?.kind !== 'digest') return request(name, url, { ...options, method: 'GET', headers });
    const send = async (): Promise<Answer> => {
      const target = url.pathname + url.search;
      const reply =
        digest &&
        digestAnswer(digest.challenge, authorization, 'GET', target, randomBytes(12).toString('hex'), ++digest.uses);
      const signed = reply === undefined ? headers : { ...headers, authorization: reply };
      const answer = await request(name, url, { ...options, method: 'GET', headers: signed });
      if (answer.status === 401) digest = { challenge: answer.headers['www-authenticate'] ?? '', uses: 0 };
      // Replaying a rejected nonce would keep the device's brute-force throttle on.
      else if (answer.status === 429) digest = undefined;
      return answer;
    };
    const answer = await send();
    return answer.status === 401 ? send() : answer;
  };

  const fetchBody = async (path: string): Promise<string> => {
    let answer = await get(path);
    const denied = (): boolean => answer.status === 401 || answer.status === 403;
    // The session may have expired.
    if (denied() && session !== undefined) {
      session = undefined;
      answer = await get(path);
    }
    if (denied()) throw meterRefused(name, base.host, `${shown(path)} returned HTTP ${answer.status}`, REMEDY);
    if (answer.status >= 300 && answer.status < 400)
      throw unusableResponse(
        name,
        `${shown(path)} redirects (${answer.status} to ${String(answer.headers.location).slice(0, 200)})`,
        'Configure that address instead; it may need https.',
      );
    if (answer.status === 429 || answer.status >= 500)
      throw new HelioError(
        'HELIO-6101',
        `${name} at ${base.host} returned HTTP ${answer.status} for ${shown(path)}.`,
        'The device may be busy. The request is retried with backoff.',
      );
    if (answer.status === 404) throw new MissingValue(name, `${shown(path)} returned HTTP 404`);
    if (answer.status !== 200) throw unusableResponse(name, `${shown(path)} returned HTTP ${answer.status}`);
    return answer.body;
  };

  return {
    async poll() {
      const bodies = new Map<string, Promise<string>>();
      return async ({ get: path, path: inJson, ...words }) => {
        const body = bodies.get(path) ?? fetchBody(path);
        bodies.set(path, body);
        return numberInText(await body, inJson, words, name, shown(path));
      };
    },
    async close() {},
  };
}

/** Strips the query, which may contain a password. */
const shown = (path: string): string => path.split('?')[0]!;

function baseOf({ name, url }: Template): URL {
  const base = URL.canParse(url) ? new URL(url) : undefined;
  if (base === undefined || !/^https?:$/.test(base.protocol))
    throw new HelioError(
      'HELIO-6103',
      `${name}: ${url} is not an HTTP address.`,
      'Give a host name or an IP address such as 192.168.1.20.',
    );
  return base;
}

function staticAuthHeaders(authorization: Template['authorization']): Record<string, string> {
  if (authorization?.kind === 'basic') {
    const pair = Buffer.from(`${authorization.user}:${authorization.password}`).toString('base64');
    return { authorization: `Basic ${pair}` };
  }
  if (authorization?.kind !== 'bearer') return {};
  if (/[^ -~]/.test(authorization.token))
    throw new HelioError(
      'HELIO-6103',
      'The token contains a character that is not printable ASCII, such as a curly quote.',
      'Copy it again, without quotes.',
    );
  return { authorization: `Bearer ${authorization.token}` };
}

/**
 * Responds to an HTTP digest challenge (RFC 7616 §3.4, `qop=auth`), as used by Shelly devices.
 *
 * @param challenge the `WWW-Authenticate` header
 * @param clientNonce a unique string
 * @param nonceCount number of requests that have used the server's nonce, including this one
 * @returns the `Authorization` header; undefined for an unsupported challenge
 */
export function digestAnswer(
  challenge: string,
  credentials: { readonly user: string; readonly password: string },
  method: string,
  path: string,
  clientNonce: string,
  nonceCount = 1,
): string | undefined {
  if (!/^digest /i.test(challenge)) return undefined;
  const field = (name: string): string | undefined => {
    const [, quoted, bare] = new RegExp(`[ ,]${name}=(?:"([^"]*)"|([^\\s,]+))`, 'i').exec(challenge) ?? [];
    return quoted ?? bare;
  };
  const realm = field('realm');
  const nonce = field('nonce');
  const algorithm = field('algorithm') ?? 'MD5';
  const name = { 'SHA-256': 'sha256', MD5: 'md5' }[algorithm.toUpperCase()];
  if (realm === undefined || nonce === undefined || name === undefined) return undefined;
  const hash = (text: string): string => createHash(name).update(text).digest('hex');
  const count = nonceCount.toString(16).padStart(8, '0');
  const secret = hash(`${credentials.user}:${realm}:${credentials.password}`);
  const response = hash(`${secret}:${nonce}:${count}:${clientNonce}:auth:${hash(`${method}:${path}`)}`);
  const opaque = field('opaque');
  return [
    `Digest username="${credentials.user}"`,
    `realm="${realm}"`,
    `nonce="${nonce}"`,
    `uri="${path}"`,
    `algorithm=${algorithm}`,
    `response="${response}"`,
    'qop=auth',
    `nc=${count}`,
    `cnonce="${clientNonce}"`,
    ...(opaque === undefined ? [] : [`opaque="${opaque}"`]),
  ].join(', ');
}
