import { mayCommand } from '../auth/visitor.ts';
import { type Api, type ApiOptions, requestedRun, sessionOf } from './context.ts';
import type { Guard } from './guard.ts';
import { problem } from './problem.ts';
import { WRITE_ROUTES } from './routes.ts';
import { presentedCredential, signIn, signInTenant, signOut } from './sign-in.ts';

/** Lifetime of a sign-in link that is sent to another person, who may not open it right away. */
const LINK_LIFETIME_S = 3_600;

export function addWriteRoutes(app: Api, options: ApiOptions, guard: Guard): void {
  const { runs, grants, secure } = options;
  app.openapi(WRITE_ROUTES.open, async (c) => {
    const { code } = c.req.valid('json');
    const visitor = signIn(c, code, options) ?? (await signInTenant(c, code, options));
    if (visitor !== undefined) return c.json(sessionOf(visitor, options), 200);
    const refused = problem(c, 401, 'This link has expired or was already used.', {
      remedy:
        options.community === undefined
          ? 'Create a new link: `heliotrope dashboard`.'
          : "Ask the server's operator for a new link. Operators use their password at /admin, or `heliotrope dashboard`.",
    });
    return (guard.wrong(c) ?? refused) as never;
  });
  app.openapi(WRITE_ROUTES.close, async (c) => {
    await options.community?.tenants.endSession(presentedCredential(c, options)?.secret ?? '');
    signOut(c, options);
    return c.body(null, 204);
  });
  app.openapi(WRITE_ROUTES.link, (c) => {
    const visitor = c.get('visitor');
    const { role, run, island } = c.req.valid('json');
    // An operator of a single run can grant access to that run only.
    if (visitor.role !== 'operator' || (visitor.run !== null && visitor.run !== run))
      return problem(c, 403, 'Only an operator can create links.') as never;
    if ((role === 'owner') !== (island !== null))
      return problem(c, 400, '`island` is required for the role owner and must be null for other roles.') as never;
    const { secret } = grants.make({
      kind: 'link',
      name: `a link for ${role}`,
      role,
      run,
      island,
      forS: LINK_LIFETIME_S,
    });
    return c.json({ link: `${secure ? 'https' : 'http'}://${c.req.header('host')}/#open=${secret}` }, 200);
  });
  app.openapi(WRITE_ROUTES.command, async (c) => {
    const source = await requestedRun(c, runs);
    const command = c.req.valid('json');
    if (!mayCommand(c.get('visitor'), command))
      return problem(c, 403, 'Your role does not allow this command.') as never;
    // A removal that fails halfway must report its own error, although the run can no longer be found.
    if (command.kind === 'remove') c.set('run', undefined);
    await source.act(command);
    return c.body(null, 204);
  });
  app.openapi(WRITE_ROUTES.submit, async (c) => {
    const { role, run } = c.get('visitor');
    if (role !== 'operator' || run !== null)
      return problem(c, 403, 'Only an operator of this host can start runs.') as never;
    return c.json(await runs.submit(c.req.valid('json')), 201);
  });
  app.openapi(WRITE_ROUTES.invite, async (c) => {
    const source = await requestedRun(c, runs);
    if (c.get('visitor').role !== 'operator') return problem(c, 403, 'Only an operator can invite islands.') as never;
    return c.json({ link: await source.invite(c.req.valid('json')) }, 200);
  });
}
