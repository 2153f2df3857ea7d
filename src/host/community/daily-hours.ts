import type { Hours } from '../../market/core/model/terms.ts';
import { type InstantsOf, instantsIn } from '../../util/formats/time-zones.ts';
import type { JobRecord } from './job-record.ts';

const DAY_S = 86_400;
export const SERVER_ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;

export const ALWAYS: Hours = { fromS: 0, untilS: Number.POSITIVE_INFINITY };

/** By time zone in lower case. `Intl` is too slow to ask in every round of decisions. */
const clocks = new Map<string, InstantsOf>();

type Timed = Pick<JobRecord, 'plan' | 'timeZone'>;

export const hoursText = ({ plan, timeZone = SERVER_ZONE }: Timed): string => `${plan!.market!.hours} (${timeZone})`;

/** The times in which a job may train, in the days around `nowS`: its `market.hours` in its time zone. */
export function hoursOfJob({ plan, timeZone = SERVER_ZONE }: Timed, nowS: number): readonly Hours[] {
  const clock = plan!.market?.hours?.split(/[-:]/).map(Number);
  if (clock === undefined) return [ALWAYS];
  const [beginS, endS] = [3_600 * clock[0]! + 60 * clock[1]!, 3_600 * clock[2]! + 60 * clock[3]!];
  const instantsOf = clocks.get(timeZone.toLowerCase()) ?? instantsIn(timeZone);
  clocks.set(timeZone.toLowerCase(), instantsOf);
  // A time that daylight saving skips means the hour after it.
  const instantS = (wallS: number): number =>
    (instantsOf(1000 * wallS)[0] ?? instantsOf(1000 * (wallS + 3_600))[0]!) / 1000;
  return [-2, -1, 0, 1, 2].map((day) => {
    const midnightS = (Math.floor(nowS / DAY_S) + day) * DAY_S;
    return { fromS: instantS(midnightS + beginS), untilS: instantS(midnightS + endS + (endS > beginS ? 0 : DAY_S)) };
  });
}

/** The range that contains `atS`, or else the next one. The ranges of the last day are assumed to repeat daily. */
export function rangeAt<Range extends Hours>(ranges: readonly Range[], atS: number): Range | undefined {
  const lastS = Math.max(...ranges.map(({ untilS }) => untilS));
  const shiftS = atS < lastS ? 0 : DAY_S * (1 + Math.floor((atS - lastS) / DAY_S));
  const [range] = ranges.filter(({ untilS }) => atS < untilS + shiftS).sort((a, b) => a.fromS - b.fromS);
  return range && { ...range, fromS: range.fromS + shiftS, untilS: range.untilS + shiftS };
}

/** Whether a job's `market.hours` miss all the announced windows of the machines that fit it. */
export function missesAllWindows(
  job: Timed,
  fits: readonly { readonly windows: readonly Hours[] }[],
  nowS: number,
): boolean {
  if (job.plan!.market?.hours === undefined) return false;
  const hours = hoursOfJob(job, nowS);
  const ahead = [0, 1, 2].map((day) => rangeAt(hours, nowS + day * DAY_S)!);
  const overlaps = (window: Hours): boolean =>
    ahead.some(({ fromS, untilS }) => fromS < window.untilS && window.fromS < untilS);
  // A machine without windows is offline, and may return at any time.
  return fits.length > 0 && fits.every(({ windows }) => windows.length > 0 && !windows.some(overlaps));
}

export const missedHoursText = (job: Timed): string =>
  `No machine that fits the job is offered in its hours, ${hoursText(job)}. Submit it with other market.hours, or with none.`;
