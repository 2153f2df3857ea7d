import { LIFECYCLE_G_PER_KWH } from '../accounting/intensity.ts';
import { HOUR_S, OUTLOOK_HOURS, type Outlook, outlookHour, SCENARIOS } from './outlook.ts';

/** Jobs, the machines that could train them, and how much they can train before a deadline. */

export interface Machine {
  readonly id: string;
  /** The islands that the scheduler may assign. */
  readonly islands: number;
  /** Power of one island while it trains. */
  readonly watts: number;
  /** Its power without a job: asleep, or idle if it cannot sleep. The machine draws that whenever the job trains. */
  readonly standbyWatts?: number;
  readonly outlook: Outlook;
  /** Equal for machines whose rates come from the same source and zone. */
  readonly grid?: string | undefined;
  /** Whether its rate is only an assumed constant, for which no job waits. */
  readonly hasNoSignal?: boolean;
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

export interface QueuedJob {
  readonly id: string;
  readonly tokensLeft: number;
  /** The job may take this many times as long as the machines' speeds suggest. */
  readonly uncertainty: number;
  /** Null: the job wants a machine at once, whatever it emits. */
  readonly deadlineS: number | null;
  /** The job waits for cleaner hours only if they end it by this time, which may leave room for jobs behind it. */
  readonly finishByS: number;
  /** The job trains only if it has this many islands, such as a learner and a rollout island. */
  readonly minIslands: number;
  readonly maxIslands: number;
  /** False if a move would lose the job's optimizer state. It then keeps its islands, except stateless ones. */
  readonly mayMove: boolean;
  /** The critical batch size, in islands (`schedule/returns.ts`). */
  readonly criticalIslands: number;
  /** The remaining budget divided by the remaining tokens. */
  readonly maxMicroPerToken: number;
  /** Without a deadline, best first. Jobs with equal requirements should share one array, which saves computation. */
  readonly fits: readonly Fit[];
  /** Machines that may not work. The job uses them only while no other is free. */
  readonly suspects?: ReadonlySet<string>;
  /** Whether the limits on running jobs allow this one, given the IDs of the jobs that have islands. */
  readonly mayStart?: ((placed: ReadonlySet<string>) => boolean) | undefined;
  /** The islands that the job has now. A stateless one, such as a rollout island, can be replaced without a hand-over. */
  readonly holds: readonly {
    readonly machine: string;
    readonly sinceS: number;
    readonly isStateless?: boolean;
    /** Whether the island has loaded the model and trains. */
    readonly isWorking?: boolean;
  }[];
  /** The machines that have the job's base model. */
  readonly cached: ReadonlySet<string>;
  /** The energy to download the base model, and to move the job to a machine that has it. */
  readonly downloadWh: number;
  readonly handOverWh: number;
  /** The energy to pause, and to resume on the same machine. Undefined if the job cannot pause in place. */
  readonly resumeWh?: number | undefined;
  /** The machine that keeps the job's state, and whether it sleeps. */
  readonly pausedOn?: string | undefined;
  readonly isStateAsleep?: boolean;
  /** Since when every decision for this job has been `isDenied`. */
  readonly deniedSinceS: number | null;
}

export const isSuspect = ({ suspects }: QueuedJob, { machine }: Fit): boolean => suspects?.has(machine.id) === true;

export const isHeld = ({ holds }: QueuedJob, { machine }: Fit): boolean =>
  holds.some((hold) => hold.machine === machine.id);

/**
 * Without a plan, a machine that sleeps between jobs wakes after this long to ask for work. Each wake-up costs as much energy as 40
 * minutes of sleep. Chosen on the first year of `npm run bench energy -- --only marginal`.
 */
export const SLEEP_POLL_S = 0.75 * HOUR_S;

/** Added to every kWh, as in a run's own plan, so that the efficient machine is chosen when power emits nothing. */
export const BASE_G_PER_KWH = LIFECYCLE_G_PER_KWH['solar-rooftop'];

export const kWhPerToken = ({ machine, tokensPerS }: Fit): number => machine.watts / (3.6e6 * tokensPerS);

/** At most this share of a machine's power counts as standby, so that a false claim cannot make its tokens free. */
const MAX_STANDBY_SHARE = 0.5;

/** The energy that training adds to what the machine uses anyway. Only this part can move to another hour. */
export const addedKWhPerToken = (fit: Fit): number =>
  kWhPerToken(fit) * (1 - Math.min(MAX_STANDBY_SHARE, (fit.machine.standbyWatts ?? 0) / fit.machine.watts));

/** The sum of an hourly rate, which is given per second, from now until `untilS`. */
export function integrateHourlyRate(perS: ArrayLike<number>, nowS: number, untilS: number): number {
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
  return integrateHourlyRate(open, nowS, untilS);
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
 * @param doubt the discount on an hour that is cleaner in hardly any scenario. One that is cleaner in all counts fully.
 */
export function cleanerSpeeds(
  fits: readonly Fit[],
  limitOf: (fit: Fit) => number,
  demand: number,
  doubt = 0,
): readonly number[] {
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
  for (let at = 0; at < speeds.length;) {
    let sum = 0;
    let misses = 0;
    for (const end = at + SCENARIOS; at < end; at++) {
      sum += speeds[at]! / Math.max(islands[at]!, demand);
      misses += Number(islands[at] === 0);
    }
    expected.push((sum / SCENARIOS) * (1 - (doubt * misses) / SCENARIOS));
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
