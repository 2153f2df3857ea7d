import {
  accountAfter,
  flowsOf,
  type HomeAccount,
  type IntervalInput,
  withMeter,
} from '../../src/energy/accounting/home-account.ts';
import type { EnergyInterval } from '../../src/energy/accounting/interval.ts';
import { recordOf } from '../../src/energy/accounting/record.ts';
import type { Home } from '../../src/energy/home/balance.ts';
import { NO_BATTERY } from '../../src/energy/home/battery.ts';

/** A grid-only site, such as a coordinator in a data center or the network. */
export const GRID_ONLY: Home = {
  battery: NO_BATTERY,
  reserveWh: 0,
  exportLimitW: Number.POSITIVE_INFINITY,
  importLimitW: Number.POSITIVE_INFINITY,
};

/**
 * Computes the attributional and the counterfactual emissions of one interval.
 *
 * Attributional: the household gets solar power first; compute's energy from each source × that source's intensity.
 * Counterfactual: grid import with compute − import without. Training on solar surplus can leave the battery emptier in
 * the evening, so an interval without compute can have counterfactual emissions.
 *
 * @throws HelioError HELIO-1010 or HELIO-1012 for out-of-range values
 */
export function accountInterval(
  home: Home,
  account: HomeAccount,
  input: IntervalInput,
): { readonly account: HomeAccount; readonly record: EnergyInterval } {
  const { startMs, endMs, average, measured, measuredBatteryWh } = input;
  const before = withMeter(account, home.battery, measuredBatteryWh, average);
  const step = { ...input.step, hours: (endMs - startMs) / 3_600_000 };
  const flows = flowsOf(home, before, measured === undefined ? { step } : { step, measured });
  const { stored, record } = recordOf(home.battery, before.stored, flows, input);
  return { account: accountAfter(flows, stored), record };
}
