import type { ServerResponse } from 'node:http';
import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response';
import { OpenAPIHono } from '@hono/zod-openapi';
import type { Context, MiddlewareHandler } from 'hono';
import { HTTPException } from 'hono/http-exception';
import { isProxied } from '../../exchange/net/request-address.ts';
import { isDiskFull } from '../../util/disk-space.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { describeFault, firstFault } from '../../util/formats/yaml-document.ts';
import { ModelRunner } from '../inference/model-runner.ts';
import { VisitorDownloads } from '../public/visitor-downloads.ts';
import { addCommunityRoutes, PUBLIC_COMMUNITY_ROUTES } from './community-routes.ts';
import { type Api, type ApiEnvironment, type ApiOptions, explainRemoval } from './context.ts';
import { Guard, incomingOf, isTableUpload, limitJson, SHARED_ADDRESS_RATE, socketOf } from './guard.ts';
import { addInferenceRoutes } from './inference-routes.ts';
import { addInvitationRoutes, PUBLIC_ARCHIVE_ROUTES } from './invitation-routes.ts';
import { addMachineRoutes } from './machine-routes.ts';
import { addMarketRoutes, PUBLIC_MARKET_ROUTES } from './market-handlers.ts';
import { addNewRunRoutes } from './new-run-routes.ts';
import { addOperationsRoutes } from './operations-routes.ts';
import { addOtherRoutes } from './other-handlers.ts';
import { addOverviewRoutes } from './overview-routes.ts';
import { addPages } from './pages.ts';
import { addPasswordRoutes } from './password-routes.ts';
import { addPeopleRoutes } from './people-routes.ts';
import { problem, problemOf } from './problem.ts';
import { addPublicRoutes, PUBLIC_PAGE_ROUTES } from './public-routes.ts';
import { addReadRoutes } from './read-handlers.ts';
import { visitorOf } from './sign-in.ts';
import { EventStreams } from './streams.ts';
import { addSweepRoutes } from './sweep-routes.ts';
import { addTenantGuard } from './tenant-guard.ts';
import { redactResponses } from './tenant-responses.ts';
import { addWriteRoutes } from './write-handlers.ts';

export interface HostApi {
  readonly app: Api;
  /** Sends open pages everything that they need to show `run` after this host has exited. */
  sendFinal(run: string): Promise<void>;
  close(): void;
}

/** Another service's API, served on top of the host's own for signed-in visitors. */
export interface ApiAdapter {
  /** The pattern of all its paths. */
  readonly paths: string;
  /** Rewrites errors, also those of authentication, into that service's format. */
  readonly errors: MiddlewareHandler;
  addRoutes(app: Api, options: ApiOptions, runner: ModelRunner): void;
}

/** Routes that need no authentication: sign-in, health checks, the OpenAPI document and a run's offer. */
const PUBLIC_ROUTES =
  /^(?:POST|DELETE) \/v1\/session$|^GET \/(?:healthz|readyz|v1\/openapi\.json|v1\/runs\/[^/]+\/offer)$/;
const OPEN_ROUTES = [
  PUBLIC_ROUTES,
  PUBLIC_PAGE_ROUTES,
  PUBLIC_MARKET_ROUTES,
  PUBLIC_COMMUNITY_ROUTES,
  PUBLIC_ARCHIVE_ROUTES,
];

const STORAGE_FAULTS: ReadonlySet<string> = new Set(['HELIO-3003', 'HELIO-3004', 'HELIO-3007', 'HELIO-7004']);

const NOT_SIGNED_IN = 'You are not signed in.';
const NOT_VALID = 'This token is not valid here: it has expired, was revoked, or belongs to another host.';

