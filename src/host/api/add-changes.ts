import { mayCommand } from '../auth/visitor.ts';
import { askedRun } from './asked-run.ts';
import type { Api, ApiOptions } from './environment.ts';
import type { Guard } from './guard.ts';
import { problem } from './problem.ts';
import { CHANGES } from './routes.ts';
import { signIn, signOut } from './sign-in.ts';

/** A link to another browser is sent to somebody, who opens it when he sees it. */
const LINK_S = 3_600;

export function addChanges(app: Api, options: ApiOptions, guard: Guard): void {
  const { runs, grants, secure, version, market } = options;
  app.openapi(CHANGES.open, (c) => {
    const visitor = signIn(c, c.req.valid('json').code, options);
    if (visitor !== undefined) return c.json({ ...visitor, version, hasMarket: market !== undefined }, 200);
    const refused = problem(c, 401, 'This link was used already, or is too old.', {
      remedy: 'Make a new one: `heliotrope dashboard`.',
    });
    return (guard.wrong(c) ?? refused) as never;
  });
  app.openapi(CHANGES.close, (c) => {
    signOut(c, options);
    return c.body(null, 204);
  });
  app.openapi(CHANGES.link, (c) => {
    const visitor = c.get('visitor');
    const { role, run, island } = c.req.valid('json');
    // Whoever operates one run gives away no more than that.
    if (visitor.role !== 'operator' || (visitor.run !== null && visitor.run !== run))
      return problem(c, 403, 'Only an operator makes links.') as never;
    if ((role === 'owner') !== (island !== null))
      return problem(c, 400, 'An owner has an island, and nobody else.') as never;
    const { secret } = grants.make({ kind: 'link', name: `a link for ${role}`, role, run, island, forS: LINK_S });
    return c.json({ link: `${secure ? 'https' : 'http'}://${c.req.header('host')}/#open=${secret}` }, 200);
  });
  app.openapi(CHANGES.command, async (c) => {
    const source = await askedRun(c, runs);
    const command = c.req.valid('json');
    if (!mayCommand(c.get('visitor'), command)) return problem(c, 403, 'You may look, and not do that.') as never;
    await source.act(command);
    return c.body(null, 204);
  });
  app.openapi(CHANGES.submit, async (c) => {
    const { role, run } = c.get('visitor');
    if (role !== 'operator' || run !== null)
      return problem(c, 403, 'Only an operator of this host starts runs.') as never;
    return c.json(await runs.submit(c.req.valid('json')), 201);
  });
  app.openapi(CHANGES.invite, async (c) => {
    const source = await askedRun(c, runs);
    if (c.get('visitor').role !== 'operator') return problem(c, 403, 'Only an operator invites islands.') as never;
    return c.json({ link: await source.invite(c.req.valid('json')) }, 200);
  });
}
