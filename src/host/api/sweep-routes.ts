/** The routes of hyperparameter sweeps on a community server. Each trial is also a job under /v1/jobs. */
import { createRoute, z } from '@hono/zod-openapi';
import { jobRequestSchema } from '../../api/schemas/community.ts';
import { sweepCurvesSchema, sweepListSchema, sweepViewSchema } from '../../api/schemas/sweeps.ts';
import type { Community } from '../community/community.ts';
import { blameRunFile, callerOf, created, post, remove } from './community-routes.ts';
import { type Api, tenantOf } from './context.ts';
import { body, get, runName } from './routes.ts';

const request = { params: z.object({ sweep: runName }) };
const page = z.object({ after: runName.optional(), limit: z.coerce.number().int().min(1).max(100).default(20) });

const ROUTES = {
  submit: createRoute({
    ...created('/v1/sweeps', 'Submits the trials of a run file with a sweep, under one budget.', sweepViewSchema),
    request: body(jobRequestSchema),
  }),
  list: createRoute({
    ...get('/v1/sweeps', "The tenant's sweeps, newest first. Operators see all sweeps.", sweepListSchema),
    request: { query: page },
  }),
  sweep: createRoute({ ...get('/v1/sweeps/{sweep}', 'The trials, and the best of them.', sweepViewSchema), request }),
  curves: createRoute({
    ...get('/v1/sweeps/{sweep}/curves', "Each trial's validation losses.", sweepCurvesSchema),
    request,
  }),
  cancel: createRoute({
    ...post('/v1/sweeps/{sweep}/cancel', 'Stops all trials, and keeps their models.', sweepViewSchema),
    request,
  }),
  remove: createRoute({ ...remove('/v1/sweeps/{sweep}', 'Deletes an ended sweep and its models.'), request }),
} as const;

export function addSweepRoutes(app: Api, community: Community): void {
  app.openapi(ROUTES.submit, async (c) =>
    c.json(await community.sweeps.submit(tenantOf(c), c.req.valid('json')).catch(blameRunFile), 201),
  );
  app.openapi(ROUTES.list, async (c) => c.json(await community.sweeps.list(callerOf(c), c.req.valid('query')), 200));
  app.openapi(ROUTES.sweep, async (c) =>
    c.json(await community.sweeps.get(callerOf(c), c.req.valid('param').sweep), 200),
  );
  app.openapi(ROUTES.curves, async (c) =>
    c.json(await community.sweeps.curves(callerOf(c), c.req.valid('param').sweep), 200),
  );
  app.openapi(ROUTES.cancel, async (c) =>
    c.json(await community.sweeps.cancel(callerOf(c), c.req.valid('param').sweep), 200),
  );
  app.openapi(ROUTES.remove, async (c) => {
    await community.sweeps.remove(callerOf(c), c.req.valid('param').sweep);
    return c.body(null, 204);
  });
}
