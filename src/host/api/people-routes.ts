/** The operator's routes for tenants' accounts. `community-routes.ts` refuses other visitors. */
import { createRoute, z } from '@hono/zod-openapi';
import * as administration from '../../api/schemas/administration.ts';
import * as schemas from '../../api/schemas/community.ts';
import { inTurn } from '../community/background.ts';
import type { Community } from '../community/community.ts';
import type { Tenant } from '../community/tenants.ts';
import { displayNameOf } from '../user-input/person-names.ts';
import { linkWith, post, remove } from './community-routes.ts';
import type { Api, ApiOptions } from './context.ts';
import { body, get } from './routes.ts';

const INVITATION_S = 7 * 86_400;
const MAX_JOBS = 200;

/** An account name, or a display name that only one tenant has. */
const params = z.object({ name: schemas.displayNameSchema });

const ROUTES = {
  list: createRoute(get('/v1/tenants', 'All tenants. Operators only.', z.array(schemas.tenantSchema))),
  invite: createRoute({
    ...post(
      '/v1/tenants',
      'Creates a tenant if it is new, and an invitation link. Operators only.',
      schemas.invitedSchema,
    ),
    request: body(schemas.tenantInvitationSchema),
  }),
  one: createRoute({
    ...get('/v1/tenants/{name}', "A tenant's account. Operators only.", schemas.tenantSchema),
    request: { params },
  }),
  change: createRoute({
    ...get(
      '/v1/tenants/{name}',
      "Changes a tenant's name, credits or quotas, or suspends it. Operators only.",
      schemas.tenantSchema,
    ),
    method: 'patch',
    request: { params, ...body(schemas.tenantChangeSchema) },
  }),
  remove: createRoute({
    ...remove('/v1/tenants/{name}', 'Deletes a tenant with its jobs and files. Operators only.'),
    request: { params },
  }),
  credits: createRoute({
    ...get(
      '/v1/tenants/{name}/credits',
      "The changes of a tenant's balance, newest first. Operators only.",
      z.array(administration.creditEntrySchema),
    ),
    request: { params },
  }),
  jobs: createRoute({
    ...get('/v1/tenants/{name}/jobs', `A tenant's ${MAX_JOBS} newest jobs. Operators only.`, schemas.jobListSchema),
    request: { params },
  }),
  signOut: createRoute({
    ...remove('/v1/tenants/{name}/tokens', "Revokes all of a tenant's tokens, sessions and links. Operators only."),
    request: { params },
  }),
  changeMany: createRoute({
    ...get('/v1/operator/people', 'Makes one change to several tenants.', z.array(schemas.tenantSchema)),
    method: 'patch',
    request: body(administration.peopleChangeSchema),
  }),
  inviteMany: createRoute({
    ...post(
      '/v1/operator/people/invitations',
      'Creates an invitation link for each of several tenants.',
      z.array(administration.personalLinkSchema),
    ),
    request: body(administration.peopleSchema),
  }),
  import: createRoute({
    ...post(
      '/v1/operator/people/import',
      'Previews or imports a class list. Repeating it adds no accounts or credits.',
      administration.classListImportSchema,
    ),
    request: body(administration.classListRequestSchema),
  }),
} as const;

export function addPeopleRoutes(app: Api, community: Community, options: ApiOptions): void {
  const { tenants } = community;
  const named = (names: readonly string[]): Promise<Tenant[]> =>
    inTurn([...new Set(names)], (name) => tenants.named(name));
  const view = (tenant: Tenant): Promise<schemas.TenantAccount> => community.accounts.view(tenant);
  const invite = async (tenant: Tenant): Promise<administration.PersonalLink> => {
    const { id, name, group = null, email = null } = tenant;
    const { secret, expiresAtS } = await tenants.issue(id, 'link', 'an invitation', INVITATION_S);
    return { name, displayName: displayNameOf(tenant), group, email, link: linkWith(secret, options), expiresAtS };
  };
  app.openapi(ROUTES.list, async (c) => c.json(await inTurn(await tenants.all(), view), 200));
  app.openapi(ROUTES.invite, async (c) => {
    const invited = await community.accounts.ensure(c.req.valid('json'));
    const { link, expiresAtS } = await invite(invited);
    return c.json({ link, expiresAtS, tenant: await view(invited) }, 200);
  });
  app.openapi(ROUTES.one, async (c) => c.json(await view(await tenants.named(c.req.valid('param').name)), 200));
  app.openapi(ROUTES.change, async (c) => {
    const [changed] = await community.accounts.change(await named([c.req.valid('param').name]), c.req.valid('json'));
    return c.json(await view(changed!), 200);
  });
  app.openapi(ROUTES.remove, async (c) => {
    await community.accounts.remove(c.req.valid('param').name);
    return c.body(null, 204);
  });
  app.openapi(ROUTES.credits, async (c) =>
    c.json(await community.accounts.credits.history(await tenants.named(c.req.valid('param').name)), 200),
  );
  app.openapi(ROUTES.jobs, async (c) => {
    const { id } = await tenants.named(c.req.valid('param').name);
    const { jobs, hasMore } = await community.jobs.list(id, { limit: MAX_JOBS });
    const unfinished = new Map((await community.jobs.unfinished(id)).map((job) => [job.id, job]));
    return c.json({ jobs: jobs.map((job) => unfinished.get(job.id) ?? job), hasMore }, 200);
  });
  app.openapi(ROUTES.signOut, async (c) => {
    await tenants.revokeAll((await tenants.named(c.req.valid('param').name)).id);
    return c.body(null, 204);
  });
  app.openapi(ROUTES.changeMany, async (c) => {
    const { names, ...change } = c.req.valid('json');
    return c.json(await inTurn(await community.accounts.change(await named(names), change), view), 200);
  });
  app.openapi(ROUTES.inviteMany, async (c) =>
    c.json(await inTurn(await named(c.req.valid('json').names), invite), 200),
  );
  app.openapi(ROUTES.import, async (c) => {
    const { rows, notices, toInvite } = await community.accounts.import(c.req.valid('json'));
    return c.json({ rows, notices, invitations: await inTurn(toInvite, invite) }, 200);
  });
}
