import { type Block, freeParts } from '../handlers/coverage.ts';
import {
  type BidTerms,
  type Hours,
  type OfferTerms,
  overlap,
  type Price,
  perMTokensMicro,
  speedFor,
  type Wants,
  type Window,
} from '../terms.ts';

/** How a provider answers an order: by his own offer and rules, so that he need not be there. */

export interface BiddingRules {
  /** How long before he stops he says so. */
  readonly noticeS: number;
  /** How long a bid keeps his islands free. */
  readonly validS: number;
  /** See {@link priceOfWork}. Left out: bids have no hourly cap. */
  readonly headroom?: number | undefined;
}

/**
 * No estimate foresees a slow link, a slower island that the run waits for, or other load. With the first of these factors a provider earns its hourly
 * price down to half of the estimated throughput. The others are tried when the order's price limit refuses that.
 */
export const HEADROOMS = [2, 1.4, 1] as const;

/** Less than this is not worth a lease: an island has to load the model and catch up. */
export const SHORTEST_S = 300;
export const isWorthIt = ({ fromS, untilS }: Hours, nowS: number): boolean =>
  untilS - Math.max(fromS, nowS) >= SHORTEST_S;

/** Of one provider on one order: others want to be heard, too. */
export const MOST_OWN_BIDS = 20;

/** @param taken islands of his that somebody has @returns one for each time in which he is there for it; none where he has nothing for it now */
export function bidsOn(
  { id, wants, room }: { readonly id: string; readonly wants: Wants; readonly room: number },
  offer: OfferTerms,
  taken: readonly Block[],
  { noticeS, validS, headroom }: BiddingRules,
  nowS: number,
): readonly BidTerms[] {
  const tokensPerS = speedFor(offer, wants);
  return timesFor(offer, wants, nowS)
    .flatMap((time) =>
      freeParts(Math.min(offer.islands, time.islands), taken, time.hours)
        .filter(({ hours }) => hours === undefined || isWorthIt(hours, nowS))
        .map((part) => ({ ...time, ...part })),
    )
    .map(({ hours, islands, perHourMicro, gPerKWh, chance }) => ({
      order: id,
      islands: Math.min(room, islands),
      price: priceOfWork(perHourMicro, tokensPerS, headroom),
      tokensPerS,
      gPerKWh,
      chance,
      noticeS,
      validS,
      ...(hours === undefined ? {} : { hours }),
    }))
    .filter(({ islands }) => islands > 0)
    .slice(0, MOST_OWN_BIDS);
}

/**
 * The price of tokens that earns an hourly price.
 *
 * @param headroom the tokens earn it already at the throughput divided by this; an hourly cap keeps a faster island from costing more
 */
export const priceOfWork = (perHourMicro: number, tokensPerS: number, headroom?: number): Price => ({
  perMTokensMicro: Math.ceil(
    perMTokensMicro({ price: { perMTokensMicro: 0, perHourMicro }, tokensPerS: tokensPerS / (headroom ?? 1) }),
  ),
  perHourMicro: 0,
  ...(headroom === undefined ? {} : { maxPerHourMicro: perHourMicro }),
});

/** What an hour of one island costs at the throughput of a bid or lease. */
export const perHourMicroOf = ({ price, tokensPerS }: Pick<BidTerms, 'price' | 'tokensPerS'>): number =>
  price.perHourMicro +
  Math.min((price.perMTokensMicro * tokensPerS * 3_600) / 1e6, price.maxPerHourMicro ?? Number.POSITIVE_INFINITY);

type There = Pick<Window, 'islands' | 'perHourMicro' | 'gPerKWh' | 'chance'> & { readonly hours: Hours | undefined };

/** When he is there for an order, the soonest first: the sun's end is known before, and is no failure. */
function timesFor(offer: OfferTerms, wants: Wants, nowS: number): readonly There[] {
  const { windows, islands, perHourMicro, gPerKWh } = offer;
  const { hours: wanted, maxGPerKWh = Number.POSITIVE_INFINITY } = wants;
  if (windows.length === 0) return [{ islands, perHourMicro, gPerKWh, chance: 1, hours: wanted }];
  // Whoever names no hours wants islands now.
  const asked = wanted ?? { fromS: nowS, untilS: nowS + SHORTEST_S };
  return windows
    .filter((window) => overlap(window, asked) && window.gPerKWh <= maxGPerKWh)
    .map((window) => ({
      ...window,
      hours: {
        fromS: Math.max(window.fromS, wanted?.fromS ?? nowS),
        untilS: Math.min(window.untilS, wanted?.untilS ?? window.untilS),
      },
    }))
    .sort((a, b) => a.hours.fromS - b.hours.fromS);
}
