/** The routes of a run's public page. They read no credentials, so they answer everyone alike. */

import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response';
import { createRoute, z } from '@hono/zod-openapi';
import type { Context } from 'hono';
import { publicRunSchema } from '../../api/schemas/public-run.ts';
import { json } from '../../exchange/net/openapi.ts';
import { isProxied } from '../../exchange/net/request-address.ts';
import { PublicRuns, VIEW_CACHE_MS } from '../public/public-runs.ts';
import { VisitorDownloads } from '../public/visitor-downloads.ts';
import type { Api, ApiOptions, RequestProxy } from './context.ts';
import { incomingOf } from './guard.ts';
import { problem } from './problem.ts';
import { ERROR_RESPONSES } from './routes.ts';
import { DOWNLOAD_RESPONSES, inDownloadSlot, outgoingOf, sendFile } from './visitor-responses.ts';

export const PUBLIC_PAGE_ROUTES = /^(?:GET|HEAD) \/v1\/public\/[^/]+(?:\/checkpoints\/[^/]+)?$/;

const run = z.object({ run: z.string() });
const ROUTES = {
  view: createRoute({
    method: 'get',
    path: '/v1/public/{run}',
    summary: 'The public view of a run with `publish.page`. It needs no token, and is a few seconds old.',
    security: [],
    request: { params: run },
    responses: { 200: json(publicRunSchema, 'The view.'), ...ERROR_RESPONSES },
  }),
  checkpoint: createRoute({
    method: 'get',
    path: '/v1/public/{run}/checkpoints/{checkpoint}',
    summary: 'Downloads the checkpoint that the public view names, as a tar archive. It needs no token.',
    security: [],
    request: { params: run.extend({ checkpoint: z.string() }) },
    responses: DOWNLOAD_RESPONSES,
  }),
} as const;

export function addPublicRoutes(
  app: Api,
  options: ApiOptions,
  downloads = new VisitorDownloads(options.visitors),
): void {
  const runs = new PublicRuns(options.runs, options.folder, options.onFault, undefined, options.say);
  const ownerOf = async (c: Context, name: string): Promise<RequestProxy | undefined> =>
    isProxied(incomingOf(c)) ? undefined : options.elsewhere?.(name);
  /** In a cluster. The error of a failed connection would name the other host's address. */
  const forward = (c: Context, proxy: RequestProxy): Promise<void> =>
    proxy(incomingOf(c)!, outgoingOf(c), null).catch(
      () => void outgoingOf(c).writeHead(503, { 'retry-after': '5', connection: 'close' }).end(),
    );

  app.openapi(ROUTES.view, async (c) => {
    const name = c.req.valid('param').run;
    // An idle connection would take the place of an island that has not authenticated yet.
    if (incomingOf(c) !== undefined) outgoingOf(c).shouldKeepAlive = false;
    const proxy = await ownerOf(c, name).catch(() => undefined);
    if (proxy !== undefined) return forward(c, proxy).then(() => RESPONSE_ALREADY_SENT as never);
    const view = await runs.view(name);
    if (typeof view === 'string') return refusal(c, view) as never;
    c.header('cache-control', `public, max-age=${VIEW_CACHE_MS / 1000}`);
    c.header('vary', 'accept-encoding');
    c.header('etag', view.etag);
    if (c.req.header('if-none-match') === view.etag) return c.body(null, 304) as never;
    c.header('content-type', 'application/json');
    if (!/\bgzip\b/.test(c.req.header('accept-encoding') ?? '')) return c.body(view.json) as never;
    return c.body(view.gzip, 200, { 'content-encoding': 'gzip' }) as never;
  });

  const download = async (c: Context, name: string, checkpoint: string): Promise<Response> => {
    const proxy = await ownerOf(c, name).catch(() => undefined);
    if (proxy !== undefined) {
      await downloads.during(incomingOf(c)!, outgoingOf(c), () => forward(c, proxy));
      return RESPONSE_ALREADY_SENT;
    }
    const view = await runs.view(name);
    if (typeof view === 'string') return refusal(c, view);
    const opened = view.open(checkpoint);
    if (opened === undefined)
      return problem(c, 404, 'This checkpoint is not offered.', { remedy: "Reload the run's public page." });
    try {
      const { archive: content, withdrawn } = opened;
      return await sendFile(c, downloads, {
        name: `${opened.name}.tar`,
        type: 'application/x-tar',
        content,
        withdrawn,
      });
    } finally {
      opened.release();
    }
  };
  app.openapi(ROUTES.checkpoint, async (c) => {
    const { run: name, checkpoint } = c.req.valid('param');
    return (await inDownloadSlot(c, downloads, () => download(c, name, checkpoint))) as never;
  });
}

function refusal(c: Context, why: 'none' | 'unavailable'): Response {
  if (why === 'none') return problem(c, 404, 'No run of this name has a public page.');
  c.header('retry-after', '5');
  return problem(c, 503, 'The run cannot be read right now.', { remedy: 'Try again in a minute.' });
}
