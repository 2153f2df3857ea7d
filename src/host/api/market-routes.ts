import { createRoute, z } from '@hono/zod-openapi';
import { messageSchema } from '../../market/core/message.ts';
import { commandSchema } from '../../market/core/model/commands.ts';
import { idSchema, wantsSchema } from '../../market/core/model/terms.ts';
import {
  aboutSchema,
  deskSchema,
  doneSchema,
  journalSchema,
  mineSchema,
  offerLineSchema,
  planSchema,
  quoteAskedSchema,
  quoteSchema,
  statementSchema,
  windowsSchema,
} from '../../market/server/schema.ts';
import { body, get, json, REFUSALS } from './routes.ts';

/**
 * A host's market. What is public needs nothing, what is somebody's own his signature (`authorization: Heliotrope KEY.SECONDS.SIGNATURE`, docs/market.md), and
 * what is the operator's a token of the host.
 */

const from = { query: z.object({ after: z.coerce.number().int().min(0).default(0) }) };
const open = { security: [] };

export const MARKET = {
  about: createRoute({
    ...get('/v1/market', 'The market: its key, its fee, how much is there.', aboutSchema),
    ...open,
  }),
  offers: createRoute({
    ...get(
      '/v1/market/offers',
      'All offers, the cheapest first for a model of so much work a token.',
      z.array(offerLineSchema),
    ),
    ...open,
    request: { query: z.object({ flopPerToken: z.coerce.number().min(1).max(1e18).optional() }) },
  }),
  windows: createRoute({
    ...get('/v1/market/windows', 'What can be had in the hours to come, and leases for sale.', windowsSchema),
    ...open,
  }),
  plan: createRoute({
    method: 'post',
    path: '/v1/market/plan',
    summary: 'Which offers fit, and which condition excluded the others. Nothing is ordered.',
    ...open,
    request: body(wantsSchema),
    responses: { 200: json(planSchema, 'The offers.'), ...REFUSALS },
  }),
  quote: createRoute({
    method: 'post',
    path: '/v1/market/quote',
    summary: 'Whom an order would have for exactly its hours, what that costs, and what the next island would.',
    ...open,
    request: body(quoteAskedSchema),
    responses: { 200: json(quoteSchema, 'The price, and all that fits.'), ...REFUSALS },
  }),
  message: createRoute({
    method: 'post',
    path: '/v1/market/messages',
    summary: 'A command that its sender has signed: `signed` is the JSON text of {market, nonce, atS, command}.',
    ...open,
    request: body(messageSchema),
    responses: { 200: json(doneSchema, 'What was made, or is concerned.'), ...REFUSALS },
  }),
  mine: createRoute({
    ...get(
      '/v1/market/mine',
      'All that is yours. With `after`, the version that you have, it waits for another.',
      mineSchema,
    ),
    ...open,
    request: { query: z.object({ after: z.string().max(64).optional() }) },
  }),
  statement: createRoute({
    ...get(
      '/v1/market/statement',
      'What came into your account and went out, or those of a deployment.',
      statementSchema,
    ),
    ...open,
    request: { query: z.object({ deployment: idSchema.optional() }) },
  }),
  journal: createRoute({
    ...get(
      '/v1/market/journal',
      'The chain of all that happened, a page at a time; the text of what concerns you.',
      journalSchema,
    ),
    ...open,
    request: from,
  }),
  desk: createRoute(get('/v1/market/operator/desk', 'What waits for the operator.', deskSchema)),
  wholeJournal: createRoute({
    ...get('/v1/market/operator/journal', 'The chain with all texts. For operators.', journalSchema),
    request: from,
  }),
  operate: createRoute({
    method: 'post',
    path: '/v1/market/operator/commands',
    summary: 'Confirms payments in and out, and decides disputes. The same id does it once. For operators.',
    request: body(z.strictObject({ id: idSchema, command: commandSchema })),
    responses: { 200: json(doneSchema, 'What was made, or is concerned.'), ...REFUSALS },
  }),
} as const;
