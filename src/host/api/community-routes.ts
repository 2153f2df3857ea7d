/** The routes of a community server, and their handlers. */
import { createRoute, z } from '@hono/zod-openapi';
import type { Context } from 'hono';
import { linkSchema } from '../../api/schemas/access.ts';
import * as schemas from '../../api/schemas/community.ts';
import { json } from '../../exchange/net/openapi.ts';
import { HelioError } from '../../util/errors.ts';
import type { Community } from '../community/community.ts';
import { type Api, type ApiEnvironment, type ApiOptions, tenantOf } from './context.ts';
import type { Guard } from './guard.ts';
import { problem } from './problem.ts';
import { body, ERROR_RESPONSES, get, runName } from './routes.ts';

const DAY_S = 86_400;
const LINK_S = 3_600;

export const PUBLIC_COMMUNITY_ROUTES = /^(?:GET \/v1\/community|POST \/v1\/(?:login|session\/password))$/;

const job = z.object({ job: runName });
const limit = (fallback: number) => z.coerce.number().int().min(1).max(1_000).default(fallback);
export const post = <P extends string, R extends z.ZodType>(path: P, summary: string, answer: R) => ({
  ...get(path, summary, answer),
  method: 'post' as const,
});
export const created = <P extends string, R extends z.ZodType>(path: P, summary: string, answer: R) => ({
  method: 'post' as const,
  path,
  summary,
  responses: { 201: json(answer, summary), ...ERROR_RESPONSES },
});
export const remove = <P extends string>(path: P, summary: string) => ({
  method: 'delete' as const,
  path,
  summary,
  responses: { 204: { description: 'Success.' }, ...ERROR_RESPONSES },
});

const ROUTES = {
  about: createRoute({
    ...get('/v1/community', 'The operator, and whether jobs are free of charge.', schemas.communitySchema),
    security: [],
  }),
  login: createRoute({
    ...post('/v1/login', "Exchanges the code of a tenant's single-use link for a token.", schemas.issuedTokenSchema),
    security: [],
    request: body(schemas.loginSchema),
  }),
  account: createRoute(get('/v1/tenant', "The tenant's credits, quotas and usage.", schemas.tenantSchema)),
  tokens: createRoute(
    get('/v1/tenant/tokens', "The tenant's tokens, sessions and unused links.", z.array(schemas.credentialSchema)),
  ),
  createToken: createRoute({
    ...created('/v1/tenant/tokens', 'Creates a token, which is shown only once.', schemas.issuedTokenSchema),
    request: body(schemas.tokenRequestSchema),
  }),
  revokeToken: createRoute({
    ...remove('/v1/tenant/tokens/{id}', 'Revokes a token, session or link.'),
    request: { params: z.object({ id: runName }) },
  }),
  link: createRoute(
    post('/v1/tenant/links', 'Creates a single-use sign-in link that is valid for one hour.', linkSchema),
  ),
  quote: createRoute({
    method: 'post',
    path: '/v1/quotes',
    summary: "Estimates a job's cost, finish time and emissions.",
    request: body(schemas.jobQuoteRequestSchema),
    responses: {
      200: json(schemas.jobQuoteSchema, 'The quote.'),
      202: json(schemas.pendingQuoteSchema, 'The server is still reading. Repeat the request.'),
      ...ERROR_RESPONSES,
    },
  }),
  submit: createRoute({
    ...created('/v1/jobs', 'Submits a job, and reserves its budget.', schemas.jobSchema),
    request: body(schemas.jobRequestSchema),
  }),
  jobs: createRoute({
    ...get('/v1/jobs', "The tenant's jobs, newest first. Operators see all jobs.", schemas.jobListSchema),
    request: { query: z.object({ after: runName.optional(), limit: limit(100) }) },
  }),
  job: createRoute({
    ...get('/v1/jobs/{job}', 'The state, progress and cost of a job.', schemas.jobSchema),
    request: { params: job },
  }),
  file: createRoute({
    ...get('/v1/jobs/{job}/file', 'The run file as it was submitted.', z.object({ file: z.string() })),
    request: { params: job },
  }),
  events: createRoute({
    ...get('/v1/jobs/{job}/events', "The job's log after the event with the number `after`.", schemas.jobEventsSchema),
    request: { params: job, query: z.object({ after: z.coerce.number().int().min(0).default(0), limit: limit(200) }) },
  }),
  cancel: createRoute({
    ...post('/v1/jobs/{job}/cancel', 'Stops a job, and keeps its model.', schemas.jobSchema),
    request: { params: job },
  }),
  extend: createRoute({
    ...post(
      '/v1/jobs/{job}/extend',
      'Adds steps, credits or time. An ended job continues from its checkpoint.',
      schemas.jobSchema,
    ),
    request: { params: job, ...body(schemas.jobExtensionSchema) },
  }),
  deleteJob: createRoute({
    ...remove('/v1/jobs/{job}', 'Deletes an ended job and its model.'),
    request: { params: job },
  }),
} as const;

