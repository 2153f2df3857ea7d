import { X509Certificate } from 'node:crypto';
import { request as httpRequest } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { connect } from 'node:tls';
import { ERROR_CODES, type ErrorCode, HelioError } from '../util/errors.ts';

/** Asks a host of Heliotrope for JSON: its errors arrive as they were. */

export interface Address {
  readonly host: string;
  readonly port: number;
  readonly secure: boolean;
  /** The certificate that it has to show, in PEM, where no authority vouches for it. */
  readonly certificate: string | undefined;
}

export interface Question {
  readonly method: 'GET' | 'POST';
  /** Path and query. */
  readonly at: string;
  readonly body?: unknown;
  readonly authorization?: string | undefined;
  readonly withinMs?: number;
  /** Over a connection of its own. */
  readonly alone?: boolean;
  /** What starts it, where it does not answer. */
  readonly remedy: string;
}

const ANSWER_MS = 10_000;
const MOST_ANSWER_CHARS = 64 * 2 ** 20;

/**
 * Reads https://HOST:PORT, with #fingerprint=… where no authority vouches for its certificate.
 *
 * @param option that gave it, for messages
 * @throws HelioError HELIO-1006 when it is no address, HELIO-4002 when nobody answers, HELIO-4003 when it shows another certificate
 */
export async function addressOfUrl(named: string, option: string): Promise<Address> {
  const url = URL.canParse(named) ? new URL(named) : undefined;
  if (url === undefined || !/^https?:$/.test(url.protocol))
    throw new HelioError('HELIO-1006', `${option} ${named.slice(0, 100)} is no address.`, 'Give https://HOST:PORT.');
  const secure = url.protocol === 'https:';
  const port = Number(url.port === '' ? (secure ? 443 : 80) : url.port);
  const host = url.hostname.replace(/^\[|\]$/g, '');
  const fingerprint = new URLSearchParams(url.hash.slice(1)).get('fingerprint');
  const certificate = fingerprint === null ? undefined : await certificateOf(host, port, fingerprint);
  return { host, port, secure, certificate };
}

/** The certificate that is shown there. @throws HelioError HELIO-4003 when it is another than the one that is meant */
async function certificateOf(host: string, port: number, fingerprint: string): Promise<string> {
  const raw = await new Promise<Buffer>((resolve, reject) => {
    const socket = connect({ host, port, rejectUnauthorized: false, timeout: ANSWER_MS }, () => {
      resolve(socket.getPeerCertificate().raw);
      socket.destroy();
    });
    socket.on('timeout', () => socket.destroy(new Error('no answer')));
    socket.on('error', (error) => reject(unreachable(host, port, error, 'Look whether it runs.')));
  });
  const shown = new X509Certificate(raw);
  if (shown.fingerprint256.replaceAll(':', '').toLowerCase() === fingerprint.toLowerCase()) return shown.toString();
  throw new HelioError(
    'HELIO-4003',
    `${host}:${port} shows another certificate than the address names.`,
    'Copy the fingerprint anew from its host; if it is the same, somebody stands in between.',
  );
}

const unreachable = (host: string, port: number, error: Error, remedy: string): HelioError =>
  new HelioError('HELIO-4002', `No coordinator answers at ${host}:${port} (${error.message}).`, remedy, {
    cause: error,
  });

/** @throws HelioError HELIO-4002 when it does not answer, or what it refuses for */
export async function ask<T>(
  { host, port, secure, certificate }: Address,
  { method, at, body, authorization, withinMs = ANSWER_MS, alone = false, remedy }: Question,
): Promise<T> {
  // A self-signed certificate names no address: it is trusted because it is the very one.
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
        if (text.length > MOST_ANSWER_CHARS) response.destroy(new Error('its answer has no end'));
      });
      // It may go away while it speaks.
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
  throw new HelioError(known, detail ?? error ?? `It answered ${status}.`, said ?? 'See `heliotrope status`.');
}

/** A proxy may answer in its own words. */
function parsed(text: string): unknown {
  try {
    return JSON.parse(text) ?? {};
  } catch {
    return {};
  }
}
