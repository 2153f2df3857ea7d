import { createRoute, z } from '@hono/zod-openapi';
import {
  invitationTermsSchema,
  linkSchema,
  linkTermsSchema,
  offerSchema,
  openSchema,
  problemSchema,
  sessionSchema,
} from '../../api/schemas/access.ts';
import { commandSchema, submissionSchema, submittedSchema } from '../../api/schemas/commands.ts';
import {
  checkpointSchema,
  curveSchema,
  energyCurveSchema,
  eventsSchema,
  timelineSchema,
} from '../../api/schemas/history.ts';
import { COMPANION_FORMATS, DOWNLOAD_FORMATS } from '../../api/schemas/inference.ts';
import {
  ISLAND_SORTS,
  islandDetailSchema,
  islandSchema,
  islandsSchema,
  placesSchema,
  replaySchema,
  sitesSchema,
} from '../../api/schemas/islands.ts';
import { runQualitySchema } from '../../api/schemas/quality.ts';
import { rlViewSchema } from '../../api/schemas/rl.ts';
import { runLineSchema, runSchema, streamSchema } from '../../api/schemas/runs.ts';
import { RECORD_KINDS } from '../../coordinator/store/series.ts';
import { json } from '../../exchange/net/openapi.ts';
import { MAX_INVITATION_CHARS } from '../../exchange/protocol/invitation.ts';
import { rentalSchema, runVerificationSchema } from '../../market/server/schema.ts';

/** OpenAPI definitions of the host's routes: parameters, responses and errors. */

const problem = (description: string) => ({
  description,
  content: { 'application/problem+json': { schema: problemSchema } },
});
const file = (type: string) => ({ [type]: { schema: z.any().openapi({ type: 'string', format: 'binary' }) } });
export const ERROR_RESPONSES = {
  400: problem('The request is invalid.'),
  401: problem('Authentication is required.'),
  403: problem('The role does not allow this, or the request is cross-origin.'),
  404: problem('There is no such run, island or checkpoint.'),
  409: problem('The request conflicts with the current state.'),
  413: problem('The request body is too large.'),
  415: problem('A request that changes state must be JSON.'),
  421: problem('This host does not accept the host name of the request.'),
  429: problem('Too many requests.'),
  503: problem('The store is unavailable, or the host is overloaded.'),
} as const;

const intParam = (most: number, fallback: number) => z.coerce.number().int().min(0).max(most).default(fallback);
const timestamp = z.coerce.number().min(0).max(1e11).optional();
const text = z.string().max(200).optional();

export const runName = z.string().regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,95}$/, 'is not a valid run name');
export const islandName = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/, 'is not a valid island name');
const run = z.object({ run: runName });
const island = run.extend({ island: islandName });
const points = z.object({ points: z.coerce.number().int().min(1).max(5_000).default(1_000) });

export const get = <P extends string, R extends z.ZodType>(path: P, summary: string, answer: R) => ({
  method: 'get' as const,
  path,
  summary,
  responses: { 200: json(answer, summary), ...ERROR_RESPONSES },
});

