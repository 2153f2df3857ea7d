import type { Context } from 'hono';
import { memoized } from '../../coordinator/run/views/memoize.ts';
import { addressOfRequest } from '../../exchange/net/request-address.ts';
import { isAdmitted } from '../../market/core/matching/trust.ts';
import { readerOf } from '../../market/core/message.ts';
import { OPERATOR_COMMANDS } from '../../market/core/model/commands.ts';
import { dialBack } from '../../market/server/dial-back.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { offersOf, operatorQueueOf, planOf, quoteOf, windowsOf } from '../../market/server/views.ts';
import type { Api, ApiEnvironment, ApiOptions } from './context.ts';
import { addressOf, incomingOf, socketOf } from './guard.ts';
import { MARKET_ROUTES } from './market-routes.ts';
import { problem } from './problem.ts';

const WINDOWS_CACHE_MS = 10_000;

/** Market routes that need no token. Participants authenticate by signing requests with their keys. */
export const PUBLIC_MARKET_ROUTES = /^(?:GET|POST) \/v1\/market(?:\/(?!operator(?:\/|$)).*)?$/;

export function addMarketRoutes(
  app: Api,
  market: MarketHost,
  { onKnown, fingerprint, community }: Pick<ApiOptions, 'onKnown' | 'fingerprint' | 'community'>,
): void {
  const reader = (c: Context): Promise<string> => {
    const { pathname, search } = new URL(c.req.url);
    return readerOf(c.req.header('authorization'), market.key, pathname + search, market.nowS);
  };
  app.openapi(MARKET_ROUTES.about, async (c) =>
    c.json({ ...(await market.about()), fingerprint: fingerprint?.() ?? null }, 200),
  );
  app.openapi(MARKET_ROUTES.offers, async (c) => {
    const { flopPerToken = null } = c.req.valid('query');
    return c.json([...(await market.look((rows, nowS) => offersOf(rows, flopPerToken, nowS)))], 200);
  });
  // Cached, because the route is public and is slow with thousands of offers.
  app.openapi(MARKET_ROUTES.windows, async (c) =>
    c.json(await memoized(market, 'windows', WINDOWS_CACHE_MS, () => market.look(windowsOf)), 200),
  );
  app.openapi(MARKET_ROUTES.plan, async (c) => {
    const wants = c.req.valid('json');
    return c.json(await market.look((rows, nowS) => planOf(rows, wants, nowS)), 200);
  });
  app.openapi(MARKET_ROUTES.quote, async (c) => {
    const wants = c.req.valid('json');
    return c.json(await market.look((rows, nowS) => quoteOf(rows, wants, nowS)), 200);
  });
  app.openapi(MARKET_ROUTES.message, async (c) => {
    const id = await market.take(c.req.valid('json'), addressOf(c));
    return c.json({ id }, 200);
  });
  app.openapi(MARKET_ROUTES.mine, async (c) => {
    const by = await reader(c);
    // A participant with credits or leases is exempt from the limits on unauthenticated connections.
    const socket = socketOf(c);
    if (socket !== undefined && (await market.isParticipant(by))) onKnown?.(socket);
    return c.json(await market.mine(by, c.req.valid('query').after, addressOf(c)), 200);
  });
  app.openapi(MARKET_ROUTES.reachability, async (c) => {
    const incoming = incomingOf(c);
    // Only a participant with credits or leases can make the market open a connection.
    const mayDial = await market.isParticipant(await reader(c));
    return c.json(
      await dialBack((incoming && addressOfRequest(incoming)) || '127.0.0.1', mayDial ? c.req.valid('query') : {}),
      200,
    );
  });
  app.openapi(MARKET_ROUTES.statement, async (c) =>
    c.json([...(await market.statement(await reader(c), c.req.valid('query').deployment))], 200),
  );
  app.openapi(MARKET_ROUTES.titles, async (c) => {
    const { leases } = await market.mine(await reader(c), undefined, addressOf(c));
    return c.json((await community?.names.titlesFor(leases)) ?? {}, 200);
  });
  app.openapi(MARKET_ROUTES.emissions, async (c) => {
    const { leases } = await market.mine(await reader(c), undefined, addressOf(c));
    return c.json((await community?.names.emissionsFor(leases)) ?? {}, 200);
  });
  app.openapi(MARKET_ROUTES.gridRates, async (c) => {
    const by = await reader(c);
    if (community?.gridSources.hasSource !== true) return c.json({ hasSource: false }, 200);
    if (!(await market.look((rows) => isAdmitted(rows, by))))
      return c.json({ hasSource: true, problem: 'the operator has not approved this machine' }, 200);
    return c.json(await community.gridSources.ratesFor(c.req.valid('query')), 200);
  });
  app.openapi(MARKET_ROUTES.journal, async (c) => {
    const by = c.req.header('authorization') === undefined ? undefined : await reader(c);
    return c.json([...(await market.journal(c.req.valid('query').after, by))], 200);
  });
  app.openapi(MARKET_ROUTES.desk, async (c) => {
    if (!isOperator(c)) return refused(c) as never;
    return c.json(await market.look(operatorQueueOf), 200);
  });
  app.openapi(MARKET_ROUTES.wholeJournal, async (c) => {
    if (!isOperator(c)) return refused(c) as never;
    return c.json([...(await market.journal(c.req.valid('query').after, null))], 200);
  });
  app.openapi(MARKET_ROUTES.operate, async (c) => {
    if (!isOperator(c)) return refused(c) as never;
    const { id, command } = c.req.valid('json');
    if (!OPERATOR_COMMANDS.has(command.kind))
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
