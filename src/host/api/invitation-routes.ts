/** The routes of a machine invitation's page. They need no token, and none of them uses the invitation. */
import { createRoute, z } from '@hono/zod-openapi';
import { archiveSchema } from '../../api/schemas/archives.ts';
import { invitationCodeSchema, invitationStateSchema } from '../../api/schemas/machines.ts';
import type { Community } from '../community/community.ts';
import type { VisitorDownloads } from '../public/visitor-downloads.ts';
import { post } from './community-routes.ts';
import type { Api } from './context.ts';
import { problem } from './problem.ts';
import { body, get } from './routes.ts';
import { DOWNLOAD_RESPONSES, inDownloadSlot, sendFile } from './visitor-responses.ts';

export const PUBLIC_ARCHIVE_ROUTES = /^(?:GET|HEAD) \/v1\/archives(?:\/[^/]+)?$/;

const ROUTES = {
  // Like every route under /v1/market, it is public and goes to a cluster's primary host.
  state: createRoute({
    ...post('/v1/market/invitation', 'Checks a machine invitation without using it.', invitationStateSchema),
    security: [],
    request: body(invitationCodeSchema),
  }),
  list: createRoute({
    ...get('/v1/archives', 'The archives of Heliotrope that the operator offers.', z.array(archiveSchema)),
    security: [],
  }),
  download: createRoute({
    method: 'get',
    path: '/v1/archives/{name}',
    summary: 'Downloads one of those archives. It needs no token.',
    security: [],
    request: { params: z.object({ name: z.string() }) },
    responses: DOWNLOAD_RESPONSES,
  }),
} as const;

export function addInvitationRoutes(app: Api, community: Community, downloads: VisitorDownloads): void {
  const offered = async () => (await community.archives.list()).offered;
  app.openapi(ROUTES.state, async (c) =>
    c.json({ state: await community.machines.invitationState(c.req.valid('json').code) }, 200),
  );
  app.openapi(ROUTES.list, async (c) => {
    const views = (await offered()).map(({ view }) => view);
    return c.json(views, 200);
  });
  app.openapi(ROUTES.download, async (c) => {
    const { name } = c.req.valid('param');
    const respond = async (): Promise<Response> => {
      // The name is compared with the list, and never becomes a path.
      const archive = (await offered()).find(({ view }) => view.name === name);
      if (archive === undefined)
        return problem(c, 404, 'This archive is not offered.', { remedy: "Reload the invitation's page." });
      const content = { bytes: archive.view.bytes, etag: `"${archive.view.sha256}"`, read: archive.read };
      return sendFile(c, downloads, { name, type: 'application/octet-stream', content });
    };
    return (await inDownloadSlot(c, downloads, respond)) as never;
  });
}
