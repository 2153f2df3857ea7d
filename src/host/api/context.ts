import type { IncomingMessage } from 'node:http';
import type { OpenAPIHono } from '@hono/zod-openapi';
import type { Context } from 'hono';
import type { Session } from '../../api/schemas/access.ts';
import { noSuchRunError, type RunSource, type Runs } from '../../coordinator/run/views/run-source.ts';
import type { KnownNames } from '../../exchange/net/origin-check.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { HelioError } from '../../util/errors.ts';
import type { Grants } from '../auth/grants.ts';
import { maySee, type Visitor } from '../auth/visitor.ts';
import type { Community } from '../community/community.ts';
import type { RequestProxy } from '../failover/router.ts';
import type { Workspace } from '../new-run/workspace.ts';
import type { VisitorLimits } from '../public/visitor-downloads.ts';

export type { RequestProxy };

export interface ApiOptions {
  readonly version: string;
  readonly runs: Runs;
  readonly market?: MarketHost | undefined;
  /** The SHA-256 fingerprint that clients need to trust a self-signed certificate. */
  readonly fingerprint?: () => string | null;
  /** Only a host that accepts submissions has one. */
  readonly workspace?: Workspace | undefined;
  /** Only a community server has tenants. */
  readonly community?: Community | undefined;
  /** The address that other machines use, with the fingerprint of a self-signed certificate. */
  readonly publicUrl?: () => string;
  readonly folder: string;
  readonly grants: Grants;
  /** Allowed host names (in addition to the host's addresses) and allowed cross-origin sites. */
  readonly known: KnownNames;
  /** Whether connections use TLS, terminated here or at a proxy. */
  readonly secure: boolean;
  /** Whether unauthenticated clients get the viewer role. */
  readonly isPublic: boolean;
  /** Readiness check: why the host cannot accept runs or islands right now, or null if it can. */
  readonly whyNotReady?: (() => string | null | Promise<string | null>) | undefined;
  /** Returns the user of a proxied request, as authenticated by the host that forwarded it. */
  readonly introduced?: ((request: IncomingMessage) => Visitor | undefined) | undefined;
  /** Returns a proxy to the run's owner, or to a host with capacity for a new run. Undefined for this host. */
  readonly elsewhere?: ((run: string | undefined) => Promise<RequestProxy | undefined>) | undefined;
  readonly toHost?: ((host: string) => RequestProxy | undefined) | undefined;
  /** Directory of the built dashboard. */
  readonly pages: string;
  readonly onFault: (error: unknown, place: string) => void;
  /** Tells the operator about a mistake of theirs that a visitor's request has revealed. */
  readonly say?: ((sentence: string) => void) | undefined;
  /** Called when a connection is authenticated, to lift the limits on unauthenticated connections. */
  readonly onKnown?: (socket: IncomingMessage['socket']) => void;
  /** The limits on downloads from a public page. */
  readonly visitors?: VisitorLimits | undefined;
  /** Called before an authorized upload, to lift the request timeout. */
  readonly expectBody?: (socket: IncomingMessage['socket']) => void;
}

export const sessionOf = (
  { tenant, ...visitor }: Visitor,
  { version, market, workspace, community }: ApiOptions,
): Session => ({
  ...visitor,
  version,
  hasMarket: market !== undefined,
  maySubmit: tenant !== undefined || (workspace !== undefined && visitor.role === 'operator' && visitor.run === null),
  ...(community && { community: community.info }),
});

export interface ApiEnvironment {
  readonly Variables: {
    readonly visitor: Visitor;
    /** Set before `visitor` if the request has a credential from the community's database, whose lookup is asynchronous. */
    readonly tenantVisitor: Visitor | undefined;
    /** Whether that credential has been revoked since, or its tenant suspended. For responses that stay open. */
    readonly isRevoked: (() => Promise<boolean>) | undefined;
    /** The run that the request reads, once it has been found. See {@link explainRemoval}. */
    readonly run: string | undefined;
  };
}
export type Api = OpenAPIHono<ApiEnvironment>;

/** The ID of the calling tenant. @throws HelioError HELIO-1007 for any other visitor */
export function tenantOf(c: Context<ApiEnvironment>): string {
  const { tenant } = c.get('visitor');
  if (tenant !== undefined) return tenant;
  throw new HelioError(
    'HELIO-1007',
    "This needs a tenant's account.",
    'Create one: `heliotrope community invite NAME`.',
  );
}

/** The visitor's own files: a tenant's, or those of the host. @throws HelioError HELIO-1006 or HELIO-1007 */
export async function workspaceOf(
  c: Context<ApiEnvironment>,
  { community, workspace }: ApiOptions,
): Promise<Workspace> {
  const { role, run, tenant } = c.get('visitor');
  if (tenant !== undefined) return community!.workspaceOf(tenant);
  if (role !== 'operator' || run !== null)
    throw new HelioError('HELIO-1007', 'Only an operator of this host can start runs.', "Use an operator's token.");
  if (workspace !== undefined) return workspace;
  throw new HelioError(
    'HELIO-1006',
    'This server does not start runs.',
    'Start one that does: `heliotrope serve`, without a run file.',
  );
}

/** The run named in the path. @throws HelioError HELIO-1005 if it is missing or hidden from the visitor */
export async function requestedRun(
  c: Context<ApiEnvironment>,
  runs: Runs,
  name = c.req.param('run') ?? '',
): Promise<RunSource> {
  const { role } = c.get('visitor');
  // Looking up another tenant's run could fail, or take longer, and so reveal it.
  const source = role === 'tenant' && !maySee(c.get('visitor'), name) ? undefined : await runs.find(name);
  if (source === undefined || !maySee(c.get('visitor'), source.run)) throw noSuchRunError(name);
  c.set('run', source.run);
  return source;
}

/** Any read fails, each in its own way, if the run is removed meanwhile. @returns HELIO-1005 if it was, or else `error` */
export const explainRemoval = (runs: Runs, run: string, error: unknown): Promise<unknown> =>
  runs.find(run).then(
    (source) => (source === undefined ? noSuchRunError(run) : error),
    () => error,
  );
