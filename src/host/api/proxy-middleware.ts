import type { ServerResponse } from 'node:http';
import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response';
import type { Context, MiddlewareHandler } from 'hono';
import { isProxied } from '../../net/request-address.ts';
import type { Api, ApiOptions } from './context.ts';
import { type Guard, incomingOf } from './guard.ts';
import { visitorOf } from './sign-in.ts';

/** Proxies requests about a run to the host that owns it. The visitor is authenticated on this host first. */
export function addProxyRoutes(app: Api, options: ApiOptions, guard: Guard): void {
  const { elsewhere } = options;
  if (elsewhere === undefined) return;
  const proxy: MiddlewareHandler = async (c: Context, next) => {
    const run = c.req.param('run') ?? c.req.query('run');
    const isNew = c.req.method === 'POST' && c.req.path === '/v1/runs';
    const incoming = incomingOf(c);
    if ((run === undefined && !isNew) || incoming === undefined || isProxied(incoming)) return next();
    const forward = await elsewhere(run);
    if (forward === undefined) return next();
    const visitor = visitorOf(c, options, guard);
    if (visitor instanceof Response) return visitor;
    await forward(incoming, (c.env as { readonly outgoing: ServerResponse }).outgoing, visitor ?? null);
    return RESPONSE_ALREADY_SENT;
  };
  for (const path of ['/v1/runs/:run', '/v1/runs/:run/*', '/v1/runs', '/v1/events']) app.use(path, proxy);
}
