import { LIFECYCLE_G_PER_KWH } from '../accounting/intensity.ts';
import { HOUR_S, OUTLOOK_HOURS, type Outlook, outlookHour, SCENARIOS } from './outlook.ts';

/** The machines that could train a job, and how much they can train before its deadline. */

export interface Machine {
  readonly id: string;
  /** The islands that the scheduler may assign. */
  readonly islands: number;
  /** Power of one island while it trains. */
  readonly watts: number;
  readonly outlook: Outlook;
}

/** A machine that meets a job's requirements. */
export interface Fit {
  readonly machine: Machine;
  readonly tokensPerS: number;
  readonly microPerToken: number;
  /** Whether the owner's policy allows training now. */
  readonly isOpen: boolean;
  /** The probability that it does in each hour of an outlook. Undefined: always. */
  readonly chances?: ArrayLike<number> | undefined;
}

/**
 * A machine that sleeps between jobs wakes after this long to ask for work. Each wake-up costs as much energy as 40
 * minutes of sleep. Chosen on the first year of `npm run bench energy -- --only marginal`.
 */
export const SLEEP_POLL_S = 0.75 * HOUR_S;

/** Added to every kWh, as in a run's own plan, so that the efficient machine is chosen when power emits nothing. */
export const BASE_G_PER_KWH = LIFECYCLE_G_PER_KWH['solar-rooftop'];

export const kWhPerToken = ({ machine, tokensPerS }: Fit): number => machine.watts / (3.6e6 * tokensPerS);

/** The sum of an hourly rate, which is given per second, from now until `untilS`. */
export function totalUntil(perS: ArrayLike<number>, nowS: number, untilS: number): number {
  let total = 0;
  const firstS = nowS - (nowS % HOUR_S);
  for (let hour = 0, fromS = nowS; fromS < untilS; hour++) {
    const endS = Math.min(untilS, firstS + (hour + 1) * HOUR_S);
    total += perS[outlookHour(hour)]! * (endS - fromS);
    fromS = endS;
  }
  return total;
}

/** The expected time until `untilS` in which some machine is open. */
export function openSeconds(fits: readonly Fit[], nowS: number, untilS: number): number {
  if (fits.some(({ chances }) => chances === undefined)) return Math.max(0, untilS - nowS);
  const open = Array.from(
    { length: OUTLOOK_HOURS },
    (_, hour) => 1 - fits.reduce((closed, { chances }) => closed * (1 - chances![hour]!), 1),
  );
  return totalUntil(open, nowS, untilS);
}

/** The tokens per second of all islands that fit, on average over the hours in which they are open and closed. */
export const meanFleetSpeed = (fits: readonly Fit[]): number =>
  fits.reduce((sum, { machine, tokensPerS, chances }) => {
    const open = chances === undefined ? 1 : Array.from(chances).reduce((a, b) => a + b) / chances.length;
    return sum + machine.islands * tokensPerS * open;
  }, 0);

/**
 * The expected tokens per second, in each hour, of one job that trains only where a token costs less than a limit.
 *
 * @param limitOf the highest emission rate at which a machine is below that limit, g/kWh
 * @param demand the islands that all jobs want together. They share the clean machines equally.
 */
export function cleanerSpeeds(fits: readonly Fit[], limitOf: (fit: Fit) => number, demand: number): readonly number[] {
  const [islands, speeds] = [ISLANDS.fill(0), SPEEDS.fill(0)];
  for (const { rates, limit, chances, count, tokensPerS } of groupsOf(fits, limitOf))
    for (let hour = 0; hour < OUTLOOK_HOURS; hour++) {
      const open = count * (chances?.[hour] ?? 1);
      for (let at = hour * SCENARIOS, end = at + SCENARIOS; at < end; at++) {
        const added = open * Number(rates[at]! < limit);
        islands[at]! += added;
        speeds[at]! += added * tokensPerS;
      }
    }
  const expected: number[] = [];
  for (let at = 0; at < speeds.length; ) {
    let sum = 0;
    for (const end = at + SCENARIOS; at < end; at++) sum += speeds[at]! / Math.max(islands[at]!, demand);
    expected.push(sum / SCENARIOS);
  }
  return expected;
}

/** Equal machines on one grid are scanned once. */
function groupsOf(fits: readonly Fit[], limitOf: (fit: Fit) => number) {
  const groups: { rates: Float64Array; limit: number; chances: Fit['chances']; count: number; tokensPerS: number }[] =
    [];
  for (const fit of fits) {
    const { machine, chances, tokensPerS } = fit;
    const [rates, limit] = [machine.outlook.gPerKWh, limitOf(fit)];
    const same = groups.find(
      (each) =>
        each.rates === rates && each.limit === limit && each.chances === chances && each.tokensPerS === tokensPerS,
    );
    if (same !== undefined) same.count += machine.islands;
    else if (limit > 0) groups.push({ rates, limit, chances, count: machine.islands, tokensPerS });
  }
  return groups;
}

/** Scratch buffers of `cleanerSpeeds`. */
const ISLANDS = new Float64Array(OUTLOOK_HOURS * SCENARIOS);
const SPEEDS = new Float64Array(OUTLOOK_HOURS * SCENARIOS);
