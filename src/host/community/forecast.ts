import { HOUR_S, meanRate, OUTLOOK_HOURS, outlookHour, SCENARIOS } from '../../energy/queue/outlook.ts';
import { placeJobs, type QueuedJob, uncertaintyOf } from '../../energy/queue/place-jobs.ts';
import type { Hours } from '../../market/core/model/terms.ts';
import { rangeAt } from './daily-hours.ts';
import type { OfferFit } from './fleet.ts';
import { locationBasedRate } from './offer-signal.ts';

/** Predicts when jobs train and what they cost, by running `placeJobs` ahead in time, on the mean emission rates. Pure. */

const HORIZON_S = 90 * 86_400;
/** Windows are followed to this share of the time ahead, which bounds the number of steps. */
const RESOLUTION = 0.005;

export interface ForecastJob extends QueuedJob {
  readonly fits: readonly OfferFit[];
  readonly hours: readonly Hours[];
  /** When the server stops the job, finished or not. */
  readonly stopsAtS: number;
  readonly isQuoted: boolean;
}

export interface WorkShare {
  readonly fit: OfferFit;
  readonly tokens: number;
  readonly costMicro: number;
}

export interface Forecast {
  readonly startsAtS: number;
  readonly endsAtS: number;
  /** The most islands at one time. */
  readonly islands: number;
  readonly costMicro: number;
  /** The work that each machine trains and bills. */
  readonly shares: readonly WorkShare[];
  readonly energyWh: number;
  readonly gCO2e: number;
  /** The machine on which the job starts. */
  readonly first: OfferFit;
  /** The emissions at the intensity of the machines' own power, as a run's report counts them. */
  readonly attributionalG: number;
  /** Whether every machine that trains has a marginal rate. */
  readonly isMarginal: boolean;
}

/** A machine as the scheduler sees it in a later hour, if the rates turn out as their mean. */
function laterViewsOf(fit: OfferFit): (hour: number) => OfferFit {
  const { machine, chances } = fit;
  const hours = Array.from({ length: 2 * OUTLOOK_HOURS }, (_, hour) => outlookHour(hour));
  const rates = new Float64Array(hours.length * SCENARIOS);
  for (const [at, hour] of hours.entries())
    rates.fill(meanRate(machine.outlook, hour), at * SCENARIOS, (at + 1) * SCENARIOS);
  const open = chances && Float64Array.from(hours, (hour) => chances[hour]!);
  return (hour) => {
    const gPerKWh = rates.subarray(hour * SCENARIOS, (hour + OUTLOOK_HOURS) * SCENARIOS);
    const outlook = { ...machine.outlook, nowGPerKWh: gPerKWh[0]!, gPerKWh };
    return { ...fit, machine: { ...machine, outlook }, chances: open?.subarray(hour, hour + OUTLOOK_HOURS) };
  };
}

/**
 * @param queue if a job has a deadline, all jobs must share their `fits`
 * @param span when the jobs may train
 * @param load as for `placeJobs`
 * @returns the total of the quoted jobs; undefined unless they end within the span
 */
