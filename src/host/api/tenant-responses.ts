/** Applies `community/tenant-errors.ts` to every response, so that no route can forget it. */
import type { Context, MiddlewareHandler } from 'hono';
import type { Problem } from '../../api/schemas/access.ts';
import { HelioError } from '../../util/errors.ts';
import {
  forTenant,
  SERVER_FAULTS,
  type ServerPaths,
  tenantAdviceIn,
  tenantNoticeOf,
} from '../community/tenant-errors.ts';
import type { ApiEnvironment, ApiOptions } from './context.ts';

/** The fields in which the server explains something. */
const MESSAGES: ReadonlySet<string> = new Set([
  'what',
  'message',
  'sentence',
  'notices',
  'warnings',
  'warning',
  'metricsNotice',
  'modelNotices',
  'detail',
  'why',
  'reason',
  'whyUnverified',
]);
const ADVICE: ReadonlySet<string> = new Set(['remedy', 'fix']);
/** The fields with a tenant's own keys and text. */
const VERBATIM: ReadonlySet<string> = new Set(['metadata', 'choices', 'sample', 'settings']);

/** A JSON value whose messages have neither the server's paths nor advice for the operator. */
export function redacted(value: unknown, paths: ServerPaths, field = ''): unknown {
  if (typeof value === 'string' && MESSAGES.has(field)) return paths.hide(tenantNoticeOf(value));
  if (typeof value === 'string' && ADVICE.has(field))
    return paths.hide(tenantAdviceIn(value)) || (field === 'fix' ? null : "Ask the server's operator.");
  if (typeof value !== 'object' || value === null || VERBATIM.has(field)) return value;
  if (Array.isArray(value)) return value.map((each) => redacted(each, paths, field));
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, redacted(each, paths, key)]));
}

const isTenant = (c: Context<ApiEnvironment>): boolean =>
  (c.get('visitor') ?? c.get('tenantVisitor'))?.role === 'tenant';

/** Providers and visitors who are not signed in keep the remedies that concern their own machines. */
function redactedProblem(c: Context<ApiEnvironment>, problem: Problem, paths: ServerPaths): Problem {
  const { code = '', detail, remedy = '', status } = problem;
  const isRewritten =
    status !== 429 && (status === 500 || (isTenant(c) ? remedy !== '' : Object.hasOwn(SERVER_FAULTS, code)));
  // An error without a code is a bug, and its text refers to the host's log.
  const what = status === 500 && code === '' ? 'Internal error.' : detail;
  const shown = isRewritten
    ? forTenant({ code, what, remedy }, { isOfRunFile: status === 400 })
    : { what: detail, remedy };
  return {
    ...problem,
    detail: paths.hide(shown.what),
    ...(shown.remedy !== '' && { remedy: paths.hide(shown.remedy) }),
  };
}

export function redactResponses(paths: ServerPaths): MiddlewareHandler<ApiEnvironment> {
  return async (c, next) => {
    await next();
    const type = c.res.headers.get('content-type')?.split(';')[0];
    const isProblem = type === 'application/problem+json' && c.get('visitor')?.role !== 'operator';
    if (!isProblem && !(type === 'application/json' && isTenant(c))) return;
    const [{ status }, headers, value] = [c.res, new Headers(c.res.headers), await c.res.json()];
    headers.delete('content-length');
    const shown = isProblem ? redactedProblem(c, value as Problem, paths) : redacted(value, paths);
    c.res = undefined;
    c.res = new Response(JSON.stringify(shown), { status, headers });
  };
}

/** For an error that is sent inside a stream, after the response has begun. */
export function redactedError(c: Context<ApiEnvironment>, { community }: ApiOptions, error: unknown): unknown {
  if (!(error instanceof HelioError) || community === undefined || !isTenant(c)) return error;
  const { what, remedy } = forTenant(error);
  return new HelioError(error.code, community.paths.hide(what), community.paths.hide(remedy), { cause: error });
}
