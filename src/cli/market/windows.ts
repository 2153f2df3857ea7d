import { invitationTo } from '../../coordinator/run/market/invitations.ts';
import { formatCredits, parseCredits } from '../../market/core/ledger/money.ts';
import { NEWCOMER_RELIABILITY } from '../../market/core/verification-rate.ts';
import { HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import { nextTime } from '../../util/time-of-day.ts';
import { type CommandContext, print, printJson } from '../common/context.ts';
import { printMarketResult } from './ledger.ts';
import { type MarketOptions, openMarket } from './open.ts';
import { folderOfRun } from './rent.ts';

export async function windows(options: MarketOptions, context: CommandContext): Promise<number> {
  const { hours, forSale } = await (await openMarket(options, context)).windows();
  if (context.json) printJson({ hours, forSale });
  else {
    for (const { fromS, islands, expectedIslands, cheapestMicro, medianMicro, cleanestGPerKWh } of hours) {
      const price =
        cheapestMicro === null
          ? ''
          : `from ${formatCredits(cheapestMicro)} credits per hour, median ${formatCredits(medianMicro!)}; from ${Math.round(cleanestGPerKWh!)} g/kWh`;
      const expected = islands - expectedIslands < 0.05 ? '' : ` (${expectedIslands.toFixed(1)} expected)`;
      print(`${timeOf(fromS)}  ${`${count(islands, 'island')}${expected}`.padEnd(28)} ${price}`);
    }
    for (const { lease, islands, premiumMicro, hours: sold } of forSale) {
      const when = sold === null ? '' : `, ${timeOf(sold.fromS)} to ${timeOf(sold.untilS)}`;
      print(
        `for sale: the lease ${lease} of ${count(islands, 'island')}${when}, for ${formatCredits(premiumMicro)} credits`,
      );
    }
  }
  return 0;
}

export const timeOf = (atS: number): string =>
  new Intl.DateTimeFormat('en-GB', { weekday: 'short', hour: '2-digit', minute: '2-digit' }).format(1000 * atS);

export async function resell(
  lease: string,
  {
    premium,
    keep,
    from,
    ...options
  }: MarketOptions & { readonly premium: string; readonly keep?: boolean; readonly from?: string },
  context: CommandContext,
): Promise<number> {
  const isPaid = premium.startsWith('-');
  const micro = parseCredits(isPaid ? premium.slice(1) : premium);
  const premiumMicro = keep === true ? null : isPaid ? -micro : micro;
  const fromS = from === undefined ? undefined : Math.round(nextTime('--from', from, Date.now()) / 1000);
  const part = fromS === undefined ? {} : { fromS };
  await (await openMarket(options, context)).send({ kind: 'resell', lease, premiumMicro, ...part });
  const what =
    keep === true
      ? 'is no longer for sale'
      : fromS === undefined
        ? 'is for sale; it keeps training for you until it is sold'
        : `is for sale from ${timeOf(fromS)} on; you keep the hours before that`;
  return printMarketResult({ lease, premiumMicro, ...part }, `The lease ${lease} ${what}.`, context);
}

/** @param order one of this tenant's orders; default: the newest open one */
export async function takeOver(
  lease: string,
  order: string | undefined,
  options: MarketOptions,
  context: CommandContext,
): Promise<number> {
  const client = await openMarket(options, context);
  const { forSale } = await client.windows();
  const { orders } = await client.mine();
  const asking = orders.find(({ id, standing }) => (order === undefined ? standing.state === 'open' : id === order));
  if (asking === undefined)
    throw new HelioError(
      'HELIO-7005',
      order === undefined ? 'You have no open order.' : `You have no order ${order}.`,
      'Place an order first: `heliotrope market order RUN --budget CREDITS --manual`.',
    );
  const { run, id: asked } = asking;
  // An order's id is its group's id followed by a number.
  const group = asked.slice(0, asked.lastIndexOf('.'));
  const islands = forSale.find((each) => each.lease === lease)?.islands ?? 1;
  const invitation = await invitationTo(folderOfRun(run.id, context), islands, NEWCOMER_RELIABILITY);
  const id = await client.send({ kind: 'take-over', lease, group, invitation });
  return printMarketResult(
    { lease: id },
    `Taken over: ${count(islands, 'island')} will join ${run.id}. Lease ${id}.`,
    context,
  );
}
