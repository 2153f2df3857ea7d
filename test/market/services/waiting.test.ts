import { expect, it } from 'vitest';
import type { TenantOptions } from '../../../src/market/agents/tenant/options.ts';
import { VirtualMarket } from './virtual-market.ts';

/** A tenant that gets no island is told why. Five minutes at 1.2 credits per hour cost 0.1 credits. */
const TOO_LOW = /budget of 0\.001 credits is too low.*cost 0\.1 credits/;

async function ordered(more: Partial<TenantOptions>, { offers = true, bids = true } = {}) {
  const market = new VirtualMarket();
  const rules = bids ? {} : { priceFor: async () => undefined };
  if (offers) market.provide('A', () => undefined, { perHourMicro: 1_200_000 }, rules);
  await market.pass(1);
  const shown: (string | undefined)[] = [];
  const onNews: TenantOptions['onNews'] = (_, mine) => shown.push(mine.deployments[0]?.standing.next?.what);
  const ended = market.rent({}, { onNews, ...more }).catch((error: unknown) => error);
  return { market, shown, ended };
}

it('a standing order says which budget it needs, also after the bid has expired', async () => {
  const { market, shown } = await ordered({ budgetMicro: 1_000, stands: true });
  await market.pass(5);
  expect(shown.at(-1)).toMatch(TOO_LOW);
  await market.pass(200);
  expect(market.mine('T').bids.map(({ standing }) => standing.reason)).toEqual(['expired']);
  expect(shown.at(-1)).toMatch(TOO_LOW);
  expect(market.said.filter((line) => TOO_LOW.test(line))).toHaveLength(1);
});

it('the budget that it names is enough', async () => {
  const { market } = await ordered({ budgetMicro: 100_000 });
  await market.pass(10);
  expect(market.leases).toHaveLength(1);
});

it.each([
  [{}, TOO_LOW, /at least 0\.1 credits/],
  [{ bids: false }, /Offers matched the order, but no bid/, /--keep-open/],
  [{ offers: false }, /No offer matched/, /market plan/],
])('an order that expires names the cause: %j', async (providers, what, remedy) => {
  const { market, ended } = await ordered({ budgetMicro: 1_000 }, providers);
  await market.pass(140);
  expect(await ended).toMatchObject({ what: expect.stringMatching(what), remedy: expect.stringMatching(remedy) });
});