export const READ_ROUTES = {
  session: createRoute(get('/v1/session', 'The current visitor and role.', sessionSchema)),
  runs: createRoute(get('/v1/runs', 'All runs, newest first.', z.array(runLineSchema))),
  run: createRoute({
    ...get('/v1/runs/{run}', 'Overview of a run. `latest` names the newest run.', runSchema),
    request: { params: run },
  }),
  islands: createRoute({
    ...get('/v1/runs/{run}/islands', "One page of the run's islands.", islandsSchema),
    request: {
      params: run,
      query: z.object({
        search: text,
        status: islandSchema.shape.status.optional(),
        sort: z.enum(ISLAND_SORTS).default('island'),
        descending: z.stringbool().default(false),
        from: intParam(1_000_000, 0),
        most: intParam(1_000, 100),
      }),
    },
  }),
  sites: createRoute({
    ...get(
      '/v1/runs/{run}/sites',
      'Model quality as reported by each federation site. Operators see all sites, and owners see their own.',
      sitesSchema,
    ),
    request: { params: run },
  }),
  places: createRoute({
    ...get('/v1/runs/{run}/places', 'Island locations, for the map.', placesSchema),
    request: { params: run },
  }),
  replay: createRoute({
    ...get('/v1/runs/{run}/replay', 'When islands joined, trained, paused and left.', replaySchema),
    request: { params: run },
  }),
  island: createRoute({
    ...get('/v1/runs/{run}/islands/{island}', 'One island, with its daily energy data.', islandDetailSchema),
    request: { params: island },
  }),
  curve: createRoute({
    ...get('/v1/runs/{run}/curve', 'Training curves, in columns.', curveSchema),
    request: { params: run, query: points },
  }),
  energy: createRoute({
    ...get('/v1/runs/{run}/energy', 'Energy and emissions over time.', energyCurveSchema),
    request: { params: run, query: points },
  }),
  quality: createRoute({
    ...get('/v1/runs/{run}/quality', 'Held-out scores before and after training.', runQualitySchema),
    request: { params: run },
  }),
  rl: createRoute({
    ...get('/v1/runs/{run}/rl', 'Rewards, samples and roles in reinforcement learning.', rlViewSchema.nullable()),
    request: { params: run },
  }),
  timeline: createRoute({
    ...get('/v1/runs/{run}/timeline', 'Island activity and merges over time.', timelineSchema),
    request: {
      params: run,
      query: z.object({
        fromS: timestamp,
        toS: timestamp,
        island: islandName.optional(),
        from: intParam(1_000_000, 0),
        most: intParam(100, 50),
      }),
    },
  }),
  events: createRoute({
    ...get('/v1/runs/{run}/events', 'The event log, newest first.', eventsSchema),
    request: {
      params: run,
      query: z.object({
        search: text,
        island: islandName.optional(),
        kind: z.enum(RECORD_KINDS as [string, ...string[]]).optional(),
        routine: z.stringbool().default(true).describe('False omits successful merges, validations and checkpoints.'),
        before: timestamp,
        most: z.coerce.number().int().min(1).max(500).default(100),
      }),
    },
  }),
  checkpoints: createRoute({
    ...get('/v1/runs/{run}/checkpoints', "The run's checkpoints, newest first.", z.array(checkpointSchema)),
    request: { params: run },
  }),
  rental: createRoute({
    ...get(
      '/v1/runs/{run}/rental',
      'The islands that the run rents, or null if there are none. Operators only.',
      rentalSchema.nullable(),
    ),
    request: { params: run },
  }),
  verification: createRoute({
    ...get(
      '/v1/runs/{run}/verification',
      "Whether the work of the run's rented islands is verified, or null if it has rented none.",
      runVerificationSchema.nullable(),
    ),
    request: { params: run },
  }),
} as const;

export const body = <T extends z.ZodType>(schema: T) => ({
  body: { content: { 'application/json': { schema } }, required: true as const },
});
const done = { 204: { description: 'Success.' }, ...ERROR_RESPONSES };
const formats = { ...file('application/x-tar'), ...file('application/octet-stream') };

/** Routes that change state. */
export const WRITE_ROUTES = {
  open: createRoute({
    method: 'post',
    path: '/v1/session',
    summary: 'Signs a browser in with the code of a single-use link.',
    security: [],
    request: body(openSchema),
    responses: { 200: json(sessionSchema, 'The session cookie is set.'), ...ERROR_RESPONSES },
  }),
  close: createRoute({ method: 'delete', path: '/v1/session', summary: 'Signs the browser out.', responses: done }),
  link: createRoute({
    method: 'post',
    path: '/v1/links',
    summary: 'Creates a single-use sign-in link that is valid for one hour. Operators only.',
    request: body(linkTermsSchema),
    responses: { 200: json(linkSchema, 'The link.'), ...ERROR_RESPONSES },
  }),
  command: createRoute({
    method: 'post',
    path: '/v1/runs/{run}/commands',
    summary: 'Stops, pauses, resumes or removes a run, or admits or controls an island.',
    request: { params: run, ...body(commandSchema) },
    responses: done,
  }),
  submit: createRoute({
    method: 'post',
    path: '/v1/runs',
    summary: 'Submits a run. Operators of the whole host only.',
    request: body(submissionSchema),
    responses: { 201: json(submittedSchema, 'The run is ready for islands to join.'), ...ERROR_RESPONSES },
  }),
  invite: createRoute({
    method: 'post',
    path: '/v1/runs/{run}/invitations',
    summary: 'Creates an invitation link for islands. Operators only.',
    request: { params: run, ...body(invitationTermsSchema) },
    responses: { 200: json(linkSchema, 'The link.'), ...ERROR_RESPONSES },
  }),
} as const;

