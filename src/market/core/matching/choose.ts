import type { Preference } from '../../../exchange/protocol/run-file/market.ts';
import type { Hours } from '../model/terms.ts';
import { MIN_LEASE_S } from './bidding.ts';
import { coverage } from './capacity.ts';

/** Automatic selection of bids for a tenant. */

export interface Choosable {
  readonly id: string;
  readonly islands: number;
  readonly perMTokensMicro: number;
  readonly tokensPerS: number;
  readonly reliability: number;
  readonly gPerKWh: number;
  readonly hours: Hours | null;
}
export interface Chosen {
  readonly bid: string;
  readonly islands: number;
  /** The time range accepted from the bid; null for all of the hours that it offers. */
  readonly hours: Hours | null;
}
interface Taken {
  readonly islands: number;
  readonly hours: Hours | undefined;
}

const riskAdjustedPrice = ({ perMTokensMicro, reliability }: Choosable): number =>
  perMTokensMicro / Math.max(reliability, 0.01);

/** Lower ranks first. Ties are broken by price. */
const RANKS: Readonly<Record<Preference, (bid: Choosable) => number>> = {
  price: riskAdjustedPrice,
  carbon: ({ gPerKWh }) => gPerKWh,
  reliability: ({ reliability }) => -reliability,
  speed: ({ tokensPerS }) => -tokensPerS,
};

/**
 * Greedily accepts bids, best first, until the order is filled in every hour. A bid may be accepted for only the hours
 * that are still missing. Prices are divided by reliability, because a broken lease costs the tenant time.
 *
 * @param wanted the number of islands
 * @param leased the order's existing leases
 */
export function choose(
  bids: readonly Choosable[],
  wanted: number,
  leased: readonly { readonly islands: number; readonly hours: Hours | null }[],
  prefer: Preference = 'price',
): readonly Chosen[] {
  const rank = RANKS[prefer];
  const ranked = bids.toSorted(
    (a, b) => rank(a) - rank(b) || riskAdjustedPrice(a) - riskAdjustedPrice(b) || a.gPerKWh - b.gPerKWh,
  );
  const taken: Taken[] = leased.map(({ islands, hours }) => ({ islands, hours: hours ?? undefined }));
  const chosen: Chosen[] = [];
  for (const { id, hours, islands: offered } of ranked) {
    const part =
      hours === null
        ? { islands: Math.min(offered, wanted - coverage(taken, undefined).most), hours: undefined }
        : missingPart(taken, wanted, offered, hours);
    if (part === undefined || part.islands < 1) continue;
    chosen.push({ bid: id, islands: part.islands, hours: part.hours ?? null });
    taken.push(part);
  }
  return chosen;
}

/** The contiguous part of a bid's hours that fills the most missing island-seconds. */
function missingPart(taken: readonly Taken[], wanted: number, offered: number, hours: Hours): Taken | undefined {
  const ends = taken.flatMap((each) => (each.hours === undefined ? [] : [each.hours.fromS, each.hours.untilS]));
  const inside = ends.filter((atS) => atS > hours.fromS && atS < hours.untilS);
  const cuts = [...new Set([hours.fromS, ...inside, hours.untilS])].sort((a, b) => a - b);
  const room = cuts
    .slice(0, -1)
    .map((fromS, i) => Math.min(offered, wanted - coverage(taken, { fromS, untilS: cuts[i + 1]! }).most));
  let best: Taken | undefined;
  let bestIslandS = 0;
  for (let from = 0; from < room.length; from++) {
    let islands = offered;
    for (let until = from; until < room.length; until++) {
      islands = Math.min(islands, room[until]!);
      const part = { fromS: cuts[from]!, untilS: cuts[until + 1]! };
      const lengthS = part.untilS - part.fromS;
      if (lengthS < MIN_LEASE_S || islands * lengthS <= bestIslandS) continue;
      bestIslandS = islands * lengthS;
      best = { islands, hours: part };
    }
  }
  return best;
}
