import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import Bowser from 'bowser';
import type { Context } from 'hono';
import { getCookie, setCookie } from 'hono/cookie';
import { isAdminToken } from '../../coordinator/run-folder/admin-token.ts';
import { listRuns } from '../../coordinator/run-folder/run-folder.ts';
import type { Grants } from '../auth/grants.ts';
import type { Visitor } from '../auth/visitor.ts';
import type { Community } from '../community/community.ts';
import { IDLE_S, type Tenant, type Tenants } from '../community/tenants.ts';
import { type Guard, incomingOf } from './guard.ts';

/** Authentication: browsers use a session cookie, programs use a token, and the CLI uses the run's operator token. */

/** A session ends when it has not been used for this long, except on a community server. */
const SESSION_S = 30 * 86_400;
/** The longest lifetime that browsers accept. The server decides when the session ends. */
const COOKIE_S = 400 * 86_400;

const idleSOf = ({ community }: SignInOptions): number => (community === undefined ? SESSION_S : IDLE_S.session);

export interface SignInOptions {
  readonly grants: Grants;
  readonly community?: Pick<Community, 'tenants'> | undefined;
  readonly folder: string;
  /** Whether connections use TLS, terminated here or at a proxy. */
  readonly secure: boolean;
  /** Whether unauthenticated clients get the viewer role. */
  readonly isPublic: boolean;
  /** Returns the user of a proxied request, as authenticated by the host that forwarded it. */
  readonly introduced?: ((request: IncomingMessage) => Visitor | undefined) | undefined;
}

/** Cookies are not scoped by port. The name includes the port so that two hosts on one machine do not collide. */
function cookieName(c: Context, secure: boolean): string {
  const port = /:(\d+)$/.exec(c.req.header('host') ?? '')?.[1] ?? '';
  return `${secure ? '__Host-' : ''}heliotrope${port}`;
}

/** The bearer token, or else the session cookie. */
export function presentedCredential(c: Context, { secure }: Pick<SignInOptions, 'secure'>) {
  const bearer = /^Bearer (\S{1,200})$/i.exec(c.req.header('authorization') ?? '')?.[1];
  const secret = bearer ?? getCookie(c, cookieName(c, secure));
  return secret === undefined ? undefined : ({ secret, kind: bearer === undefined ? 'session' : 'token' } as const);
}

export const OPERATOR_VISITOR: Visitor = { role: 'operator', run: null, island: null, name: 'a browser' };

export const tenantVisitor = ({ id, name, displayName }: Pick<Tenant, 'id' | 'name' | 'displayName'>): Visitor => ({
  role: 'tenant',
  run: null,
  island: null,
  name,
  ...(displayName !== undefined && { displayName }),
  tenant: id,
});

/** @returns the visitor; undefined if unauthenticated; a 429 response after too many invalid credentials */
export function visitorOf(c: Context, options: SignInOptions, guard: Guard): Visitor | Response | undefined {
  const { isPublic, introduced } = options;
  const incoming = incomingOf(c);
  const known: Visitor | undefined = (incoming && introduced?.(incoming)) ?? c.get('tenantVisitor');
  if (known !== undefined) return known;
  const anonymous = isPublic ? ({ role: 'viewer', run: null, island: null, name: 'everybody' } as const) : undefined;
  const credential = presentedCredential(c, options);
  if (credential === undefined) return anonymous;
  const { secret, kind } = credential;
  const found = kind === 'session' ? bySession(c, secret, options) : byToken(c, secret, options);
  // On a public host, a browser with an expired cookie falls back to the viewer role.
  if (found === undefined) return guard.wrong(c) ?? (kind === 'session' ? anonymous : undefined);
  return visitorIn(found);
}

function bySession(c: Context, secret: string, options: SignInOptions): Visitor | undefined {
  const session = options.grants.find(secret, 'session');
  if (session !== undefined && options.grants.renew(session, idleSOf(options))) renewCookie(c, options);
  return session;
}

/** Restarts the lifetime of the request's session cookie, if it has one. */
export function renewCookie(c: Context, options: SignInOptions): void {
  const credential = presentedCredential(c, options);
  if (credential?.kind === 'session') setSession(c, credential.secret, options.secure);
}

function byToken(c: Context, token: string, { grants, folder }: SignInOptions): Visitor | undefined {
  const [, run] = /^\/v1\/runs\/([A-Za-z0-9][A-Za-z0-9._-]{0,95})(?:\/|$)/.exec(c.req.path) ?? [];
  if (run !== undefined && isAdminToken(path.join(folder, run), token))
    return { role: 'operator', run, island: null, name: 'run.admin' };
  const found = grants.find(token, 'token');
  if (found !== undefined || c.req.path !== '/metrics') return found;
  // A run's operator token also grants access to that run's metrics.
  const own = listRuns(folder).find((each) => isAdminToken(path.join(folder, each), token));
  return own === undefined ? undefined : { role: 'operator', run: own, island: null, name: 'run.admin' };
}

/** Exchanges an unused sign-in link for a session cookie. */
export function signIn(c: Context, code: string, options: SignInOptions): Visitor | undefined {
  const { grants, secure } = options;
  const link = grants.useUp(code);
  if (link === undefined) return undefined;
  const visitor = { role: link.role, run: link.run, island: link.island, name: browserOf(c) };
  setSession(c, grants.make({ kind: 'session', ...visitor, forS: idleSOf(options) }).secret, secure);
  return visitor;
}

/** Like {@link signIn}, for a tenant's link. */
export async function signInTenant(c: Context, code: string, options: SignInOptions): Promise<Visitor | undefined> {
  const tenants = options.community?.tenants;
  const tenant = await tenants?.redeem(code);
  if (tenants === undefined || tenant === undefined) return undefined;
  await startSession(c, tenants, tenant.id, options);
  return tenantVisitor(tenant);
}

/** Starts a session that every host of a community server accepts. */
export async function startSession(
  c: Context,
  tenants: Tenants,
  owner: string,
  { secure }: SignInOptions,
): Promise<void> {
  setSession(c, (await tenants.logIn(owner, 'session', browserOf(c))).secret, secure);
}

/** Tells an owner's sessions apart, as in "Firefox on Linux". */
function browserOf(c: Context): string {
  const { browser, os } = Bowser.parse((c.req.header('user-agent') || 'unknown').slice(0, MAX_AGENT_CHARS));
  // For an unknown browser, the parser returns the header's own text.
  const name = Object.values(Bowser.BROWSER_MAP).find((known) => known === browser.name) ?? 'a browser';
  return os.name ? `${name} on ${os.name}` : name;
}

const MAX_AGENT_CHARS = 300;

const setSession = (c: Context, secret: string, secure: boolean): void =>
  setCookie(c, cookieName(c, secure), secret, {
    path: '/',
    httpOnly: true,
    sameSite: 'Strict',
    secure,
    maxAge: COOKIE_S,
  });

const visitorIn = ({ role, run, island, name }: Visitor): Visitor => ({ role, run, island, name });

export function signOut(c: Context, { grants, secure }: SignInOptions): void {
  const name = cookieName(c, secure);
  const session = grants.find(getCookie(c, name) ?? '', 'session');
  if (session !== undefined) grants.revoke(session.id);
  setCookie(c, name, '', { path: '/', httpOnly: true, sameSite: 'Strict', secure, maxAge: 0 });
}
