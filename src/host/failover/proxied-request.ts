import { createHmac, timingSafeEqual } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import { z } from 'zod';
import { visitorRoleSchema } from '../../api/schemas/access.ts';
import type { Visitor } from '../auth/visitor.ts';

/**
 * Header of a request that is proxied to a run's owner. It carries the client's address and identity, signed with a key
 * that only hosts of the same database know.
 */

export const PROXY_HEADER = 'heliotrope-handed-on';

const nullable = z.string().max(200).nullable();
const claimsSchema = z.object({
  address: z.string().max(64),
  /** Null if the proxying host did not authenticate the client. The run's owner may still do so. */
  visitor: z
    .object({
      role: visitorRoleSchema,
      run: nullable,
      island: nullable,
      name: z.string().max(200),
      tenant: z.string().max(200).optional(),
    })
    .nullable(),
});
export interface ProxyClaims {
  readonly address: string;
  readonly visitor: Visitor | null;
}

type RequestLine = Pick<IncomingMessage, 'method' | 'url'>;

export function signProxyClaims(key: string, { method, url }: RequestLine, claims: ProxyClaims): string {
  const body = Buffer.from(JSON.stringify(claims)).toString('base64url');
  return `${body}.${signature(key, `${method} ${url} ${body}`)}`;
}

/** Returns undefined if the header is missing or its signature is not valid for this request. */
export function readProxyClaims(key: string, { method, url, headers }: RequestLine & Pick<IncomingMessage, 'headers'>) {
  const header = headers[PROXY_HEADER];
  if (typeof header !== 'string') return undefined;
  const [body = '', signed = ''] = header.split('.');
  const [given, expected] = [Buffer.from(signed), Buffer.from(signature(key, `${method} ${url} ${body}`))];
  if (given.length !== expected.length || !timingSafeEqual(given, expected)) return undefined;
  try {
    return claimsSchema.safeParse(JSON.parse(Buffer.from(body, 'base64url').toString())).data as
      | ProxyClaims
      | undefined;
  } catch {
    return undefined;
  }
}

const signature = (key: string, text: string): string => createHmac('sha256', key).update(text).digest('base64url');