export function hostApi(options: ApiOptions, adapters: readonly ApiAdapter[] = []): HostApi {
  const { runs, version, onFault, onKnown } = options;
  const app: Api = new OpenAPIHono<ApiEnvironment>({
    defaultHook: (result, c) =>
      result.success
        ? undefined
        : problem(
            c,
            400,
            `The request is invalid: ${describeFault(firstFault(result.error), undefined, 'the body')}.`,
            {
              remedy: 'Correct it, and try again.',
            },
          ),
  });
  app.onError(async (thrown, c) => {
    const run = c.get('run');
    const error = run === undefined ? thrown : await explainRemoval(runs, run, thrown);
    // A tenant's response does not have the details.
    if (error instanceof HelioError && STORAGE_FAULTS.has(error.code) && c.get('visitor')?.role === 'tenant')
      onFault(error, `${c.req.method} ${c.req.path}`);
    if (error instanceof HelioError) return problemOf(c, error);
    if (isDiskFull(error)) return problemOf(c, explainSystemError({ code: 'ENOSPC' }, 'answer the request'));
    // A client error that the HTTP framework raised, for example for malformed JSON.
    if (error instanceof HTTPException && error.status < 500) return problem(c, 400, error.message);
    onFault(error, `${c.req.method} ${c.req.path}`);
    return problem(c, 500, "Internal error. The host's log has the details.");
  });
  const guard = new Guard(options.known, () => performance.now(), options.community && SHARED_ADDRESS_RATE);
  for (const { paths, errors } of adapters) app.use(paths, errors);
  app.use('*', guard.check);
  if (options.community !== undefined) app.use('*', redactResponses(options.community.paths));
  if (options.community !== undefined) addTenantGuard(app, options.community, options, guard);
  addProxyRoutes(app, options, guard);
  const signedIn = async (c: Parameters<typeof guard.check>[0], next: () => Promise<void>) => {
    const route = `${c.req.method} ${c.req.path}`;
    if (OPEN_ROUTES.some((routes) => routes.test(route))) return next();
    const visitor = visitorOf(c, options, guard);
    if (visitor instanceof Response) return visitor;
    if (visitor === undefined)
      return problem(c, 401, c.req.header('authorization') === undefined ? NOT_SIGNED_IN : NOT_VALID, {
        remedy:
          options.community === undefined
            ? 'Open the link that `heliotrope dashboard` prints. Programs need a token: `heliotrope token create`.'
            : "Ask the server's operator for an invitation link. Operators sign in at /admin.",
      });
    c.set('visitor', visitor);
    const socket = socketOf(c);
    if (socket !== undefined) onKnown?.(socket);
    return next();
  };
  app.use('/v1/*', signedIn, limitJson);
  app.use('/metrics', signedIn);
  for (const { paths } of adapters) app.use(paths, signedIn);
  const streams = new EventStreams(runs, options.community?.paths);
  addReadRoutes(app, options);
  const downloads = new VisitorDownloads(options.visitors);
  addPublicRoutes(app, options, downloads);
  addWriteRoutes(app, options, guard);
  const runner = new ModelRunner();
  addOtherRoutes(app, options, streams, runner);
  addInferenceRoutes(app, options, runner);
  addNewRunRoutes(app, options);
  for (const adapter of adapters) adapter.addRoutes(app, options, runner);
  if (options.community !== undefined) addCommunityRoutes(app, options.community, options, guard);
  if (options.community !== undefined) addOverviewRoutes(app, options.community, options);
  if (options.community !== undefined) addPeopleRoutes(app, options.community, options);
  if (options.community !== undefined) addPasswordRoutes(app, options.community, options);
  if (options.community !== undefined) addSweepRoutes(app, options.community);
  if (options.community !== undefined) addOperationsRoutes(app, options.community);
  if (options.community !== undefined) addMachineRoutes(app, options.community, options);
  if (options.community !== undefined) addInvitationRoutes(app, options.community, downloads);
  if (options.market !== undefined) addMarketRoutes(app, options.market, options);
  app.openAPIRegistry.registerComponent('securitySchemes', 'token', {
    type: 'http',
    scheme: 'bearer',
    description:
      'A token from `heliotrope token create`. For a single run, the content of its `run.admin` file also works (`heliotrope runs secrets RUN`).',
  });
  app.openAPIRegistry.registerComponent('securitySchemes', 'cookie', {
    type: 'apiKey',
    in: 'cookie',
    name: 'heliotrope',
    description: 'Session cookie of a browser that opened a sign-in link. The cookie name ends with the port.',
  });
  // Cached: the route is public, and generating the document costs as much as a hundred requests.
  let description: string | undefined;
  app.get('/v1/openapi.json', (c) => {
    const about = {
      openapi: '3.1.0',
      info: { title: 'Heliotrope', version },
      security: [{ token: [] }, { cookie: [] }],
    };
    description ??= JSON.stringify(app.getOpenAPI31Document(about));
    return c.body(description, 200, { 'content-type': 'application/json' });
  });
  // Fallback: the coordinator of a live run handles these paths itself.
  app.all('/v1/runs/:run/coordinator/*', (c) => {
    const run = c.req.param('run');
    const remedy = `To resume the run: \`heliotrope runs resume ${run}\`.`;
    return problem(c, 404, `${run} is not running on this host.`, { code: 'HELIO-1005', remedy });
  });
  app.all('/v1/*', (c) => problem(c, 404, 'No such route. See /v1/openapi.json.'));
  addPages(app, options.pages);
  app.notFound((c) => problem(c, 404, 'No such route. See /v1/openapi.json.'));
  const close = (): void => {
    streams.close();
    runner.close();
  };
  return { app, sendFinal: (run) => streams.sendFinal(run), close };
}

/** Proxies requests about a run to the host that owns it. The visitor is authenticated on this host first. */
export function addProxyRoutes(app: Api, options: ApiOptions, guard: Guard): void {
  const { elsewhere } = options;
  if (elsewhere === undefined) return;
  const proxy: MiddlewareHandler = async (c: Context, next) => {
    const run = c.req.param('run') ?? c.req.query('run');
    const isNew = c.req.method === 'POST' && c.req.path === '/v1/runs';
    const incoming = incomingOf(c);
    if ((run === undefined && !isNew) || incoming === undefined || isProxied(incoming)) return next();
    const forward = await elsewhere(run);
    if (forward === undefined) return next();
    const visitor = visitorOf(c, options, guard);
    if (visitor instanceof Response) return visitor;
    // The run's host limits the time of this upload.
    if (visitor !== undefined && isTableUpload(c)) options.expectBody?.(incoming.socket);
    await forward(incoming, (c.env as { readonly outgoing: ServerResponse }).outgoing, visitor ?? null);
    return RESPONSE_ALREADY_SENT;
  };
  for (const path of ['/v1/runs/:run', '/v1/runs/:run/*', '/v1/runs', '/v1/events']) app.use(path, proxy);
}
