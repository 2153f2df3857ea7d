/** The routes about a community server's machines. `addCommunityRoutes` confines `/v1/operator/*` to operators. */
import { createRoute, z } from '@hono/zod-openapi';
import * as schemas from '../../api/schemas/machines.ts';
import { isLoopback } from '../../exchange/net/address.ts';
import { machineInvitationLink } from '../../market/agents/machine-link.ts';
import type { Community } from '../community/community.ts';
import { callerOf, created, post, remove } from './community-routes.ts';
import type { Api, ApiOptions } from './context.ts';
import { body, get, runName } from './routes.ts';

const text = z.string().min(1).max(64);
const machine = z.object({ machine: text });

const ROUTES = {
  list: createRoute(
    get(
      '/v1/operator/machines',
      'All machines, groups and open invitations. Operators only.',
      schemas.machineListSchema,
    ),
  ),
  change: createRoute({
    ...get(
      '/v1/operator/machines/{machine}',
      'Approves, suspends, renames or groups the machine with this key, ID or name. Operators only.',
      schemas.machineSchema,
    ),
    method: 'patch',
    request: { params: machine, ...body(schemas.machineChangeSchema) },
  }),
  remove: createRoute({
    ...remove('/v1/operator/machines/{machine}', "Ends a machine's access, approval and groups. Operators only."),
    request: { params: machine },
  }),
  choose: createRoute({
    ...get(
      '/v1/operator/enrollment',
      'Sets whether machines need approval. Operators only.',
      schemas.machineListSchema,
    ),
    method: 'patch',
    request: body(schemas.enrollmentChangeSchema),
  }),
  invite: createRoute({
    ...created(
      '/v1/operator/machine-invitations',
      'Creates a link that approves the machines that use it. Operators only.',
      schemas.invitedMachineSchema,
    ),
    request: body(schemas.machineInvitationRequestSchema),
  }),
  revoke: createRoute({
    ...remove('/v1/operator/machine-invitations/{id}', 'Revokes a machine invitation. Operators only.'),
    request: { params: z.object({ id: text }) },
  }),
  addGroup: createRoute({
    ...post('/v1/operator/machine-groups', 'Adds a machine group. Operators only.', schemas.machineListSchema),
    request: body(schemas.machineGroupSchema),
  }),
  removeGroup: createRoute({
    ...remove('/v1/operator/machine-groups', 'Removes a machine group. Operators only.'),
    request: { query: z.object({ name: text }) },
  }),
  ofJob: createRoute({
    ...get('/v1/jobs/{job}/machines', "The machines that were given the job's data.", schemas.jobMachinesSchema),
    request: { params: z.object({ job: runName }) },
  }),
} as const;

/** Notices about problems that keep an owner from opening the link in a browser. */
function addressNotices(link: string): readonly string[] {
  if (isLoopback(new URL(link).hostname.replace(/^\[|\]$/g, '')))
    return ['The link works only on this machine. For others, start the server with --host 0.0.0.0 and --announce.'];
  return link.includes('#fingerprint=')
    ? ["The server's certificate is self-signed, so the owner's browser warns first. To avoid that, give --tls-cert."]
    : [];
}

export function addMachineRoutes(app: Api, community: Community, { publicUrl }: ApiOptions): void {
  app.openapi(ROUTES.list, async (c) => c.json(await community.machines.list(), 200));
  app.openapi(ROUTES.change, async (c) =>
    c.json(await community.machines.change(c.req.valid('param').machine, c.req.valid('json')), 200),
  );
  app.openapi(ROUTES.remove, async (c) => {
    await community.machines.change(c.req.valid('param').machine, { state: 'removed' });
    return c.body(null, 204);
  });
  app.openapi(ROUTES.choose, async (c) => {
    await community.machines.choose(c.req.valid('json').providers);
    return c.json(await community.machines.list(), 200);
  });
  app.openapi(ROUTES.invite, async (c) => {
    const { code, ...invitation } = await community.machines.invite(c.req.valid('json'));
    const link = machineInvitationLink(publicUrl!(), code);
    return c.json(
      { ...invitation, link, notices: [...(await community.archives.notices()), ...addressNotices(link)] },
      201,
    );
  });
  app.openapi(ROUTES.revoke, async (c) => {
    await community.machines.revokeInvitation(c.req.valid('param').id);
    return c.body(null, 204);
  });
  app.openapi(ROUTES.addGroup, async (c) => {
    await community.machines.addGroup(c.req.valid('json').name);
    return c.json(await community.machines.list(), 200);
  });
  app.openapi(ROUTES.removeGroup, async (c) => {
    await community.machines.removeGroup(c.req.valid('query').name);
    return c.body(null, 204);
  });
  app.openapi(ROUTES.ofJob, async (c) =>
    c.json(await community.machines.ofJob(callerOf(c), c.req.valid('param').job), 200),
  );
}
