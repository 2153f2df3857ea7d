import { formatCredits } from '../ledger/money.ts';
import type { BidView } from '../server/schema.ts';

/** What a bid comes to for its tenant, and what is done with it. */

type Priced = Pick<BidView, 'perMTokensMicro'> & Partial<Pick<BidView, 'price'>>;

export function rateOf({ perMTokensMicro, price }: Priced): string {
  const tokens = `${formatCredits(Math.ceil(perMTokensMicro))} credits for a million tokens`;
  const cap = price?.maxPerHourMicro;
  return cap === undefined ? tokens : `${formatCredits(cap)} credits an hour of training, at most ${tokens}`;
}

export const priceOf = (bid: Priced & Pick<BidView, 'islands' | 'gPerKWh'>): string =>
  `${bid.islands} island${bid.islands === 1 ? '' : 's'} at ${rateOf(bid)}, ${Math.round(bid.gPerKWh)} g/kWh`;

/** At a price that uses up the budget sooner, the tenant would owe more before the first receipts are there. */
const LEAST_S = 300;

/** Whether a budget lasts long enough with the islands of a bid. */
export const isAffordable = (
  { islands, perMTokensMicro, tokensPerS, price }: Priced & Pick<BidView, 'islands' | 'tokensPerS'>,
  budgetMicro: number,
): boolean =>
  price?.maxPerHourMicro === undefined
    ? 1e6 * budgetMicro >= LEAST_S * islands * perMTokensMicro * tokensPerS
    : 3_600 * budgetMicro >= LEAST_S * islands * (price.maxPerHourMicro + price.perHourMicro);

/** Whether nothing is paid but work: whoever is paid by the hour may say that he is fast, and do nothing. */
export const isPaidByWork = ({ price }: Pick<BidView, 'price'>): boolean => price.perHourMicro === 0;

/** @param accepts whether bids are taken by themselves */
export function takenHow(bid: Pick<BidView, 'id' | 'price'>, accepts: boolean, isTaken: boolean): string {
  const hours = isPaidByWork(bid)
    ? ''
    : `; ${formatCredits(bid.price.perHourMicro)} credits an hour of each island are due also where it does nothing`;
  if (!accepts) return `${hours}; to take it: heliotrope market accept ${bid.id}`;
  if (isTaken) return '';
  return hours === ''
    ? `; it is not taken, as the budget would last less than ${LEAST_S / 60} minutes`
    : `${hours}, and so it is not taken`;
}
