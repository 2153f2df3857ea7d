/** The operator's own sign-in on a community server. Every host answers these routes, also while there is no primary. */
import { createRoute } from '@hono/zod-openapi';
import type { Context } from 'hono';
import { sessionSchema } from '../../api/schemas/access.ts';
import { newPasswordSchema, passwordSchema, passwordStateSchema } from '../../api/schemas/administration.ts';
import { type Rate, RateByAddress } from '../../exchange/net/limits.ts';
import type { Community } from '../community/community.ts';
import { OPERATOR } from '../community/tenants.ts';
import { post, remove } from './community-routes.ts';
import { type Api, type ApiOptions, sessionOf } from './context.ts';
import { addressOf } from './guard.ts';
import { problem } from './problem.ts';
import { body, get } from './routes.ts';
import { OPERATOR_VISITOR, presentedCredential, startSession } from './sign-in.ts';

const RETRY_S = 60;
/** Counted before the password is checked, or a guess would still be answered. */
const ATTEMPT_RATE: Rate = { burst: 10, perS: 1 / RETRY_S };

const ROUTES = {
  signIn: createRoute({
    ...post('/v1/session/password', "Exchanges the operator's password for a session cookie.", sessionSchema),
    security: [],
    request: body(passwordSchema),
  }),
  state: createRoute(get('/v1/password', 'Whether the operator has a password. Operators only.', passwordStateSchema)),
  set: createRoute({
    ...post(
      '/v1/password',
      'Sets the password, and signs out other browsers that used the old one. Operators only.',
      passwordStateSchema,
    ),
    request: body(newPasswordSchema),
  }),
  remove: createRoute(
    remove('/v1/password', 'Removes the password, and signs out other browsers that used it. Operators only.'),
  ),
  signOutOthers: createRoute(
    remove('/v1/sessions', "Ends the operator's other sessions and unused sign-in links. Operators only."),
  ),
} as const;

export function addPasswordRoutes(app: Api, { password, tenants }: Community, options: ApiOptions): void {
  const attempts = new RateByAddress(ATTEMPT_RATE);
  const secretOf = (c: Context): string => presentedCredential(c, options)?.secret ?? '';
  app.openapi(ROUTES.signIn, async (c) => {
    if (!attempts.take(addressOf(c), performance.now())) {
      c.header('retry-after', String(RETRY_S));
      return problem(c, 429, `Too many sign-in attempts from this address. Try again in ${RETRY_S} s.`) as never;
    }
    if (!(await password.matches(c.req.valid('json').password))) {
      const remedy = 'Try again. Without the password, run `heliotrope dashboard` on the server for a sign-in link.';
      return problem(c, 401, 'The password is wrong, or the operator has not set one.', { remedy }) as never;
    }
    await startSession(c, tenants, OPERATOR, options);
    return c.json(sessionOf(OPERATOR_VISITOR, options), 200);
  });
  app.openapi(ROUTES.state, async (c) => c.json({ isSet: await password.isSet() }, 200));
  app.openapi(ROUTES.set, async (c) => {
    await password.set(c.req.valid('json').password);
    await tenants.revokeAll(OPERATOR, secretOf(c));
    return c.json({ isSet: true }, 200);
  });
  app.openapi(ROUTES.remove, async (c) => {
    await password.remove();
    await tenants.revokeAll(OPERATOR, secretOf(c));
    return c.body(null, 204);
  });
  app.openapi(ROUTES.signOutOthers, async (c) => {
    const { grants } = options;
    const own = grants.find(secretOf(c), 'session');
    for (const { id, kind, role, run } of grants.list())
      if ((kind === 'session' || kind === 'link') && role === 'operator' && run === null && id !== own?.id)
        grants.revoke(id);
    await tenants.revokeAll(OPERATOR, secretOf(c));
    return c.body(null, 204);
  });
}
