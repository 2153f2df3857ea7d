/** Exchanges an invitation for a token, and keeps the login of the command line in the state folder. */
import { rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { readRecord, withFields } from '../../util/json-file.ts';
import { stateFolder } from '../../util/state-folder.ts';
import type { IssuedToken } from '../schemas/community.ts';
import { Connection, RequestError } from './connection.ts';

export interface Login {
  /** The server's address, with the fingerprint of a self-signed certificate. */
  readonly url: string;
  readonly token: string;
  /** Present if the token was created for this login, which then revokes it at its end. */
  readonly tokenId?: string;
}

/** Splits https://HOST/#open=CODE&fingerprint=HEX. A server's plain address has no code. */
export function parseLink(link: string): { readonly url: string; readonly code: string | undefined } {
  const url = URL.canParse(link) ? new URL(link) : undefined;
  if (url === undefined || !/^https?:$/.test(url.protocol))
    throw new HelioError(
      'HELIO-1006',
      'The link is not a valid URL.',
      "Paste the operator's whole link in quotes. It starts with https://.",
    );
  const fields = new URLSearchParams(url.hash.slice(1));
  const fingerprint = fields.get('fingerprint');
  const base = url.origin + url.pathname.replace(/\/$/, '');
  return {
    url: fingerprint === null ? base : `${base}#fingerprint=${fingerprint}`,
    code: fields.get('open') ?? undefined,
  };
}

const INVITATION_CODE = /^heliot_[\w-]{32}$/;

/** @param name the name under which the tenant sees the new token */
export async function acceptInvitation(link: string, name: string): Promise<Login> {
  const { url, code } = parseLink(link);
  if (code === undefined)
    throw new HelioError(
      'HELIO-1006',
      `${url} is not an invitation: it lacks #open=CODE.`,
      "Paste the operator's whole link in quotes. Or set HELIOTROPE_TOKEN to a token that you already have.",
    );
  const request = { method: 'POST', at: '/v1/login', body: { code, name }, retryS: 10 } as const;
  const { id, token } = await new Connection({ url }).json<IssuedToken>(request).catch((cause: unknown) => {
    if (!(cause instanceof RequestError) || cause.status !== 401 || INVITATION_CODE.test(code)) throw cause;
    throw new HelioError(
      'HELIO-1006',
      "The link is incomplete, has extra characters, or is not a tenant's invitation.",
      'Copy the link again. The operator creates one with `heliotrope community invite NAME`.',
      { cause },
    );
  });
  return { url, token, tokenId: id };
}

const loginFile = (environment: NodeJS.ProcessEnv): string => path.join(stateFolder(environment), 'login.json');

const loginSchema = withFields<Login>(z.object({ url: z.url(), token: z.string(), tokenId: z.string().optional() }));

/** @throws DamagedFileError, so that a job meant for the server does not go to a local host */
export const savedLogin = (environment: NodeJS.ProcessEnv): Login | undefined =>
  readRecord(loginFile(environment), loginSchema, 'Delete it, then log in again: `heliotrope login LINK`.');

export function saveLogin(environment: NodeJS.ProcessEnv, login: Login): void {
  makeFolder(stateFolder(environment));
  writeFileAtomic(loginFile(environment), JSON.stringify(login), 0o600);
}

export const forgetLogin = (environment: NodeJS.ProcessEnv): void => rmSync(loginFile(environment), { force: true });

export const notLoggedIn = (): HelioError =>
  new HelioError(
    'HELIO-1006',
    'You are not logged in to a community server.',
    "Log in with the operator's invitation: `heliotrope login LINK`.",
  );
