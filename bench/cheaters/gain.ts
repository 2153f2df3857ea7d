import {
  chanceAfter,
  chanceOfCheck,
  NEWCOMER_RELIABILITY,
  PAYMENT_HOLD,
} from '../../src/market/core/verification-rate.ts';
import type { Random } from '../../src/util/random.ts';

/** What a provider earns who cheats, by the market's own rules of how often work is looked at and how long its pay is held. */

/** What an honest round costs its provider, of what it is paid: power and wear. */
const COST = 0.6;

export interface Way {
  /** Share of the work that he does where he cheats. */
  readonly costs: number;
  /** Chance that a check finds it. */
  readonly found: number;
  /** He is honest until so many checks have stood, which he sees from being asked; infinite: always. */
  readonly honestFor: number;
}

/**
 * Mean gain of a contribution, its pay being 1. Whoever is found out loses what is held, and begins again with a new key: nothing else is taken from him, not even the better price
 * that a reputation brings.
 *
 * @param rate how many times as often work is looked at as by default
 */
export function gainOf({ costs, found, honestFor }: Way, rate: number, contributions: number, random: Random) {
  let [gain, held, stood, isFirst, looks] = [0, 0, 0, true, 0];
  for (let i = 0; i < contributions; i++) {
    const cheats = stood >= honestFor;
    gain -= COST * (cheats ? costs : 1);
    held++;
    const looked =
      rate > 0 && (isFirst || random.uniform() < rate * chanceAfter(chanceOfCheck(NEWCOMER_RELIABILITY), stood));
    isFirst = false;
    if (looked) looks++;
    if (looked && cheats && random.uniform() < found) [held, stood, isFirst] = [0, 0, true];
    else if (looked) stood++;
    if (held <= PAYMENT_HOLD.rounds) continue;
    held--;
    gain++;
  }
  return { gain: (gain + held) / contributions, looks: looks / contributions };
}
