import { getConnInfo } from '@hono/node-server/conninfo';
import { createRoute, type OpenAPIHono, z } from '@hono/zod-openapi';
import { json } from './openapi.ts';

/** The two HTTP routes for joining by code on a local network. `lan/opaque-server.ts` implements the exchange. */

/** Issues an invitation to a client that knows the run's join code. */
export interface JoinCodeServer {
  /** Begins an exchange with the client's address and its first message. */
  begin(address: string, request: string): CodeBegun;
  /** The encrypted invitation for an attempt from `begin`; undefined if the code was wrong or it expired. */
  finish(attempt: string, request: string): Promise<string | undefined>;
}

export type CodeBegun =
  | { readonly kind: 'begun'; readonly attempt: string; readonly response: string }
  /** Rate limited: retry after this many seconds. */
  | { readonly kind: 'later'; readonly afterS: number }
  /** The client is not on the local network. */
  | { readonly kind: 'elsewhere' }
  | { readonly kind: 'malformed' };

export const CODE_PATHS = { begin: '/v1/lan/begin', finish: '/v1/lan/finish' } as const;

/** An OPAQUE message in base64url; the longest has 427 characters. */
const message = z.string().regex(/^[A-Za-z0-9_-]{1,1024}$/);
const attempt = z.string().regex(/^[A-Za-z0-9_-]{16,64}$/);
const problem = z.object({ error: z.string() });
const body = <T extends z.ZodType>(schema: T) => ({
  body: { content: { 'application/json': { schema } }, required: true },
});

export const beginAnswerSchema = z.object({ attempt, response: message });
export const finishAnswerSchema = z.object({ sealed: z.string().regex(/^[A-Za-z0-9_-]{1,8192}$/) });

const ROUTES = {
  begin: createRoute({
    method: 'post',
    path: CODE_PATHS.begin,
    summary: 'Start a join code exchange (OPAQUE, RFC 9807): takes KE1 and returns KE2.',
    request: body(z.strictObject({ request: message })),
    responses: {
      200: json(beginAnswerSchema, 'The exchange has begun.'),
      400: json(problem, 'Malformed message.'),
      403: json(problem, 'Join codes are accepted only on the local network.'),
      429: json(problem, 'Too many wrong codes.'),
    },
  }),
  finish: createRoute({
    method: 'post',
    path: CODE_PATHS.finish,
    summary: 'Finish the exchange: takes KE3 and returns an invitation, encrypted with the session key.',
    request: body(z.strictObject({ attempt, request: message })),
    responses: { 200: json(finishAnswerSchema, 'The invitation.'), 403: json(problem, 'The code was wrong.') },
  }),
} as const;

export function codeRoutes(app: OpenAPIHono, server: JoinCodeServer): void {
  app.openapi(ROUTES.begin, (c) => {
    const begun = server.begin(getConnInfo(c).remote.address ?? '', c.req.valid('json').request);
    switch (begun.kind) {
      case 'begun':
        return c.json({ attempt: begun.attempt, response: begun.response }, 200);
      case 'later':
        c.header('retry-after', String(begun.afterS));
        return c.json(
          { error: 'There were too many wrong codes. Try again later, or join by an invitation link.' },
          429,
        );
      case 'elsewhere':
        return c.json(
          { error: 'Join codes work only on the local network. From elsewhere, join with an invitation link.' },
          403,
        );
      case 'malformed':
        return c.json({ error: 'This is not the first message of an exchange.' }, 400);
    }
  });
  app.openapi(ROUTES.finish, async (c) => {
    const { attempt: which, request } = c.req.valid('json');
    const sealed = await server.finish(which, request);
    return sealed === undefined ? c.json({ error: 'The code is wrong.' }, 403) : c.json({ sealed }, 200);
  });
}
