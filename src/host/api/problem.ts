import type { Context } from 'hono';
import type { ContentfulStatusCode } from 'hono/utils/http-status';
import type { Problem } from '../../api/schemas/access.ts';
import { StoreClosedError } from '../../coordinator/store/database.ts';
import type { ErrorCode, HelioError } from '../../util/errors.ts';
import { TooManyRequests } from '../inference/model-runner.ts';

/** Error responses in the RFC 9457 format, extended with the code and remedy of a HelioError. */

const TITLES: Readonly<Record<number, string>> = {
  400: 'Bad request',
  401: 'Not signed in',
  403: 'Forbidden',
  404: 'Not found',
  405: 'Method not allowed',
  408: 'Request timeout',
  409: 'Conflict',
  413: 'Content too large',
  415: 'Unsupported media type',
  421: 'Misdirected request',
  429: 'Too many requests',
  500: 'Internal server error',
  503: 'Service unavailable',
};

export function problem(
  c: Context,
  status: ContentfulStatusCode,
  detail: string,
  more: Partial<Pick<Problem, 'code' | 'remedy'>> = {},
): Response {
  const body: Problem = { type: 'about:blank', title: TITLES[status] ?? 'Error', status, detail, ...more };
  c.header('cache-control', 'no-store');
  return c.body(JSON.stringify(body), status, { 'content-type': 'application/problem+json' });
}

const STATUS: Readonly<Partial<Record<ErrorCode, ContentfulStatusCode>>> = {
  'HELIO-1001': 400,
  'HELIO-1002': 400,
  'HELIO-1003': 400,
  'HELIO-1004': 400,
  'HELIO-1005': 404,
  'HELIO-1006': 409,
  'HELIO-1007': 403,
  'HELIO-2003': 409,
  'HELIO-3005': 503,
  'HELIO-3006': 503,
  'HELIO-4002': 503,
  'HELIO-4003': 409,
  'HELIO-7001': 400,
  'HELIO-7002': 409,
  'HELIO-7003': 409,
  'HELIO-7005': 403,
  'HELIO-7006': 409,
};

export function problemOf(c: Context, error: HelioError): Response {
  const { code, what, remedy } = error;
  if (error instanceof TooManyRequests) {
    c.header('retry-after', '5');
    return problem(c, 429, what, { code, remedy });
  }
  if (error instanceof StoreClosedError) c.header('retry-after', '1');
  return problem(c, STATUS[code] ?? 500, what, { code, remedy });
}