export const OTHER_ROUTES = {
  offer: createRoute({
    ...get('/v1/runs/{run}/offer', 'What the run requires of an island. Needs an invitation.', offerSchema),
    security: [],
    request: {
      params: run,
      query: z.object({ island: islandName.optional() }),
      headers: z.object({ 'x-invitation': z.string().max(MAX_INVITATION_CHARS).optional() }),
    },
  }),
  file: createRoute({
    method: 'get',
    path: '/v1/runs/{run}/file',
    summary: 'The resolved run file, from which the run can be reproduced.',
    request: { params: run },
    responses: {
      200: { description: 'The run file.', content: { 'application/yaml': { schema: z.string() } } },
      ...ERROR_RESPONSES,
    },
  }),
  tensorboard: createRoute({
    method: 'get',
    path: '/v1/runs/{run}/tensorboard',
    summary: 'The TensorBoard event file of a run with `reportTo`. Save it under a name that contains `tfevents`.',
    request: { params: run },
    responses: {
      200: { description: 'The file.', content: { 'application/octet-stream': { schema: z.string() } } },
      ...ERROR_RESPONSES,
    },
  }),
  download: createRoute({
    method: 'get',
    path: '/v1/runs/{run}/checkpoints/{checkpoint}/{format}',
    summary: 'Downloads a model. hf and peft are tar archives. gguf-q8_0, onnx and peft need the checkpoint `final`.',
    request: {
      params: run.extend({
        checkpoint: z.string().regex(/^[A-Za-z0-9._-]{1,64}$/),
        format: z.enum([...DOWNLOAD_FORMATS, ...COMPANION_FORMATS]),
      }),
      query: z.object({
        offset: intParam(Number.MAX_SAFE_INTEGER, 0).describe('Resumes here, and says so in `x-resumed-at`.'),
        sha256: z
          .string()
          .max(64)
          .default('')
          .describe('The hash of the bytes before `offset`. If it differs, all are sent.'),
      }),
    },
    responses: {
      200: { description: 'The file.', content: formats },
      206: { description: 'The part of a tar archive that the Range header names.', content: formats },
      ...ERROR_RESPONSES,
    },
  }),
  events: createRoute({
    method: 'get',
    path: '/v1/events',
    summary: 'Server-sent events, at most one per second, for one run or (without `run`) for the list of runs.',
    request: {
      query: z.object({
        run: runName.optional(),
        final: z.stringbool().default(false).describe('If the host exits with its run, end with a `final` event.'),
      }),
    },
    responses: {
      200: { description: 'The schema of each event.', content: { 'text/event-stream': { schema: streamSchema } } },
      ...ERROR_RESPONSES,
    },
  }),
  metrics: createRoute({
    method: 'get',
    path: '/metrics',
    summary: 'Metrics of all runs in the Prometheus text format.',
    responses: {
      200: { description: 'The metrics.', content: { 'text/plain': { schema: z.string() } } },
      ...ERROR_RESPONSES,
    },
  }),
  health: createRoute({
    method: 'get',
    path: '/healthz',
    summary: 'Liveness check.',
    security: [],
    responses: {
      200: { description: 'The process is alive.', content: { 'text/plain': { schema: z.string() } } },
      ...ERROR_RESPONSES,
    },
  }),
  ready: createRoute({
    method: 'get',
    path: '/readyz',
    summary: 'Readiness check: whether this host accepts runs and islands now.',
    security: [],
    responses: {
      200: { description: 'The host is ready.', content: { 'text/plain': { schema: z.string() } } },
      ...ERROR_RESPONSES,
      503: { description: 'The reason why the host is not ready.', content: { 'text/plain': { schema: z.string() } } },
    },
  }),
} as const;
