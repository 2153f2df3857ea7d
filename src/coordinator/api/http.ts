import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { createRoute, OpenAPIHono, type RouteHandler, z } from '@hono/zod-openapi';
import { bearerAuth } from 'hono/bearer-auth';
import { bodyLimit } from 'hono/body-limit';
import { codeRoutes, type JoinCodeServer } from '../../exchange/net/join-code-routes.ts';
import { json } from '../../exchange/net/openapi.ts';
import { engineReportSchema } from '../../exchange/protocol/engine-report.ts';
import { type LinkQuality, linkQualitySchema } from '../../exchange/protocol/link-quality.ts';
import { type ExplainedStatus, explainedStatusSchema } from '../../exchange/protocol/status.ts';
import { isSameSecret } from '../../util/constant-time.ts';
import { HelioError } from '../../util/errors.ts';
import { allIslands } from '../core/membership/roster.ts';
import { type Island, isOver, type RunSettings, type RunState, runStepOf } from '../core/state.ts';
import { siteQualitySchema } from '../core/validation/site-quality.ts';
import { mergedStepsOf } from '../core/work/trained-work.ts';
import {
  type EnergyFactors,
  islandShare,
  islandShareSchema,
  type RunEnergy,
  runEnergySchema,
} from '../features/energy/run-energy.ts';
import type { PlanView } from '../features/energy/server-planner.ts';
import { addPlanRoute, PLAN_PATH } from '../features/energy/server-routes.ts';
import type { JoinRequest } from '../server/join-requests.ts';
import type { Machine } from '../server/peer.ts';
import { addHostRoutes, HOST_PATHS, type HostRouteHandlers } from './host-routes.ts';
import { islandStatusOf } from './island-status.ts';
import type { RunMetrics } from './metrics.ts';

/** Options of the coordinator's HTTP API (health, metrics, status, administration), which shares the WebSocket port. */
export interface HttpOptions {
  readonly version: string;
  readonly run: string;
  readonly steps: number;
  /** The host's bearer token. */
  readonly adminToken: string;
  readonly state: () => RunState;
  /** Set while a resumed run waits for its islands. */
  readonly waiting?: () => ExplainedStatus | undefined;
  readonly machines: () => ReadonlyMap<string, Machine>;
  readonly links: () => ReadonlyMap<string, LinkQuality>;
  readonly relays: () => readonly { readonly relay: string; readonly islands: number }[];
  readonly metrics: RunMetrics;
  readonly joinRequests: () => readonly JoinRequest[];
  /** @throws HelioError HELIO-4003 if several requests have this name */
  readonly answerJoinRequest: (island: string, letIn: boolean, key: string | undefined) => boolean;
  /** Marks a connection as authenticated with the host's admin token. */
  readonly isHost: (socket: Socket) => void;
  readonly settings: RunSettings;
  readonly energy: () => RunEnergy;
  readonly factors: EnergyFactors;
  readonly host: HostRouteHandlers;
  /** Why the run cannot proceed now, or null. */
  readonly ready: () => Promise<string | null>;
  readonly codes?: JoinCodeServer | undefined;
  /** Undefined if the run has no energy plan. */
  readonly plan: () => PlanView | undefined;
}

const problem = z.object({ error: z.string() }).openapi('Problem');
const text = (description: string) => ({ description, content: { 'text/plain': { schema: z.string() } } });

