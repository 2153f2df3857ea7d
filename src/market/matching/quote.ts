import type { Preference } from '../../protocol/run-file-market.ts';
import { hoursOver } from '../handlers/context.ts';
import { type Block, coverage, freeParts } from '../handlers/coverage.ts';
import { takenOf } from '../handlers/ends.ts';
import { reliabilityOf } from '../handlers/reputation.ts';
import type { Market } from '../state.ts';
import { type Hours, overlap, type Wants } from '../terms.ts';
import { isWorthIt, MOST_OWN_BIDS } from './bidding.ts';
import { type Choosable, type Chosen, choose } from './choose.ts';
import { fittingIn, mostWorth, screenAll, workPriceMicro } from './screen.ts';

/** What an order would have now for exactly its hours: who would be taken, what that costs, and what more islands would. Nobody is asked, and nothing is kept free. */
export interface Quote extends Hours {
  /** Of the islands that are wanted in all of these hours, the share that can be had. */
  readonly filled: number;
  /** As forecasts have it. */
  readonly tokens: number;
  readonly costMicro: number;
  /** All that fits, from the cheapest on: what the next island costs. */
  readonly depth: readonly Level[];
}

/** Islands of one provider for some of the hours. */
export interface Level extends Hours {
  readonly name: string;
  readonly islands: number;
  readonly perMTokensMicro: number;
  readonly gPerKWh: number;
  readonly chance: number;
  /** Of its islands, those that the order would take. */
  readonly taken: number;
}

/** Of an order that names no hours. */
const USUAL_S = 3_600;
/** Anybody may ask, and twice as many take four times as long. */
const MOST_LEVELS = 500;

export function quoteFor(market: Market, wants: Wants, nowS: number, prefer?: Preference): Quote {
  const { fromS, untilS } = wants.hours ?? { fromS: nowS, untilS: nowS + USUAL_S };
  if (untilS <= nowS) throw hoursOver();
  // What is over of them is nobody's any more.
  const hours = { fromS: Math.max(fromS, nowS), untilS };
  const { fit } = screenAll(market, wants, nowS);
  const asked = mostWorth(market, fit, ({ offer }) => offer.provider);
  const all = asked.flatMap(({ offer: { provider, terms }, expected }) => {
    const kept = takenOf(market, provider);
    // As he would bid: for each of his times by its own price.
    return fittingIn(terms, { ...wants, hours }, nowS)
      .slice(0, MOST_OWN_BIDS)
      .map((window): Time => {
        const there = { fromS: Math.max(window.fromS, hours.fromS), untilS: Math.min(window.untilS, hours.untilS) };
        return {
          name: terms.name,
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
  const times = all.filter((time) => isWorthIt(time.hours, nowS) && freeAtMost(time) > 0).slice(0, MOST_LEVELS);
  const taken = chosenOf(times, wants.islands, prefer);
  let [islandS, tokens, costMicro] = [0, 0, 0];
  for (const { bid, islands, hours: part } of taken) {
    const { tokensPerS, chance, perMTokensMicro } = times[Number(bid)]!;
    const { fromS, untilS } = part ?? hours;
    const trained = islands * (untilS - fromS) * tokensPerS * chance;
    islandS += islands * (untilS - fromS);
    tokens += trained;
    costMicro += (trained * perMTokensMicro) / 1e6;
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
      perMTokensMicro: time.perMTokensMicro,
      gPerKWh: time.gPerKWh,
      chance: time.chance,
      taken: taken.reduce((sum, { bid, islands }) => sum + (bid === String(i) ? islands : 0), 0),
    })),
  };
}

/** One time in which a provider is there for the order. */
interface Time extends Omit<Choosable, 'id' | 'islands'> {
  readonly name: string;
  readonly hours: Hours;
  readonly offered: number;
  /** Of his islands, those that others have. */
  readonly kept: readonly Block[];
  readonly chance: number;
}

const freeAtMost = ({ offered, kept, hours }: Time): number => offered - coverage(kept, hours).least;

/** Whoever has islands that were not taken bids again, until the order has all. */
function chosenOf(times: readonly Time[], wanted: number, prefer: Preference | undefined): readonly Chosen[] {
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
