import { fittingIn, screen, screenAll, screeningSentences, workPriceMicro } from '../../market/core/matching/screen.ts';
import type { Market } from '../../market/core/model/state.ts';
import type { Hours, OrderRequirements } from '../../market/core/model/terms.ts';

/** Predicts when a job trains and what it costs, from the offers on the market. Pure. */

const DAY_S = 86_400;
const STEP_S = 900;
const HORIZON_S = 90 * DAY_S;
const MAX_OFFERS = 50;

/** A provider's islands in one time range. */
export interface Slot {
  /** Undefined: always. */
  readonly hours: Hours | undefined;
  /** After the provider's last window, the windows of its last day are assumed to repeat daily. */
  readonly repeats: boolean;
  readonly islands: number;
  /** The probability that the islands are available. */
  readonly chance: number;
  readonly tokensPerS: number;
  readonly perMTokensMicro: number;
  readonly watts: number;
  readonly gPerKWh: number;
}

export interface Forecast {
  /** The most that train at the same time. */
  readonly islands: number;
  readonly startsAtS: number;
  readonly endsAtS: number;
  readonly costMicro: number;
  readonly energyWh: number;
  readonly gCO2e: number;
}

/**
 * The present and later capacity that fits an order, cheapest first, and sentences on the offers that do not. A home
 * that is switched off for the night counts with the later windows that it last offered.
 */
export function supplyFor(market: Market, order: OrderRequirements, nowS: number) {
  // Without hours, screening would consider only the windows that are open now.
  const wants = { ...order, hours: order.hours ?? { fromS: nowS, untilS: nowS + HORIZON_S } };
  const screening = screenAll(market, wants, nowS);
  const absent = [...market.absentOffers.entries()].flatMap(([, offer]) => {
    const windows = offer.terms.windows.filter(({ fromS }) => fromS > nowS);
    const later = screen(market, { ...offer, terms: { ...offer.terms, windows } }, wants, nowS);
    return windows.length > 0 && later.fails.length === 0 ? [later] : [];
  });
  const fit = [...screening.fit, ...absent];
  const slots = fit.slice(0, MAX_OFFERS).flatMap(({ offer: { terms }, expected }): Slot[] => {
    const machine = { ...expected, islands: terms.islands, watts: terms.watts };
    if (terms.windows.length === 0) return [{ ...machine, hours: undefined, repeats: false, chance: 1 }];
    const windows = fittingIn(terms, wants, nowS);
    const lastS = Math.max(...windows.map(({ untilS }) => untilS));
    return windows.map(({ fromS, untilS, islands, chance, perHourMicro, gPerKWh }) => ({
      ...machine,
      hours: { fromS, untilS },
      repeats: untilS > lastS - DAY_S,
      islands: Math.min(terms.islands, islands),
      chance,
      perMTokensMicro: workPriceMicro(terms, wants, perHourMicro),
      gPerKWh,
    }));
  });
  return {
    slots: slots.sort((a, b) => a.perMTokensMicro - b.perMTokensMicro),
    sentences: screening.offers === 0 ? [] : screeningSentences(screening, order),
  };
}

function isOpen({ hours, repeats }: Slot, atS: number): boolean {
  if (hours === undefined) return true;
  const sinceS = atS - hours.fromS;
  return sinceS >= 0 && (repeats ? sinceS % DAY_S : sinceS) < hours.untilS - hours.fromS;
}

/**
 * All islands first train `aheadTokens`. The job then takes the cheapest islands at each time.
 * @param slots cheapest first
 * @returns undefined if the job does not end within 90 days
 */
export function forecastOf(
  slots: readonly Slot[],
  job: { readonly tokens: number; readonly islands: number; readonly aheadTokens: number },
  nowS: number,
): Forecast | undefined {
  let { tokens: leftTokens, aheadTokens } = job;
  let startsAtS: number | undefined;
  let [costMicro, energyWh, gCO2e, islands] = [0, 0, 0, 0];
  const speedOf = (some: readonly Slot[]): number =>
    some.reduce((sum, { islands, chance, tokensPerS }) => sum + islands * chance * tokensPerS, 0);
  for (let atS = nowS; atS < nowS + HORIZON_S && slots.length > 0; ) {
    const stepS = STEP_S - (atS % STEP_S);
    const open = slots.filter((slot) => isOpen(slot, atS));
    if (speedOf(open) === 0) {
      atS += stepS;
      continue;
    }
    if (aheadTokens > 0) {
      const waitS = Math.min(stepS, Math.ceil(aheadTokens / speedOf(open)));
      aheadTokens -= waitS * speedOf(open);
      atS += waitS;
      continue;
    }
    startsAtS ??= atS;
    let wanted = job.islands;
    const taken = open.map((slot) => {
      const islands = Math.min(wanted, slot.islands);
      wanted -= islands;
      return { ...slot, islands };
    });
    islands = Math.max(islands, job.islands - wanted);
    const neededS = leftTokens / speedOf(taken);
    const trainedS = Math.min(stepS, neededS);
    for (const { islands, chance, tokensPerS, perMTokensMicro, watts, gPerKWh } of taken) {
      const islandS = islands * chance * trainedS;
      leftTokens -= islandS * tokensPerS;
      costMicro += (islandS * tokensPerS * perMTokensMicro) / 1e6;
      energyWh += (islandS * watts) / 3_600;
      gCO2e += (islandS * watts * gPerKWh) / 3_600_000;
    }
    if (neededS <= stepS)
      return { islands, startsAtS, endsAtS: atS + trainedS, costMicro: Math.ceil(costMicro), energyWh, gCO2e };
    atS += stepS;
  }
  return undefined;
}
