import { maySee, tenantOfRun, type Visitor } from './visitor.ts';

/** The API routes that a tenant may call, as `METHOD PATH`. All others are refused, so a new route is closed by default. */
const TENANT_ROUTES: readonly RegExp[] = [
  /^\w+ \/v1\/(?:session|session\/password|login|community|openapi\.json|drafts|previews|quotes)$/,
  /^\w+ \/v1\/(?:tenant|jobs|sweeps|files)(?:\/|$)/,
  /^\w+ \/v1\/market(?:$|\/(?!operator))/,
  /^GET \/v1\/(?:events$|(?:runs|archives)(?:\/|$))/,
  /^POST \/v1\/runs\/[^/]+\/(?:generate|predict|predict-table)$/,
];

/**
 * Checks a tenant's request before anything is looked up, so that neither the response nor its timing depends on other
 * tenants' runs.
 * @param watched the query parameter `run`
 * @returns the name of a run that is hidden from the tenant, 'forbidden', or undefined if the request may proceed
 */
export function tenantRefusal(
  visitor: Visitor,
  { method, path, watched }: { readonly method: string; readonly path: string; readonly watched: string | undefined },
): { readonly hidden: string } | 'forbidden' | undefined {
  if (!path.startsWith('/v1/')) return undefined;
  if (!TENANT_ROUTES.some((route) => route.test(`${method === 'HEAD' ? 'GET' : method} ${path}`))) return 'forbidden';
  const [, named, rest] = /^\/v1\/runs\/([^/]+)(.*)$/s.exec(path) ?? [];
  // A tenant's browser may also be an invited island of one of the operator's runs.
  if (rest === '/offer' && named !== 'latest' && /^[\w.-]+$/.test(named!) && tenantOfRun(named!) === undefined)
    return undefined;
  const hidden = [named, watched].find((run) => run !== undefined && !maySee(visitor, run));
  return hidden === undefined ? undefined : { hidden };
}
