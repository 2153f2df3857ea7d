import { createRoute, z } from '@hono/zod-openapi';
import { jobEmissionsSchema } from '../../api/schemas/emissions.ts';
import { gridRatesQuerySchema, gridRatesSchema } from '../../api/schemas/grid-rates.ts';
import { json } from '../../exchange/net/openapi.ts';
import { messageSchema } from '../../market/core/message.ts';
import { commandSchema } from '../../market/core/model/commands.ts';
import { idSchema, orderRequirementsSchema } from '../../market/core/model/terms.ts';
import {
  dialBackSchema,
  doneSchema,
  jobTitlesSchema,
  journalSchema,
  marketSummarySchema,
  offerLineSchema,
  operatorQueueSchema,
  participantViewSchema,
  planSchema,
  quoteRequestSchema,
  quoteSchema,
  reachabilitySchema,
  statementSchema,
  windowsSchema,
} from '../../market/server/schema.ts';
import { body, ERROR_RESPONSES, get } from './routes.ts';

/**
 * OpenAPI definitions of the market routes. Public data needs no authentication. A participant's data needs a signature
 * (`authorization: Heliotrope KEY.SECONDS.SIGNATURE`, docs/reference/http-api.md). Operator routes need a host token.
 */

const from = { query: z.object({ after: z.coerce.number().int().min(0).default(0) }) };
const open = { security: [] };

export const MARKET_ROUTES = {
  about: createRoute({
    ...get('/v1/market', 'Market information: public key, fee and totals.', marketSummarySchema),
    ...open,
  }),
  offers: createRoute({
    ...get(
      '/v1/market/offers',
      'All offers, cheapest first for a model with the given FLOPs per token.',
      z.array(offerLineSchema),
    ),
    ...open,
    request: { query: z.object({ flopPerToken: z.coerce.number().min(1).max(1e18).optional() }) },
  }),
  reachability: createRoute({
    ...get(
      '/v1/market/reachability',
      "The caller's address, and whether the market can connect to a port there. Needs a participant's signature.",
      reachabilitySchema,
    ),
    ...open,
    request: { query: dialBackSchema.partial() },
  }),
  windows: createRoute({
    ...get('/v1/market/windows', 'Capacity available in the coming hours, and leases for sale.', windowsSchema),
    ...open,
  }),
  plan: createRoute({
    method: 'post',
    path: '/v1/market/plan',
    summary: 'Lists the matching offers and the condition that excluded each of the others. Places no order.',
    ...open,
    request: body(orderRequirementsSchema),
    responses: { 200: json(planSchema, 'The offers.'), ...ERROR_RESPONSES },
  }),
  quote: createRoute({
    method: 'post',
    path: '/v1/market/quote',
    summary:
      'Quotes an order: the islands it would get for exactly its hours, their cost, and the cost of one more island.',
    ...open,
    request: body(quoteRequestSchema),
    responses: { 200: json(quoteSchema, 'The price and all matching offers.'), ...ERROR_RESPONSES },
  }),
  message: createRoute({
    method: 'post',
    path: '/v1/market/messages',
    summary: 'Submits a signed command. `signed` is the JSON text of {market, nonce, atS, command}.',
    ...open,
    request: body(messageSchema),
    responses: { 200: json(doneSchema, 'ID of the object that the command created or affected.'), ...ERROR_RESPONSES },
  }),
  mine: createRoute({
    ...get(
      '/v1/market/mine',
      'The state of your account. With `after` set to the version you have, the request waits for a newer one (long polling).',
      participantViewSchema,
    ),
    ...open,
    request: { query: z.object({ after: z.string().max(64).optional() }) },
  }),
  statement: createRoute({
    ...get('/v1/market/statement', 'Credits and debits of your account or of one deployment.', statementSchema),
    ...open,
    request: { query: z.object({ deployment: idSchema.optional() }) },
  }),
  titles: createRoute({
    ...get(
      '/v1/market/titles',
      'The names of the jobs of your leases, where their tenants share them.',
      jobTitlesSchema,
    ),
    ...open,
  }),
  emissions: createRoute({
    ...get('/v1/market/emissions', 'The emissions of the jobs of your leases, by run ID.', jobEmissionsSchema),
    ...open,
  }),
  gridRates: createRoute({
    ...get('/v1/market/grid-rates', "A place's grid emission rates, from the operator's sources.", gridRatesSchema),
    ...open,
    request: { query: gridRatesQuerySchema },
  }),
  journal: createRoute({
    ...get(
      '/v1/market/journal',
      'One page of the hash-chained journal. Only entries that concern you include their text.',
      journalSchema,
    ),
    ...open,
    request: from,
  }),
  desk: createRoute(get('/v1/market/operator/desk', 'Items that await an operator decision.', operatorQueueSchema)),
  wholeJournal: createRoute({
    ...get('/v1/market/operator/journal', 'The journal with the text of every entry. Operators only.', journalSchema),
    request: from,
  }),
  operate: createRoute({
    method: 'post',
    path: '/v1/market/operator/commands',
    summary: 'Confirms incoming and outgoing payments and decides disputes. Idempotent by `id`. Operators only.',
    request: body(z.strictObject({ id: idSchema, command: commandSchema })),
    responses: { 200: json(doneSchema, 'ID of the object that the command created or affected.'), ...ERROR_RESPONSES },
  }),
} as const;