const statusSchema = z
  .object({
    run: z.string(),
    phase: z.string(),
    runStep: z.int(),
    steps: z.int(),
    merges: z.int(),
    /** The steps of all islands that are in the model. */
    mergedSteps: z.number(),
    mergedTokens: z.number(),
    validationLoss: z.number().nullable(),
    /** The validation loss of each source of a data mixture. */
    sourceLosses: z.record(z.string(), z.number()).optional(),
    checkpoint: z.string().nullable(),
    /** Islands that did not save their local state for the latest checkpoint. */
    checkpointMissing: z.array(z.string()),
    /** While a resumed run waits for its islands: for which ones, and until when. */
    waiting: explainedStatusSchema.optional(),
    energy: runEnergySchema,
    /** Connected relays, with the number of islands behind each. */
    relays: z.array(z.object({ relay: z.string(), islands: z.int() })),
    islands: z.array(
      z.object({
        island: z.string(),
        key: z.string(),
        /** ID of the invitation that the island joined with; null if the host admitted the island. */
        invitation: z.string().nullable(),
        status: z.enum(['joining', 'training', 'away', 'gone']),
        step: z.int().nullable(),
        tokens: z.int(),
        offences: z.int(),
        standing: explainedStatusSchema,
        /** The island's engine, device and precision, once it has loaded the model. */
        engine: engineReportSchema.optional(),
        /** The relay that the island connects through. */
        relay: z.string().optional(),
        /** For a disconnected away island: Unix time of its last status report, which may be outdated. */
        asleepSinceS: z.number().nullable(),
        energy: islandShareSchema,
        /** Measured bandwidth and latency, while the island is connected. */
        link: linkQualitySchema.optional(),
        /** The merged model's validation results on the island's private data. */
        measured: siteQualitySchema.optional(),
      }),
    ),
  })
  .openapi('Status');
const joinRequestSchema = z.object({ island: z.string(), key: z.string(), address: z.string() }).openapi('JoinRequest');
const island = z.object({ island: z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/) });

const ROUTES = {
  health: createRoute({
    method: 'get',
    path: '/healthz',
    summary: 'Liveness probe.',
    responses: { 200: text('The process is alive.') },
  }),
  ready: createRoute({
    method: 'get',
    path: '/readyz',
    summary: 'Readiness probe. Fails once the run is over, or while a store is unreachable.',
    responses: { 200: text('Islands can join.'), 503: text('The reason why the run is not ready.') },
  }),
  metrics: createRoute({
    method: 'get',
    path: '/metrics',
    summary: 'Metrics in the Prometheus text format.',
    security: [{ host: [] }],
    responses: { 200: text('The metrics.') },
  }),
  status: createRoute({
    method: 'get',
    path: '/v1/status',
    summary: 'Get the status of the run.',
    security: [{ host: [] }],
    responses: { 200: json(statusSchema, 'The status of the run and its islands.') },
  }),
  joinRequests: createRoute({
    method: 'get',
    path: '/v1/join-requests',
    summary: 'List the islands that await approval to join.',
    security: [{ host: [] }],
    responses: { 200: json(z.array(joinRequestSchema), 'The pending join requests.') },
  }),
  answer: createRoute({
    method: 'post',
    path: '/v1/join-requests/{island}',
    summary: 'Approve or decline a join request.',
    security: [{ host: [] }],
    request: {
      params: island,
      body: {
        content: {
          'application/json': { schema: z.strictObject({ letIn: z.boolean(), key: z.string().max(43).optional() }) },
        },
        required: true,
      },
    },
    responses: {
      200: json(z.object({ island: z.string(), letIn: z.boolean() }), 'The request was answered.'),
      404: json(problem, 'No island with this name has asked to join.'),
      409: json(problem, 'Several requests have this name; pass `key` to select one.'),
    },
  }),
} as const;

const JOIN_REQUEST_PATHS = ['/v1/join-requests', '/v1/join-requests/*'];