export function forecastOf(
  queue: readonly ForecastJob[],
  nowS: number,
  span: Hours = { fromS: nowS, untilS: nowS + HORIZON_S },
  load = 0,
): Forecast | undefined {
  const views = queue.find(({ deadlineS }) => deadlineS !== null)?.fits.map(laterViewsOf);
  const hourOf = (atS: number): number => outlookHour(Math.floor(atS / HOUR_S) - Math.floor(nowS / HOUR_S));
  const outlooks = new Map(
    queue.flatMap(({ fits }) => (views ? fits : [])).map(({ machine }) => [machine.id, machine.outlook]),
  );
  const total = { islands: 0, costMicro: 0, energyWh: 0, gCO2e: 0, attributionalG: 0, isMarginal: true };
  const shares = new Map<string, WorkShare>();
  let start: Pick<Forecast, 'startsAtS' | 'first'> | undefined;
  let jobs = queue.map((job) => ({ ...job, deniedSinceS: null, isStateAsleep: false, trainedS: 0 }));
  for (let atS = span.fromS; atS < span.untilS;) {
    const minUntilS = atS + RESOLUTION * (atS - nowS);
    // A job with a deadline decides again whenever the rates change.
    const nextHourS = HOUR_S * (Math.floor(minUntilS / HOUR_S) + 1);
    let untilS = views === undefined ? span.untilS : Math.min(span.untilS, nextHourS);
    /** The range that is open now. The step ends when that changes. */
    const current = <Range extends Hours>(ranges: readonly Range[]): Range | undefined => {
      const range = rangeAt(ranges, atS);
      if (range === undefined) return undefined;
      untilS = Math.min(untilS, Math.max(range.fromS > atS ? range.fromS : range.untilS, minUntilS));
      return range.fromS > atS ? undefined : range;
    };
    const opened = (known: OfferFit, i: number): OfferFit[] => {
      const [fit, window] = [views?.[i]?.(hourOf(atS)) ?? known, current(known.windows)];
      if (window) return [{ ...fit, isOpen: true, microPerToken: window.microPerToken, windows: [window] }];
      // A job with a deadline may wait for a closed machine.
      return views === undefined ? [] : [{ ...fit, isOpen: false }];
    };
    const open = new Map([...new Set(jobs.map(({ fits }) => fits))].map((fits) => [fits, fits.flatMap(opened)]));
    const decisions = placeJobs(
      jobs.map((job) => ({ ...job, fits: current(job.hours) ? open.get(job.fits)! : [] })),
      atS,
      load,
    );
    const islandsOf = ({ id }: QueuedJob) => decisions.get(id)!.islands as readonly OfferFit[];
    const speedOf = (job: QueuedJob): number =>
      islandsOf(job).reduce((sum, fit) => sum + fit.tokensPerS * fit.windows[0]!.chance, 0);
    const endOf = (job: ForecastJob): number =>
      Math.max(atS, Math.min(job.stopsAtS, atS + job.tokensLeft / speedOf(job)));
    untilS = Math.min(untilS, ...jobs.map(endOf));
    const quoted = jobs.filter(({ isQuoted }) => isQuoted).flatMap(islandsOf);
    total.islands = Math.max(total.islands, quoted.length);
    for (const fit of quoted) {
      total.isMarginal &&= fit.machine.isMarginal;
      start ??= { startsAtS: atS, first: fit };
      for (let hour = Math.floor(atS / HOUR_S); hour * HOUR_S < untilS; hour++) {
        const { chance, gPerKWh } = fit.windows[0]!;
        const seconds = chance * (Math.min(untilS, (hour + 1) * HOUR_S) - Math.max(atS, hour * HOUR_S));
        const wh = (seconds * fit.machine.watts) / HOUR_S;
        const [tokens, before] = [seconds * fit.tokensPerS, shares.get(fit.machine.id)];
        total.costMicro += tokens * fit.microPerToken;
        shares.set(fit.machine.id, {
          fit,
          tokens: (before?.tokens ?? 0) + tokens,
          costMicro: (before?.costMicro ?? 0) + tokens * fit.microPerToken,
        });
        total.energyWh += wh;
        total.gCO2e +=
          (wh * meanRate(outlooks.get(fit.machine.id) ?? fit.machine.outlook, hourOf(hour * HOUR_S))) / 1000;
        // The window may repeat an offered one on a later day.
        const terms = { ...fit.machine.offer.terms, windows: [], gPerKWh };
        total.attributionalG += (wh * locationBasedRate({ terms }, hour * HOUR_S)) / 1000;
      }
    }
    jobs = jobs
      .filter((job) => endOf(job) > untilS)
      .map((job) => {
        const trainedS = job.trainedS + (speedOf(job) > 0 ? untilS - atS : 0);
        const sinceOf = (id: string): number => job.holds.find(({ machine }) => machine === id)?.sinceS ?? atS;
        return {
          ...job,
          trainedS,
          uncertainty: Math.min(job.uncertainty, uncertaintyOf(trainedS)),
          tokensLeft: job.tokensLeft - (untilS - atS) * speedOf(job),
          holds: islandsOf(job).map(({ machine: { id } }) => ({ machine: id, sinceS: sinceOf(id) })),
        };
      });
    if (!jobs.some(({ isQuoted }) => isQuoted))
      return (
        start && {
          ...total,
          ...start,
          shares: [...shares.values()],
          endsAtS: untilS,
          costMicro: Math.round(total.costMicro) || Math.ceil(total.costMicro),
        }
      );
    atS = untilS;
  }
  return undefined;
}
