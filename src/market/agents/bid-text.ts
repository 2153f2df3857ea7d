import { formatCredits } from '../core/ledger/money.ts';
import type { OfferTerms } from '../core/model/terms.ts';
import type { BidView } from '../server/schema.ts';

/** Describes a bid's price to its tenant, and why it is or is not accepted automatically. */

type Priced = Pick<BidView, 'perMTokensMicro'> & Partial<Pick<BidView, 'price'>>;

export function describeBidRate({ perMTokensMicro, price }: Priced): string {
  const tokens = `${formatCredits(Math.ceil(perMTokensMicro))} credits per million tokens`;
  const cap = price?.maxPerHourMicro;
  return cap === undefined ? tokens : `${formatCredits(cap)} credits per hour of training, at most ${tokens}`;
}

export const describeBid = (bid: Priced & Pick<BidView, 'islands' | 'gPerKWh'>): string =>
  `${bid.islands} island${bid.islands === 1 ? '' : 's'} at ${describeBidRate(bid)}, ${Math.round(bid.gPerKWh)} g/kWh`;

/** The budget must last this long. Otherwise the tenant would be in debt before the first receipts arrive. */
export const MIN_BUDGET_DURATION_S = 300;

type Sized = Priced & Pick<BidView, 'islands' | 'tokensPerS'>;

/** The smallest budget that lasts long enough at the bid's price. */
export const minBudgetMicro = ({ islands, perMTokensMicro, tokensPerS, price }: Sized): number =>
  Math.ceil(
    price?.maxPerHourMicro === undefined
      ? (MIN_BUDGET_DURATION_S * islands * perMTokensMicro * tokensPerS) / 1e6
      : (MIN_BUDGET_DURATION_S * islands * (price.maxPerHourMicro + price.perHourMicro)) / 3_600,
  );

export const isAffordable = (bid: Sized, budgetMicro: number): boolean => budgetMicro >= minBudgetMicro(bid);

export const describeLowBudget = (budgetMicro: number, neededMicro: number): string =>
  `The budget of ${formatCredits(budgetMicro)} credits is too low: it must pay for ${MIN_BUDGET_DURATION_S / 60} minutes of training, which cost ${formatCredits(neededMicro)} credits at the lowest price.`;

/** Whether the bid charges only for tokens. With a fixed hourly price, a provider could be paid for doing nothing. */
export const isPaidByWork = ({ price }: Pick<BidView, 'price'>): boolean => price.perHourMicro === 0;

/** @param accepts whether bids are accepted automatically */
export function acceptanceNote(bid: Pick<BidView, 'id' | 'price'>, accepts: boolean, isTaken: boolean): string {
  const hours = isPaidByWork(bid)
    ? ''
    : `; it also charges ${formatCredits(bid.price.perHourMicro)} credits per island-hour, even when idle`;
  if (!accepts) return `${hours}; to accept it: heliotrope market accept ${bid.id}`;
  if (isTaken) return '';
  return hours === '' ? '; not accepted, because the budget is too low for it' : `${hours}, so it is not accepted`;
}

/** `2 × rtx4090 with 25.8 GB`. */
export const describeAccelerators = ({ accelerator, acceleratorCount = 1, acceleratorMemoryGB }: OfferTerms): string =>
  `${acceleratorCount} × ${accelerator}${acceleratorMemoryGB === undefined ? '' : ` with ${acceleratorMemoryGB} GB`}`;