export function coordinatorApi(options: HttpOptions): OpenAPIHono {
  const { version, adminToken, metrics } = options;
  const app = new OpenAPIHono({
    defaultHook: (result, c) => (result.success ? undefined : c.json({ error: z.prettifyError(result.error) }, 400)),
  });
  const host = bearerAuth({
    verifyToken: (token, c) => {
      const { incoming } = (c.env ?? {}) as { readonly incoming?: IncomingMessage };
      if (!isSameSecret(token, adminToken)) return false;
      if (incoming !== undefined) options.isHost(incoming.socket);
      return true;
    },
  });
  for (const path of ['/metrics', '/v1/status', ...JOIN_REQUEST_PATHS, PLAN_PATH, ...HOST_PATHS]) app.use(path, host);
  app.use(bodyLimit({ maxSize: 4_096 }));
  app.openAPIRegistry.registerComponent('securitySchemes', 'host', {
    type: 'http',
    scheme: 'bearer',
    description: 'The text of `run.admin`, in the folder that `heliotrope runs secrets RUN` prints.',
  });
  app.openapi(ROUTES.health, (c) => c.text('ok\n', 200));
  app.openapi(ROUTES.ready, async (c) => {
    if (isOver(options.state().phase)) return c.text('the run is over\n', 503);
    const why = await options.ready();
    return why === null ? c.text('ready\n', 200) : c.text(`${why}\n`, 503);
  });
  app.openapi(ROUTES.metrics, async (c) => {
    c.header('content-type', metrics.contentType);
    return c.body(await metrics.text(), 200) as never;
  });
  app.openapi(ROUTES.status, (c) => c.json(statusOf(options), 200));
  const answer: RouteHandler<typeof ROUTES.answer> = (c) => {
    const { island: name } = c.req.valid('param');
    const { letIn, key } = c.req.valid('json');
    try {
      if (options.answerJoinRequest(name, letIn, key)) return c.json({ island: name, letIn }, 200);
    } catch (error) {
      if (error instanceof HelioError) return c.json({ error: error.message }, 409);
      throw error;
    }
    return c.json({ error: `No island ${name} asks to join.` }, 404);
  };
  app.openapi(ROUTES.joinRequests, (c) => c.json([...options.joinRequests()], 200));
  app.openapi(ROUTES.answer, answer);
  addHostRoutes(app, options.host);
  addPlanRoute(app, options.plan);
  if (options.codes !== undefined) codeRoutes(app, options.codes);
  // The OpenAPI document is cached: generating it costs as much as a hundred requests, and the route needs no token.
  let description: string | undefined;
  app.get('/v1/openapi.json', (c) => {
    const about = { openapi: '3.1.0', info: { title: 'Heliotrope coordinator', version } };
    description ??= JSON.stringify(app.getOpenAPI31Document(about));
    return c.body(description, 200, { 'content-type': 'application/json' });
  });
  app.notFound((c) => c.json({ error: 'Not found. See /v1/openapi.json.' }, 404));
  return app;
}

function statusOf({
  run,
  steps,
  settings,
  energy,
  factors,
  state: stateNow,
  machines: machinesNow,
  links: linksNow,
  relays,
  waiting,
}: HttpOptions): z.output<typeof statusSchema> {
  const [state, machines, links] = [stateNow(), machinesNow(), linksNow()];
  return {
    run,
    phase: state.phase,
    runStep: runStepOf(state),
    steps,
    merges: state.merges,
    mergedSteps: mergedStepsOf(state),
    mergedTokens: state.mergedTokens,
    validationLoss: state.lastLoss,
    ...(state.lastLoss !== null && state.lastSourceLosses && { sourceLosses: state.lastSourceLosses }),
    checkpoint: state.committed?.id ?? null,
    checkpointMissing: [...(state.committed?.missing ?? [])],
    waiting: waiting?.(),
    energy: energy(),
    relays: [...relays()],
    islands: allIslands(state.islands).map((each) => ({
      ...shown(each),
      standing: islandStatusOf(settings, state, each, machines.get(each.name)?.host),
      ...(machines.get(each.name)?.engine === undefined ? {} : { engine: machines.get(each.name)!.engine }),
      ...(machines.get(each.name)?.relay === undefined ? {} : { relay: machines.get(each.name)!.relay }),
      asleepSinceS: each.status === 'away' && each.rest?.connected === false ? (each.toldS ?? null) : null,
      energy: islandShare(each, factors),
      ...(links.has(each.name) ? { link: links.get(each.name)! } : {}),
      ...(each.measured === undefined ? {} : { measured: each.measured }),
    })),
  };
}

const shown = ({ name, key, invitation, status, progress, past, offences }: Island) => ({
  island: name,
  key,
  invitation,
  status,
  step: progress?.step ?? null,
  tokens: (progress?.tokens ?? 0) + (past?.tokens ?? 0),
  offences,
});
