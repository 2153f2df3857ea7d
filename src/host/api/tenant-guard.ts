import type { ServerResponse } from 'node:http';
import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response';
import { noSuchRunError } from '../../coordinator/run/views/run-source.ts';
import { isProxied } from '../../exchange/net/request-address.ts';
import { tenantRefusal } from '../auth/tenant-access.ts';
import type { Community } from '../community/community.ts';
import { OPERATOR } from '../community/tenants.ts';
import type { Api, ApiOptions } from './context.ts';
import { type Guard, incomingOf } from './guard.ts';
import { problem } from './problem.ts';
import { OPERATOR_VISITOR, presentedCredential, tenantVisitor, visitorOf } from './sign-in.ts';

/** The routes that only the primary host of a cluster answers. */
const PRIMARY_ROUTES =
  /^\/(?:openai\/v1\/(?!chat\/)|v1\/(?:tenants?|operator|jobs|sweeps|quotes|files|drafts|previews|market)(?:\/|$))/;
/** A suspended tenant can still sign out, or sign in as someone else. */
const SESSION_CHANGE = /^(?:POST|DELETE) \/v1\/session(?:\/password)?$/;

/** Authenticates tenants, confines them to their routes and runs, and forwards requests to the primary host. */
export function addTenantGuard(app: Api, community: Community, options: ApiOptions, guard: Guard): void {
  app.use('*', async (c, next) => {
    const { method, path } = c.req;
    if (!/^\/(?:v1\/|openai\/|metrics$)/.test(path)) return next();
    const incoming = incomingOf(c);
    const credential = presentedCredential(c, options);
    const authenticate = async () => credential && community.tenants.authenticate(credential.secret, credential.kind);
    const owner = await authenticate();
    if (owner !== undefined)
      c.set('isRevoked', () =>
        authenticate().then((now) => now === undefined || (now !== OPERATOR && now.isSuspended)),
      );
    if (owner === OPERATOR) c.set('tenantVisitor', OPERATOR_VISITOR);
    const tenant = owner === OPERATOR ? undefined : owner;
    if (tenant?.isSuspended === true && !SESSION_CHANGE.test(`${method} ${path}`))
      return problem(c, 403, 'Your account is suspended.', { remedy: "Ask the server's operator." });
    if (tenant !== undefined) c.set('tenantVisitor', tenantVisitor(tenant));
    const refusal = tenant && tenantRefusal(tenantVisitor(tenant), { method, path, watched: c.req.query('run') });
    if (refusal === 'forbidden')
      return problem(c, 403, 'A tenant cannot use this route.', { remedy: 'Submit and control jobs under /v1/jobs.' });
    if (refusal !== undefined) throw noSuchRunError(refusal.hidden);
    const primary = PRIMARY_ROUTES.test(path) ? community.primaryElsewhere : undefined;
    const forward = primary === undefined || isProxied(incoming) ? undefined : options.toHost?.(primary);
    if (forward === undefined || incoming === undefined) return next();
    const visitor = visitorOf(c, options, guard);
    if (visitor instanceof Response) return visitor;
    // The primary limits the time of an upload.
    if (visitor !== undefined) {
      options.onKnown?.(incoming.socket);
      options.expectBody?.(incoming.socket);
    }
    await forward(incoming, (c.env as { readonly outgoing: ServerResponse }).outgoing, visitor ?? null);
    return RESPONSE_ALREADY_SENT;
  });
  // An upload is acknowledged only when the other hosts can read it.
  app.use('/v1/files/*', async (c, next) => {
    await next();
    const [tenant, name] = [c.get('visitor')?.tenant, c.req.query('path')];
    if (tenant === undefined || name === undefined || ['GET', 'HEAD'].includes(c.req.method) || !c.res.ok) return;
    await (await community.workspaceOf(tenant)).mirror?.push(name);
  });
}
