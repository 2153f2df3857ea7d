import { randomBytes } from 'node:crypto';
import { HelioError } from '../../util/errors.ts';
import { MissingValue, meterRefused, unusableResponse } from '../core/fault.ts';
import { numberInText } from '../template/evaluate.ts';
import { at, parsePath } from '../template/json-path.ts';
import type { TemplateOf, TermOf } from '../template/schema.ts';
import { digestAnswer } from './digest.ts';
import { type Answer, request } from './request.ts';
import type { Transport } from './transport.ts';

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
      const found = at(jsonOf(answer.body), parsePath(token)!);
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

function jsonOf(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
