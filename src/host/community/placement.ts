import { WAITING_TEXT } from '../../api/schemas/quote-text.ts';
import type { Emissions } from '../../energy/accounting/emissions.ts';
import { type Comparison, comparisonOf, type Footprint } from '../../energy/queue/footprint.ts';
import type { Decision, Reason } from '../../energy/queue/place-jobs.ts';
import { TUNING } from '../../energy/queue/tuning.ts';
import { count, integer } from '../../util/format.ts';
import type { Placeable } from '../new-run/placeable.ts';
import type { WaitingBasis } from './offer-signal.ts';

/** The stored decisions of the scheduler for a job, and their descriptions. */

export interface JobPlacement {
  /** One entry per island. */
  readonly islands: readonly { readonly provider: string; readonly sinceS: number }[];
  /** A `Reason` of `placeJobs`, or why the job could not be placed at all. */
  readonly reason: string;
  readonly what: string;
  /** When a waiting job is expected to continue. */
  readonly nextS: number | null;
  /** The provider that keeps the state of a paused job, until the job trains again. */
  readonly pausedOn?: string | undefined;
  /** Kept until the job trains again. */
  readonly lastCrash?: JobCrash | undefined;
}

export interface JobCrash {
  readonly lease: string;
  /** The job's merged step at the time. */
  readonly step: number;
  readonly what: string;
}

/** The fields of a `JobRecord` for scheduling. Records of earlier versions have none of them. */
export interface Scheduling {
  /** Whether the tenant gave the deadline. */
  readonly hasDeadline?: boolean;
  /** The zone of `market.hours`; by default the server's. */
  readonly timeZone?: string | undefined;
  /** Whether the run is paused, because the job cannot train now and another needs its place on the server. */
  readonly isParked?: boolean;
  /** Set if the job is scheduled by emissions. */
  readonly placeable?: Placeable;
  readonly placement?: JobPlacement | undefined;
  readonly footprint?: Footprint;
  /** In reinforcement learning: the providers that have only rollout islands, and so can be replaced at any time. */
  readonly rolloutProviders?: readonly string[] | undefined;
  /** The energy of the job's coordinator and traffic. */
  readonly overheadWh?: number;
  /** Whether the job had ended before, or got its deadline after it started. One machine that starts at once is then no fair comparison. */
  readonly wasExtended?: boolean;
}

export const providersOf = ({ placement }: Scheduling): string[] =>
  placement?.islands.map(({ provider }) => provider) ?? [];

export function comparisonFor(
  job: Scheduling & { readonly progress?: { readonly emissions?: Emissions | undefined } },
): Comparison | null {
  const { footprint, overheadWh = 0, wasExtended, progress } = job;
  return footprint === undefined || wasExtended === true
    ? null
    : comparisonOf(footprint, overheadWh, progress?.emissions);
}

export interface DeadlineScheduling {
  readonly placeable?: Placeable;
  /** Says how the job is run. */
  readonly notice?: string;
}

/** A deadline changes when and where a job trains, never what it trains. */
export function deadlineSchedulingOf(
  placeable: Placeable | string,
  basis?: WaitingBasis,
  isShort = false,
): DeadlineScheduling {
  if (typeof placeable === 'string')
    return { notice: `The job starts as soon as it can, and is not scheduled by emissions: ${placeable}.` };
  const { minIslands, maxIslands, handsOver } = placeable;
  const more = maxIslands > minIslands ? `, or on up to ${maxIslands} if the deadline needs them` : '';
  if (basis === 'none') return { placeable, notice: `The job trains on ${count(minIslands, 'machine')}${more}.` };
  if (isShort)
    return {
      placeable,
      notice: `This job needs at most ${TUNING.minStayS / 60} minutes, so it does not wait for cleaner hours.`,
    };
  const when = handsOver
    ? 'trains in the cleanest hours before its deadline,'
    : 'waits for a clean hour, then moves its rollouts to the cleanest machines, and trains';
  // The job's log gets this notice before any machine's signal is known.
  const unless = basis === undefined ? ' If waiting would buy nothing, it starts at once.' : '';
  return { placeable, notice: `The job ${when} on ${count(minIslands, 'machine')}${more}.${unless}` };
}

const WHY: Readonly<Record<Reason, string>> = {
  'at-once': 'it starts as soon as it can',
  cleanest: 'too few cleaner hours are expected before the deadline',
  deadline: 'the deadline leaves no time to wait',
  queue: 'the queue is too long for it to wait',
  overdue: 'it has waited for six hours, so it is its turn',
  stays: 'a move would cost more than it saves',
  'nearly-done': 'too little work is left to gain from waiting',
  'cleaner-later': 'enough cleaner hours are expected before the deadline',
  asleep: 'the machine on which it has paused is asleep',
  busy: 'other jobs have the machines that fit it',
  closed: 'every machine that fits it is asleep, offline or paused by its owner',
};

/** These reasons compare hours, which are all alike without a signal. */
const BY_RATE: readonly Reason[] = ['cleanest', 'cleaner-later', 'nearly-done'];
const NO_RATE = {
  price: 'It is scheduled by electricity prices and solar surplus.',
  solar: 'It is scheduled by solar surplus alone.',
};

/** @param named the basis of the machines in the decision @param all that of all machines that fit the job */
export function explain(
  { islands, reason, declinedGPerKWh }: Decision,
  named: WaitingBasis,
  all: WaitingBasis,
): string {
  const machines = count(islands.length, 'machine');
  if (reason === 'at-once' && islands.length > 0) return `The job is assigned to ${machines}.`;
  const what = islands.length === 0 ? 'The job waits' : `The job trains on ${machines}`;
  if (all === 'none') return `${what}${BY_RATE.includes(reason) ? '' : `: ${WHY[reason]}`}. ${WAITING_TEXT.none}`;
  if (all === 'price' || all === 'solar') return `${what}: ${WHY[reason]}. ${NO_RATE[all]}`;
  // These machines are scheduled by a stand-in, which must not be shown as a rate.
  if (named === 'price' || named === 'solar' || named === 'none') return `${what}: ${WHY[reason]}.`;
  const rate = (gPerKWh: number): string => `${integer(gPerKWh)} gCO2e/kWh (${named})`;
  if (islands.length === 0)
    return `${what}: ${WHY[reason]}.${declinedGPerKWh === undefined ? '' : ` The best free machine is at ${rate(declinedGPerKWh)}.`}`;
  const mean = islands.reduce((sum, { machine }) => sum + machine.outlook.nowGPerKWh, 0) / islands.length;
  return `${what} at ${rate(mean)}: ${WHY[reason]}.`;
}
