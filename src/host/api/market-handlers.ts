import type { Context } from 'hono';
import { readerOf } from '../../market/core/message.ts';
import { OPERATORS } from '../../market/core/model/commands.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { deskOf, offersOf, planOf, quoteOf, windowsOf } from '../../market/server/views.ts';
import { remembered } from '../../run/views/memoize.ts';
import type { Api, ApiEnvironment, ApiOptions } from './context.ts';
import { addressOf, socketOf } from './guard.ts';
import { MARKET } from './market-routes.ts';
import { problem } from './problem.ts';

const WINDOWS_CACHE_MS = 10_000;

/** Market routes that need no token. Participants authenticate by signing requests with their keys. */
export const OPEN_MARKET = /^(?:GET|POST) \/v1\/market(?:\/(?!operator(?:\/|$)).*)?$/;

export function addMarket(app: Api, market: MarketHost, { onKnown }: Pick<ApiOptions, 'onKnown'>): void {
  const reader = (c: Context): Promise<string> => {
    const { pathname, search } = new URL(c.req.url);
    return readerOf(c.req.header('authorization'), market.key, pathname + search, market.nowS);
  };
  app.openapi(MARKET.about, async (c) => c.json(await market.about(), 200));
  app.openapi(MARKET.offers, async (c) => {
    const { flopPerToken = null } = c.req.valid('query');
    return c.json([...(await market.look((rows, nowS) => offersOf(rows, flopPerToken, nowS)))], 200);
  });
  // Cached, because the route is public and is slow with thousands of offers.
  app.openapi(MARKET.windows, async (c) =>
    c.json(await remembered(market, 'windows', WINDOWS_CACHE_MS, () => market.look(windowsOf)), 200),
  );
  app.openapi(MARKET.plan, async (c) => {
    const wants = c.req.valid('json');
    return c.json(await market.look((rows, nowS) => planOf(rows, wants, nowS)), 200);
  });
  app.openapi(MARKET.quote, async (c) => {
    const wants = c.req.valid('json');
    return c.json(await market.look((rows, nowS) => quoteOf(rows, wants, nowS)), 200);
  });
  app.openapi(MARKET.message, async (c) => {
    const id = await market.take(c.req.valid('json'), addressOf(c));
    return c.json({ id }, 200);
  });
  app.openapi(MARKET.mine, async (c) => {
    const by = await reader(c);
    // A participant with credits or leases is exempt from the limits on unauthenticated connections.
    const socket = socketOf(c);
    if (socket !== undefined && (await market.isParticipant(by))) onKnown?.(socket);
    return c.json(await market.mine(by, c.req.valid('query').after, addressOf(c)), 200);
  });
  app.openapi(MARKET.statement, async (c) =>
    c.json([...(await market.statement(await reader(c), c.req.valid('query').deployment))], 200),
  );
  app.openapi(MARKET.journal, async (c) => {
    const by = c.req.header('authorization') === undefined ? undefined : await reader(c);
    return c.json([...(await market.journal(c.req.valid('query').after, by))], 200);
  });
  app.openapi(MARKET.desk, async (c) => {
    if (!isOperator(c)) return refused(c) as never;
    return c.json(await market.look(deskOf), 200);
  });
  app.openapi(MARKET.wholeJournal, async (c) => {
    if (!isOperator(c)) return refused(c) as never;
    return c.json([...(await market.journal(c.req.valid('query').after, null))], 200);
  });
  app.openapi(MARKET.operate, async (c) => {
    if (!isOperator(c)) return refused(c) as never;
    const { id, command } = c.req.valid('json');
    if (!OPERATORS.has(command.kind))
      return problem(
        c,
        400,
        `${command.kind} is a participant command and must be signed by the participant.`,
      ) as never;
    return c.json({ id: await market.operate(command, id) }, 200);
  });
}

/** Requires an operator of the whole host. An operator of a single run has no access to funds. */
function isOperator(c: Context<ApiEnvironment>): boolean {
  const { role, run } = c.get('visitor');
  return role === 'operator' && run === null;
}

const refused = (c: Context): Response => problem(c, 403, 'Only the operator of this market can do this.');
