import { z } from 'zod';
import { MICRO } from '../../market/core/ledger/money.ts';
import { HelioError } from '../../util/errors.ts';
import { copyMarketAccount, readMarketAccount } from '../provider/overview/market-account.ts';
import { openHomeMarket } from './home-market.ts';

export const payoutSchema = z.strictObject({
  credits: z.number().min(0.000001).max(1e9),
  /** Where the market's operator sends the money, in the form that the operator asks for. */
  to: z.string().trim().min(1).max(200),
});

/** Asks the market's operator for a payout, as `heliotrope ledger payout` does. @throws HelioError if it is refused */
export async function requestPayout(
  { credits, to }: z.output<typeof payoutSchema>,
  folder: string,
  timeZone: string,
): Promise<void> {
  const link = readMarketAccount(folder)?.link;
  if (link === undefined)
    throw new HelioError(
      'HELIO-1006',
      'This home has no account on a market.',
      'Offer this machine on a market first.',
    );
  const client = await openHomeMarket(link, folder);
  await client.send({ kind: 'payout', amountMicro: Math.round(MICRO * credits), to });
  // The request has succeeded. An error now would make the owner repeat it.
  await copyMarketAccount(client, link, folder, timeZone).catch(() => {});
}
