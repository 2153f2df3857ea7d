import { createRoute, z } from '@hono/zod-openapi';
import { RECORD_KINDS } from '../../coordinator/store/series.ts';
import { rentalSchema } from '../../market/server/schema.ts';
import { MAX_INVITATION_CHARS } from '../../protocol/invitation.ts';
import {
  checkpointSchema,
  commandSchema,
  curveSchema,
  energyCurveSchema,
  eventsSchema,
  ISLAND_SORTS,
  invitationTermsSchema,
  islandDetailSchema,
  islandSchema,
  islandsSchema,
  linkSchema,
  linkTermsSchema,
  offerSchema,
  openSchema,
  placesSchema,
  problemSchema,
  replaySchema,
  runLineSchema,
  runSchema,
  sessionSchema,
  sitesSchema,
  streamSchema,
  submissionSchema,
  submittedSchema,
  timelineSchema,
} from '../../report/api-schema.ts';

/** Every route that can be asked for answers: what it takes, what it gives, and how it fails. */

export const json = <T extends z.ZodType>(schema: T, description: string) => ({
  description,
  content: { 'application/json': { schema } },
});
const problem = (description: string) => ({
  description,
  content: { 'application/problem+json': { schema: problemSchema } },
});
const file = (type: string) => ({ [type]: { schema: z.any().openapi({ type: 'string', format: 'binary' }) } });
/** Any answer may be one of these. */
export const REFUSALS = {
  400: problem('What was asked for cannot be.'),
  401: problem('Nobody is signed in.'),
  403: problem('Whoever asks may not do that, or a page of another site asks.'),
  404: problem('There is no such run, island or checkpoint.'),
  409: problem('That is not possible now.'),
  413: problem('Too long.'),
  415: problem('What changes something is JSON.'),
  421: problem('This host is not known by that name.'),
  429: problem('Too much was asked at once.'),
  503: problem('The store does not answer, or too many ask.'),
} as const;

const whole = (most: number, usual: number) => z.coerce.number().int().min(0).max(most).default(usual);
const moment = z.coerce.number().min(0).max(1e11).optional();
const text = z.string().max(200).optional();

export const runName = z.string().regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,95}$/, 'is no name of a run');
export const islandName = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/, 'is no name of an island');
const run = z.object({ run: runName });
const island = run.extend({ island: islandName });
const points = z.object({ points: z.coerce.number().int().min(1).max(5_000).default(1_000) });

export const get = <P extends string, R extends z.ZodType>(path: P, summary: string, answer: R) => ({
  method: 'get' as const,
  path,
  summary,
  responses: { 200: json(answer, summary), ...REFUSALS },
});

export const ANSWERS = {
  session: createRoute(get('/v1/session', 'Who is asking, and what he may do.', sessionSchema)),
  runs: createRoute(get('/v1/runs', 'All runs, the newest first.', z.array(runLineSchema))),
  run: createRoute({
    ...get('/v1/runs/{run}', 'A run at a glance; `latest` is the newest.', runSchema),
    request: { params: run },
  }),
  islands: createRoute({
    ...get('/v1/runs/{run}/islands', 'A page of the list of islands.', islandsSchema),
    request: {
      params: run,
      query: z.object({
        search: text,
        status: islandSchema.shape.status.optional(),
        sort: z.enum(ISLAND_SORTS).default('island'),
        descending: z.stringbool().default(false),
        from: whole(1_000_000, 0),
        most: whole(1_000, 100),
      }),
    },
  }),
  sites: createRoute({
    ...get(
      '/v1/runs/{run}/sites',
      'How good the model is at each site, as it says. The host sees all, an owner his own.',
      sitesSchema,
    ),
    request: { params: run },
  }),
  places: createRoute({
    ...get('/v1/runs/{run}/places', 'Where islands are, for the map.', placesSchema),
    request: { params: run },
  }),
  replay: createRoute({
    ...get('/v1/runs/{run}/replay', 'When islands came, trained, rested and went.', replaySchema),
    request: { params: run },
  }),
  island: createRoute({
    ...get('/v1/runs/{run}/islands/{island}', 'One island, with its days.', islandDetailSchema),
    request: { params: island },
  }),
  curve: createRoute({
    ...get('/v1/runs/{run}/curve', 'The run as columns.', curveSchema),
    request: { params: run, query: points },
  }),
  energy: createRoute({
    ...get('/v1/runs/{run}/energy', 'Energy and emissions over time.', energyCurveSchema),
    request: { params: run, query: points },
  }),
  timeline: createRoute({
    ...get('/v1/runs/{run}/timeline', 'What islands did, and when was merged.', timelineSchema),
    request: {
      params: run,
      query: z.object({
        fromS: moment,
        toS: moment,
        island: islandName.optional(),
        from: whole(1_000_000, 0),
        most: whole(100, 50),
      }),
    },
  }),
  events: createRoute({
    ...get('/v1/runs/{run}/events', 'What happened, the newest first.', eventsSchema),
    request: {
      params: run,
      query: z.object({
        search: text,
        island: islandName.optional(),
        kind: z.enum(RECORD_KINDS as [string, ...string[]]).optional(),
        before: moment,
        most: z.coerce.number().int().min(1).max(500).default(100),
      }),
    },
  }),
  checkpoints: createRoute({
    ...get('/v1/runs/{run}/checkpoints', 'What was saved of the model, the newest first.', z.array(checkpointSchema)),
    request: { params: run },
  }),
  rental: createRoute({
    ...get('/v1/runs/{run}/rental', 'The islands that it rents, for operators; null: none.', rentalSchema.nullable()),
    request: { params: run },
  }),
} as const;

