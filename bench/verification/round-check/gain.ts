import {
  chanceAfter,
  chanceOfCheck,
  NEWCOMER_RELIABILITY,
  PAYMENT_HOLD,
} from '../../../src/market/core/verification-rate.ts';
import type { Random } from '../../../src/util/random.ts';
import { COST } from '../simulate.ts';

/** Simulates a cheating provider's profit under the market's spot-check rate and payment hold. */

export interface CheatingStrategy {
  /** Fraction of the honest work that the provider does when cheating. */
  readonly costs: number;
  /** Probability that a spot check detects the cheat. */
  readonly found: number;
  /**
   * Number of spot checks to pass honestly before cheating (a provider sees when it is checked). Infinity: never
   * cheats.
   */
  readonly honestFor: number;
}

/**
 * Mean profit per update, where one update pays 1. A detected provider forfeits its held payments and restarts with a
 * new key. No other penalty is modeled, not even the loss of a reputation's price premium.
 * @param rate spot-check frequency as a multiple of the default
 */
export function gainOf(
  { costs, found, honestFor }: CheatingStrategy,
  rate: number,
  contributions: number,
  random: Random,
) {
  let [gain, held, passed, isFirst, looks] = [0, 0, 0, true, 0];
  for (let i = 0; i < contributions; i++) {
    const cheats = passed >= honestFor;
    gain -= COST * (cheats ? costs : 1);
    held++;
    const isChecked =
      rate > 0 && (isFirst || random.uniform() < rate * chanceAfter(chanceOfCheck(NEWCOMER_RELIABILITY), passed));
    isFirst = false;
    if (isChecked) looks++;
    if (isChecked && cheats && random.uniform() < found) [held, passed, isFirst] = [0, 0, true];
    else if (isChecked) passed++;
    if (held <= PAYMENT_HOLD.rounds) continue;
    held--;
    gain++;
  }
  return { gain: (gain + held) / contributions, looks: looks / contributions };
}
