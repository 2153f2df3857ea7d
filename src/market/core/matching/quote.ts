import type { Preference } from '../../../exchange/protocol/run-file/market.ts';
import type { Market } from '../model/state.ts';
import { type Hours, type OrderRequirements, overlap } from '../model/terms.ts';
import { hoursOver } from '../model/transitions.ts';
import { isLongEnoughToLease, MAX_BIDS_PER_PROVIDER } from './bidding.ts';
import { coverage, freeParts, type IslandBlock, reservedIslands } from './capacity.ts';
import { type Choosable, type Chosen, choose } from './choose.ts';
import { reliabilityOf } from './reputation.ts';
import { billedPriceMicro, fittingIn, screenAll, shortlistProviders, workPriceMicro } from './screen.ts';

/** A non-binding quote for an order's hours: the offers it would accept, their cost, and the price of more islands. */
export interface Quote extends Hours {
  /** The fraction of the requested island-hours that is available. */
  readonly filled: number;
  /** Expected tokens, weighted by forecast probability. */
  readonly tokens: number;
  readonly costMicro: number;
  /** Market depth: all matching capacity, cheapest first. */
  readonly depth: readonly Level[];
}

/** One provider's islands in one time range. */
export interface Level extends Hours {
  readonly name: string;
  readonly islands: number;
  readonly perMTokensMicro: number;
  readonly gPerKWh: number;
  readonly chance: number;
  /** The number of these islands that the order would accept. */
  readonly taken: number;
}

const DEFAULT_DURATION_S = 3_600;
/** Limits the cost of this unauthenticated request, which is quadratic in the number of levels. */
const MAX_LEVELS = 500;

export function quoteFor(market: Market, wants: OrderRequirements, nowS: number, prefer?: Preference): Quote {
  const { fromS, untilS } = wants.hours ?? { fromS: nowS, untilS: nowS + DEFAULT_DURATION_S };
  if (untilS <= nowS) throw hoursOver();
  // Exclude hours in the past.
  const hours = { fromS: Math.max(fromS, nowS), untilS };
  const { fit } = screenAll(market, wants, nowS);
  const asked = shortlistProviders(market, fit, ({ offer }) => offer.provider);
  const all = asked.flatMap(({ offer: { provider, terms }, expected }) => {
    const kept = reservedIslands(market, provider);
    // Price each window separately, as the provider's bids would.
    return fittingIn(terms, { ...wants, hours }, nowS)
      .slice(0, MAX_BIDS_PER_PROVIDER)
      .map((window): Slot => {
        const there = { fromS: Math.max(window.fromS, hours.fromS), untilS: Math.min(window.untilS, hours.untilS) };
        return {
          name: terms.name,
          provider,
          reliability: reliabilityOf(market, provider),
          hours: there,
          offered: Math.min(terms.islands, window.islands),
          kept: kept.filter((each) => overlap(each.hours, there)),
          chance: window.chance,
          tokensPerS: expected.tokensPerS,
          perMTokensMicro: Math.ceil(workPriceMicro(terms, wants, window.perHourMicro)),
          gPerKWh: window.gPerKWh,
        };
      });
  });
  const times = all
    .filter((time) => isLongEnoughToLease(time.hours, nowS) && freeAtMost(time) > 0)
    .slice(0, MAX_LEVELS);
  const taken = chosenOf(times, wants.islands, prefer);
  let [islandS, tokens, costMicro] = [0, 0, 0];
  for (const { bid, islands, hours: part } of taken) {
    const { provider, tokensPerS, chance, perMTokensMicro } = times[Number(bid)]!;
    const { fromS, untilS } = part ?? hours;
    const trained = islands * (untilS - fromS) * tokensPerS * chance;
    islandS += islands * (untilS - fromS);
    tokens += trained;
    costMicro += (trained * billedPriceMicro(market, provider, perMTokensMicro)) / 1e6;
  }
  return {
    ...hours,
    filled: islandS / (wants.islands * (hours.untilS - hours.fromS)),
    tokens: Math.round(tokens),
    costMicro: Math.ceil(costMicro),
    depth: times.map((time, i) => ({
      ...time.hours,
      name: time.name,
      islands: freeAtMost(time),
      perMTokensMicro: Math.ceil(billedPriceMicro(market, time.provider, time.perMTokensMicro)),
      gPerKWh: time.gPerKWh,
      chance: time.chance,
      taken: taken.reduce((sum, { bid, islands }) => sum + (bid === String(i) ? islands : 0), 0),
    })),
  };
}

/** One availability window of a provider. */
interface Slot extends Omit<Choosable, 'id' | 'islands'> {
  readonly provider: string;
  readonly name: string;
  readonly hours: Hours;
  readonly offered: number;
  /** The provider's islands that are already reserved, with their time ranges. */
  readonly kept: readonly IslandBlock[];
  readonly chance: number;
}

const freeAtMost = ({ offered, kept, hours }: Slot): number => offered - coverage(kept, hours).least;

/** Simulates bidding rounds until the order is filled or no free islands remain. */
function chosenOf(times: readonly Slot[], wanted: number, prefer: Preference | undefined): readonly Chosen[] {
  const taken: Chosen[] = [];
  for (;;) {
    const bids = times.flatMap((time, i) => {
      const own = taken.filter(({ bid }) => bid === String(i));
      const others = [...time.kept, ...own.map((each) => ({ ...each, hours: each.hours ?? undefined }))];
      return freeParts(time.offered, others, time.hours).map(
        ({ islands, hours = null }, part): Choosable => ({ ...time, id: `${i}/${part}`, islands, hours }),
      );
    });
    const more = choose(bids, wanted, taken, prefer);
    if (more.length === 0) return taken;
    taken.push(...more.map((each) => ({ ...each, bid: each.bid.split('/')[0]! })));
  }
}