export const body = <T extends z.ZodType>(schema: T) => ({
  body: { content: { 'application/json': { schema } }, required: true as const },
});
const done = { 204: { description: 'Done.' }, ...REFUSALS };
const formats = { ...file('application/x-tar'), ...file('application/octet-stream') };

/** What changes something, and what is no JSON. */
export const CHANGES = {
  open: createRoute({
    method: 'post',
    path: '/v1/session',
    summary: 'Signs a browser in, with the code of a link that works once.',
    security: [],
    request: body(openSchema),
    responses: { 200: json(sessionSchema, 'A cookie is set.'), ...REFUSALS },
  }),
  close: createRoute({ method: 'delete', path: '/v1/session', summary: 'Signs it out.', responses: done }),
  link: createRoute({
    method: 'post',
    path: '/v1/links',
    summary: 'Makes a link that opens another browser, once, within the hour. For operators.',
    request: body(linkTermsSchema),
    responses: { 200: json(linkSchema, 'The link.'), ...REFUSALS },
  }),
  command: createRoute({
    method: 'post',
    path: '/v1/runs/{run}/commands',
    summary: 'Stops, pauses, resumes or removes a run, lets an island in, or steers one.',
    request: { params: run, ...body(commandSchema) },
    responses: done,
  }),
  submit: createRoute({
    method: 'post',
    path: '/v1/runs',
    summary: 'Gives a host a run. For operators of the whole host.',
    request: body(submissionSchema),
    responses: { 201: json(submittedSchema, 'Islands may come.'), ...REFUSALS },
  }),
  invite: createRoute({
    method: 'post',
    path: '/v1/runs/{run}/invitations',
    summary: 'Makes a link that islands join with. For operators.',
    request: { params: run, ...body(invitationTermsSchema) },
    responses: { 200: json(linkSchema, 'The link.'), ...REFUSALS },
  }),
} as const;

export const OTHERS = {
  offer: createRoute({
    ...get('/v1/runs/{run}/offer', 'What the run asks of an island. For whoever has an invitation.', offerSchema),
    security: [],
    request: { params: run, headers: z.object({ 'x-invitation': z.string().max(MAX_INVITATION_CHARS).optional() }) },
  }),
  file: createRoute({
    method: 'get',
    path: '/v1/runs/{run}/file',
    summary: 'Its run file, as it was resolved: from it anybody can make the same run.',
    request: { params: run },
    responses: {
      200: { description: 'The run file.', content: { 'application/yaml': { schema: z.string() } } },
      ...REFUSALS,
    },
  }),
  download: createRoute({
    method: 'get',
    path: '/v1/runs/{run}/checkpoints/{checkpoint}/{format}',
    summary: "The model: hf is a tar of Hugging Face's layout, gguf is for llama.cpp.",
    request: {
      params: run.extend({ checkpoint: z.string().regex(/^[A-Za-z0-9._-]{1,64}$/), format: z.enum(['hf', 'gguf']) }),
    },
    responses: { 200: { description: 'The file.', content: formats }, ...REFUSALS },
  }),
  events: createRoute({
    method: 'get',
    path: '/v1/events',
    summary: 'Server-sent events, at most one a second: a run, or without one the list of runs.',
    request: { query: z.object({ run: runName.optional() }) },
    responses: {
      200: { description: 'Each event is one of these.', content: { 'text/event-stream': { schema: streamSchema } } },
      ...REFUSALS,
    },
  }),
  metrics: createRoute({
    method: 'get',
    path: '/metrics',
    summary: "All runs in Prometheus' text format.",
    responses: { 200: { description: 'The metrics.', content: { 'text/plain': { schema: z.string() } } }, ...REFUSALS },
  }),
  health: createRoute({
    method: 'get',
    path: '/healthz',
    summary: 'Whether the process lives.',
    security: [],
    responses: { 200: { description: 'It does.', content: { 'text/plain': { schema: z.string() } } }, ...REFUSALS },
  }),
  ready: createRoute({
    method: 'get',
    path: '/readyz',
    summary: 'Whether this host takes runs and islands now.',
    security: [],
    responses: {
      200: { description: 'It does.', content: { 'text/plain': { schema: z.string() } } },
      ...REFUSALS,
      503: { description: 'Why not.', content: { 'text/plain': { schema: z.string() } } },
    },
  }),
} as const;
