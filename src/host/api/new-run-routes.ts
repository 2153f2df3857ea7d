/** The routes behind the New run page, and their handlers. They need a tenant, or an operator of the whole host. */
import { createReadStream } from 'node:fs';
import { Readable } from 'node:stream';
import { createRoute, z } from '@hono/zod-openapi';
import type { Context, MiddlewareHandler } from 'hono';
import { stream } from 'hono/streaming';
import { submissionSchema } from '../../api/schemas/commands.ts';
import { MAX_PART_BYTES } from '../../api/schemas/upload-parts.ts';
import { json } from '../../exchange/net/openapi.ts';
import { quoteRequestSchema, quoteSchema } from '../../market/server/schema.ts';
import { HelioError } from '../../util/errors.ts';
import {
  accountSchema,
  dataListSchema,
  draftRequestSchema,
  draftSchema,
  type EstimateLine,
  estimateLineSchema,
  previewSchema,
  uploadPartSchema,
  uploadProgressSchema,
} from '../new-run/schema.ts';
import type { Workspace } from '../new-run/workspace.ts';
import { type Api, type ApiEnvironment, type ApiOptions, workspaceOf } from './context.ts';
import { incomingOf } from './guard.ts';
import { problem } from './problem.ts';
import { body, ERROR_RESPONSES, get } from './routes.ts';

/** An upload that sends nothing for this long is dropped. */
const UPLOAD_IDLE_MS = 60_000;

const uploadPath = z.object({ path: z.string().min(1).max(1_024) });
const binary = { 'application/octet-stream': { schema: z.any().openapi({ type: 'string', format: 'binary' }) } };
const runFile = body(submissionSchema.omit({ on: true }));
const done = { 204: { description: 'Success.' }, ...ERROR_RESPONSES };

const ROUTES = {
  data: createRoute(get('/v1/files', "The entries of the host's data folders, and the upload limits.", dataListSchema)),
  upload: createRoute({
    method: 'put',
    path: '/v1/files',
    summary: 'Uploads one file into the upload folder. Needs a content-length, and never replaces a file.',
    request: { query: uploadPath, body: { content: binary } },
    responses: done,
  }),
  part: createRoute({
    method: 'put',
    path: '/v1/files/parts',
    summary: 'Uploads up to 1,000,000 bytes of a file. A part that does not start at `receivedBytes` is ignored.',
    request: { query: uploadPartSchema, body: { content: binary } },
    responses: { 200: json(uploadProgressSchema, 'Where to continue.'), ...ERROR_RESPONSES },
  }),
  content: createRoute({
    method: 'get',
    path: '/v1/files/content',
    summary: 'Downloads an uploaded file.',
    request: { query: uploadPath },
    responses: { 200: { description: 'The file.', content: binary }, ...ERROR_RESPONSES },
  }),
  remove: createRoute({
    method: 'delete',
    path: '/v1/files',
    summary: 'Deletes an uploaded file or folder, unless an unfinished run reads it.',
    request: { query: uploadPath },
    responses: done,
  }),
  draft: createRoute({
    method: 'post',
    path: '/v1/drafts',
    summary: 'Writes a run file for an entry of a data folder. Stores nothing.',
    request: body(draftRequestSchema),
    responses: { 200: json(draftSchema, 'The run file.'), ...ERROR_RESPONSES },
  }),
  preview: createRoute({
    method: 'post',
    path: '/v1/previews',
    summary: "Reads a run file's data and base model as training would. Downloads the base model if necessary.",
    request: runFile,
    responses: { 200: json(previewSchema, 'The first examples and the size of the run.'), ...ERROR_RESPONSES },
  }),
  estimate: createRoute({
    method: 'post',
    path: '/v1/estimates',
    summary: 'Times a few steps on the host, like `train --dry-run`. Closing the connection cancels the estimate.',
    request: runFile,
    responses: {
      200: {
        description: 'The schema of each line.',
        content: { 'application/x-ndjson': { schema: estimateLineSchema } },
      },
      ...ERROR_RESPONSES,
    },
  }),
  account: createRoute(
    get('/v1/account', "The host's account on its market, or null if it knows no market.", accountSchema.nullable()),
  ),
  quote: createRoute({
    method: 'post',
    path: '/v1/account/quote',
    summary: "Quotes the `order` of a preview on the host's market.",
    request: body(quoteRequestSchema),
    responses: { 200: json(quoteSchema, 'The price and all matching offers.'), ...ERROR_RESPONSES },
  }),
} as const;

