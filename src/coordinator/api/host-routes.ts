import { createRoute, type OpenAPIHono, z } from '@hono/zod-openapi';
import { json } from '../../exchange/net/openapi.ts';
import { receiptSchema } from '../../exchange/protocol/receipts.ts';
import { allIslands, countOf } from '../core/membership/roster.ts';
import { keysOf } from '../core/persistent-map.ts';
import type { RunState } from '../core/state.ts';
import type { ServerOptions } from '../server/options.ts';
import type { RunStore } from '../store/run-store.ts';

export interface HostRouteHandlers {
  readonly state: () => RunState;
  readonly revoke: (invitation: string, islands: boolean) => void;
  readonly receipts: RunStore['receipts'];
}

const id = z.string().regex(/^[A-Za-z0-9_-]{1,32}$/);
const MAX_NAMES = 10;
const invitationSchema = z
  .object({
    invitation: id,
    islands: z.int(),
    revoked: z.boolean(),
    names: z
      .array(z.string())
      .optional()
      .describe(`In the list: up to ${MAX_NAMES} of the islands that joined with it.`),
  })
  .openapi('Invitation');
const signedSchema = z
  .object({ receipt: receiptSchema, signature: z.string(), number: z.int().optional() })
  .openapi('SignedReceipt');
const island = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/);
const counter = z.coerce.number().int().min(0).optional();
const body = z.strictObject({ islands: z.boolean().default(false) });

const ROUTES = {
  list: createRoute({
    method: 'get',
    path: '/v1/invitations',
    summary: 'List the invitations that were used or revoked.',
    security: [{ host: [] }],
    responses: { 200: json(z.array(invitationSchema), 'Each invitation, with the number of islands that used it.') },
  }),
  revoke: createRoute({
    method: 'post',
    path: '/v1/invitations/{invitation}/revoke',
    summary: 'Revoke an invitation. With `islands`, also remove the islands that used it.',
    security: [{ host: [] }],
    request: {
      params: z.object({ invitation: id }),
      body: { content: { 'application/json': { schema: body } }, required: true },
    },
    responses: { 200: json(invitationSchema, 'The revoked invitation.') },
  }),
  receipts: createRoute({
    method: 'get',
    path: '/v1/receipts',
    summary:
      'List the latest receipts (at most 10,000), for one island or all. `skip` omits the newest ones. With `from`, list them in the order of their `number`, starting at that one.',
    security: [{ host: [] }],
    request: { query: z.object({ island: island.optional(), skip: counter, from: counter }) },
    responses: { 200: json(z.array(signedSchema), 'Receipts for merged updates, signed by the island and the host.') },
  }),
} as const;

/** Paths that require the host's token. */
export const HOST_PATHS = ['/v1/invitations', '/v1/invitations/*', '/v1/receipts'] as const;

export function addHostRoutes(app: OpenAPIHono, { state, revoke, receipts }: HostRouteHandlers): void {
  app.openapi(ROUTES.list, (c) => {
    const { islands, revoked = {} } = state();
    const ids = [...new Set([...keysOf(islands.byInvitation), ...Object.keys(revoked)])].toSorted();
    const joined = Map.groupBy(allIslands(islands), ({ invitation }) => invitation);
    const namesOf = (each: string): string[] => (joined.get(each) ?? []).slice(0, MAX_NAMES).map(({ name }) => name);
    return c.json(
      ids.map((each) => ({ ...described(state(), each), names: namesOf(each) })),
      200,
    );
  });
  app.openapi(ROUTES.revoke, (c) => {
    const { invitation } = c.req.valid('param');
    revoke(invitation, c.req.valid('json').islands);
    return c.json(described(state(), invitation), 200);
  });
  app.openapi(ROUTES.receipts, async (c) => {
    const { island = null, skip, from } = c.req.valid('query');
    return c.json([...(await receipts(island, skip, from))], 200);
  });
}

function described({ islands, revoked = {} }: RunState, invitation: string): z.output<typeof invitationSchema> {
  return {
    invitation,
    islands: countOf(islands.byInvitation, invitation),
    revoked: Object.hasOwn(revoked, invitation),
  };
}

const CACHE_MS = 1_000;

/** Creates the readiness check, which pings both stores. It returns the problem, without any address, or null. */
export function readiness({
  store,
  blobs,
  nowMs,
}: Pick<ServerOptions, 'store' | 'blobs' | 'nowMs'>): () => Promise<string | null> {
  let asked: { readonly atMs: number; readonly answer: Promise<string | null> } | undefined;
  const ask = async (): Promise<string | null> => {
    const [events, tensors] = await Promise.allSettled([store.ping(), blobs.ping()]);
    if (events.status === 'rejected') return 'the event store does not respond';
    return tensors.status === 'rejected' ? 'the blob store does not respond' : null;
  };
  return () => {
    if (asked === undefined || nowMs() - asked.atMs > CACHE_MS) asked = { atMs: nowMs(), answer: ask() };
    return asked.answer;
  };
}