function requireOperator(c: Context<ApiEnvironment>): void {
  const { role, run } = c.get('visitor');
  if (role !== 'operator' || run !== null)
    throw new HelioError('HELIO-1007', 'Only the operator of this server can do this.', "Use an operator's token.");
}

/** The calling tenant, or null for the operator. */
export function callerOf(c: Context<ApiEnvironment>): string | null {
  const { tenant } = c.get('visitor');
  if (tenant === undefined) requireOperator(c);
  return tenant ?? null;
}

/** Elsewhere, an unusable model or download is the host's fault. Here the request named it. */
export function blameRunFile(error: unknown): never {
  const isOfRunFile = error instanceof HelioError && ['HELIO-3001', 'HELIO-4009'].includes(error.code);
  throw isOfRunFile ? new HelioError('HELIO-1002', error.what, error.remedy) : error;
}

/** A tenant's sign-in link at the server's public address. */
export function linkWith(secret: string, { publicUrl }: ApiOptions): string {
  const [base, pin] = publicUrl!().split('#');
  return `${base!.replace(/\/$/, '')}/#open=${secret}${pin === undefined ? '' : `&${pin}`}`;
}

export function addCommunityRoutes(app: Api, community: Community, options: ApiOptions, guard: Guard): void {
  const { tenants } = community;
  app.openapi(ROUTES.about, (c) => c.json(community.info, 200));
  app.openapi(ROUTES.login, async (c) => {
    const { code, name } = c.req.valid('json');
    const invited = await tenants.redeem(code);
    if (invited === undefined) {
      const remedy = "Ask the server's operator for a new invitation.";
      return (guard.wrong(c) ?? problem(c, 401, 'This link has expired or was already used.', { remedy })) as never;
    }
    const { id, secret } = await tenants.logIn(invited.id, 'token', name);
    return c.json({ id, token: secret, tenant: invited.name }, 200);
  });
  app.openapi(ROUTES.account, async (c) => c.json(await community.accounts.view(await tenants.get(tenantOf(c))), 200));
  app.openapi(ROUTES.tokens, async (c) => c.json(await tenants.credentials(tenantOf(c)), 200));
  app.openapi(ROUTES.createToken, async (c) => {
    const { name, days } = c.req.valid('json');
    const { id, secret } = await tenants.issue(tenantOf(c), 'token', name, days * DAY_S);
    return c.json({ id, token: secret, tenant: c.get('visitor').name }, 201);
  });
  app.openapi(ROUTES.revokeToken, async (c) => {
    const { id } = c.req.valid('param');
    if (await tenants.revoke(tenantOf(c), id)) return c.body(null, 204);
    throw new HelioError('HELIO-1005', `You have no token ${id}.`, 'Check the ID against the list of your tokens.');
  });
  app.openapi(ROUTES.link, async (c) => {
    const { secret } = await tenants.issue(tenantOf(c), 'link', 'a sign-in link', LINK_S);
    return c.json({ link: linkWith(secret, options) }, 200);
  });

  app.openapi(ROUTES.quote, async (c) => {
    const quote = await community.quotes.quote(tenantOf(c), c.req.valid('json')).catch(blameRunFile);
    const pending = 'The server is reading the data, and downloads the base model if necessary.';
    return quote === undefined ? c.json({ pending }, 202) : c.json(quote, 200);
  });
  app.openapi(ROUTES.submit, async (c) =>
    c.json(await community.jobs.submit(tenantOf(c), c.req.valid('json')).catch(blameRunFile), 201),
  );
  app.openapi(ROUTES.jobs, async (c) => c.json(await community.jobs.list(callerOf(c), c.req.valid('query')), 200));
  app.openapi(ROUTES.job, async (c) => c.json(await community.jobs.get(callerOf(c), c.req.valid('param').job), 200));
  app.openapi(ROUTES.file, async (c) =>
    c.json({ file: await community.jobs.file(callerOf(c), c.req.valid('param').job) }, 200),
  );
  app.openapi(ROUTES.events, async (c) =>
    c.json(await community.jobs.events(callerOf(c), c.req.valid('param').job, c.req.valid('query')), 200),
  );
  app.openapi(ROUTES.cancel, async (c) =>
    c.json(await community.jobs.cancel(callerOf(c), c.req.valid('param').job), 200),
  );
  app.openapi(ROUTES.extend, async (c) =>
    c.json(await community.jobs.extend(callerOf(c), c.req.valid('param').job, c.req.valid('json')), 200),
  );
  app.openapi(ROUTES.deleteJob, async (c) => {
    await community.jobs.remove(callerOf(c), c.req.valid('param').job);
    return c.body(null, 204);
  });

  for (const paths of ['/v1/tenants/*', '/v1/operator/*', '/v1/password', '/v1/sessions'])
    app.use(paths, (c, next) => {
      requireOperator(c);
      return next();
    });
}