/** `tenantRefusal` has already confined tenants to the routes that are open to them. */
const submittersOnly: MiddlewareHandler<ApiEnvironment> = async (c, next) => {
  const { role, run } = c.get('visitor');
  return role === 'tenant' || (role === 'operator' && run === null)
    ? next()
    : problem(c, 403, 'Only an operator of this host can start runs.');
};

export function addNewRunRoutes(app: Api, options: ApiOptions): void {
  const workspace = (c: Context<ApiEnvironment>): Promise<Workspace> => workspaceOf(c, options);
  for (const path of new Set(Object.values(ROUTES).map((route) => route.path))) app.use(path, submittersOnly);
  app.openapi(ROUTES.data, async (c) => c.json(await (await workspace(c)).list(), 200));
  app.openapi(ROUTES.upload, async (c) => {
    const { data } = await workspace(c);
    expectUpload(c, options);
    await data.upload(c.req.valid('query').path, Number(c.req.header('content-length')), c.req.raw.body ?? []);
    return c.body(null, 204);
  });
  app.openapi(ROUTES.part, async (c) => {
    const { data } = await workspace(c);
    if (Number(c.req.header('content-length')) > MAX_PART_BYTES)
      return problem(c, 413, `A part may have at most ${MAX_PART_BYTES} bytes.`) as never;
    expectUpload(c, options);
    const part = await c.req.raw.arrayBuffer().catch(() => undefined);
    if (part === undefined) return problem(c, 408, 'The part was incomplete.') as never;
    return c.json(await data.uploadPart(c.req.valid('query'), new Uint8Array(part)), 200);
  });
  app.openapi(ROUTES.content, async (c) => {
    const file = Readable.toWeb(createReadStream(await (await workspace(c)).data.pathOf(c.req.valid('query').path)));
    const headers = { 'content-type': 'application/octet-stream', 'content-disposition': 'attachment' };
    return c.body(file as ReadableStream, 200, headers) as never;
  });
  app.openapi(ROUTES.remove, async (c) => {
    await (await workspace(c)).removeUpload(c.req.valid('query').path);
    return c.body(null, 204);
  });
  app.openapi(ROUTES.draft, async (c) =>
    c.json(await (await workspace(c)).draft(c.req.valid('json'), c.req.raw.signal), 200),
  );
  app.openapi(ROUTES.preview, async (c) => {
    try {
      return c.json(await (await workspace(c)).preview(c.req.valid('json'), c.req.raw.signal), 200);
    } catch (error) {
      // Elsewhere, an unusable model is the host's fault. Here the request named it.
      if (!(error instanceof HelioError) || error.code !== 'HELIO-3001') throw error;
      return problem(c, 400, error.what, { code: error.code, remedy: error.remedy }) as never;
    }
  });
  app.openapi(
    ROUTES.estimate,
    async (c) => streamEstimate(c, await workspace(c), c.req.valid('json'), options) as never,
  );
  app.openapi(ROUTES.account, async (c) => c.json(await (await workspace(c)).account(), 200));
  app.openapi(ROUTES.quote, async (c) => c.json(await (await workspace(c)).quote(c.req.valid('json')), 200));
}

/** Replaces the listener's request timeout, which is too short for an upload on a slow link. */
export function expectUpload(c: Context, { expectBody }: Pick<ApiOptions, 'expectBody'>): void {
  const incoming = incomingOf(c);
  if (incoming === undefined) return;
  expectBody?.(incoming.socket);
  incoming.setTimeout(UPLOAD_IDLE_MS, () => incoming.destroy());
}

function streamEstimate(
  c: Context,
  workspace: Workspace,
  submission: Parameters<Workspace['estimate']>[0],
  { onFault }: ApiOptions,
): Response {
  c.header('content-type', 'application/x-ndjson');
  return stream(
    c,
    async (lines) => {
      const send = (line: EstimateLine) => lines.writeln(JSON.stringify(line));
      const closed = new AbortController();
      lines.onAbort(() => closed.abort());
      try {
        await send(await workspace.estimate(submission, (stage) => void send({ kind: 'stage', stage }), closed.signal));
      } catch (error) {
        if (!(error instanceof HelioError)) throw error;
        await send({ kind: 'error', ...error.toJSON() });
      }
    },
    async (error) => onFault(error, 'an estimate'),
  );
}
