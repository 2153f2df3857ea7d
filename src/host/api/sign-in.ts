import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import type { Context } from 'hono';
import { getCookie, setCookie } from 'hono/cookie';
import { isAdminToken } from '../../run/folder/admin-token.ts';
import { listRuns } from '../../run/folder/run-folder.ts';
import type { Grants } from '../auth/grants.ts';
import type { Visitor } from '../auth/visitor.ts';
import { type Guard, incomingOf } from './guard.ts';

/** Who asks: a browser by its cookie, a program by its token, the command line by the run's operator token. */

const SESSION_S = 30 * 86_400;

export interface SignInOptions {
  readonly grants: Grants;
  /** Folder of runs. */
  readonly folder: string;
  /** Whether connections are encrypted, here or by a proxy. */
  readonly secure: boolean;
  /** Whoever reaches this port may look, without a link. */
  readonly isPublic: boolean;
  /** Whom another host of the same runs has signed in, of a request that it hands on. */
  readonly introduced?: ((request: IncomingMessage) => Visitor | undefined) | undefined;
}

/** Cookies know no ports: two hosts of one machine must not take each other's. */
function cookieName(c: Context, secure: boolean): string {
  const port = /:(\d+)$/.exec(c.req.header('host') ?? '')?.[1] ?? '';
  return `${secure ? '__Host-' : ''}heliotrope${port}`;
}

/** @returns undefined where nobody is signed in; a response where what was shown is wrong too often */
export function visitorOf(c: Context, options: SignInOptions, guard: Guard): Visitor | Response | undefined {
  const { grants, secure, isPublic, introduced } = options;
  const incoming = incomingOf(c);
  const known = incoming && introduced?.(incoming);
  if (known !== undefined) return known;
  const nobody = isPublic ? ({ role: 'viewer', run: null, island: null, name: 'everybody' } as const) : undefined;
  const bearer = /^Bearer (\S{1,200})$/i.exec(c.req.header('authorization') ?? '')?.[1];
  const cookie = getCookie(c, cookieName(c, secure));
  const shown = bearer ?? cookie;
  if (shown === undefined) return nobody;
  const found = bearer === undefined ? grants.find(shown, 'session') : byToken(c, bearer, options);
  // An old cookie is no attack, and a page that has one may still look.
  if (found === undefined) return guard.wrong(c) ?? (bearer === undefined ? nobody : undefined);
  return visitorIn(found);
}

function byToken(c: Context, token: string, { grants, folder }: SignInOptions): Visitor | undefined {
  const [, run] = /^\/v1\/runs\/([A-Za-z0-9][A-Za-z0-9._-]{0,95})(?:\/|$)/.exec(c.req.path) ?? [];
  if (run !== undefined && isAdminToken(path.join(folder, run), token, incomingOf(c)))
    return { role: 'operator', run, island: null, name: 'run.admin' };
  const found = grants.find(token, 'token');
  if (found !== undefined || c.req.path !== '/metrics') return found;
  // Whoever watches one run has its metrics with the token of that run.
  const own = listRuns(folder).find((each) => isAdminToken(path.join(folder, each), token, incomingOf(c)));
  return own === undefined ? undefined : { role: 'operator', run: own, island: null, name: 'run.admin' };
}

/** Turns a link that was never used into a cookie. */
export function signIn(c: Context, code: string, { grants, secure }: SignInOptions): Visitor | undefined {
  const link = grants.useUp(code);
  if (link === undefined) return undefined;
  const visitor = { ...visitorIn(link), name: 'a browser' };
  const { secret } = grants.make({ kind: 'session', ...visitor, forS: SESSION_S });
  setCookie(c, cookieName(c, secure), secret, {
    path: '/',
    httpOnly: true,
    sameSite: 'Strict',
    secure,
    maxAge: SESSION_S,
  });
  return visitor;
}

const visitorIn = ({ role, run, island, name }: Visitor): Visitor => ({ role, run, island, name });

export function signOut(c: Context, { grants, secure }: SignInOptions): void {
  const name = cookieName(c, secure);
  const session = grants.find(getCookie(c, name) ?? '', 'session');
  if (session !== undefined) grants.revoke(session.id);
  setCookie(c, name, '', { path: '/', httpOnly: true, sameSite: 'Strict', secure, maxAge: 0 });
}
