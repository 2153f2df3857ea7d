import { type Estimate, meanRate } from '../../energy/queue/estimate.ts';
import { HOUR_S, outlookHour } from '../../energy/queue/outlook.ts';
import { placeJobs, type QueuedJob } from '../../energy/queue/place-jobs.ts';
import type { Hours } from '../../market/core/model/terms.ts';
import { rangeAt } from './daily-hours.ts';
import type { OfferFit } from './fleet.ts';

/** Predicts when jobs train and what they cost, by running `placeJobs` ahead in time. No job waits for clean hours. Pure. */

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

export interface Forecast extends Estimate {
  /** The machine on which the job starts. */
  readonly first: OfferFit;
  /** The emissions at the intensity of the machines' own power, as a run's report counts them. */
  readonly attributionalG: number;
}

/** @returns the total of the quoted jobs; undefined unless they end within 90 days */
export function forecastOf(queue: readonly ForecastJob[], nowS: number): Forecast | undefined {
  const total = { islands: 0, costMicro: 0, energyWh: 0, gCO2e: 0, attributionalG: 0 };
  let start: Pick<Forecast, 'startsAtS' | 'first'> | undefined;
  let jobs = queue.map((job) => ({ ...job, deadlineS: null, deniedSinceS: null }));
  for (let atS = nowS; atS < nowS + HORIZON_S; ) {
    let untilS = nowS + HORIZON_S;
    /** The range that is open now. The step ends when that changes. */
    const current = <Range extends Hours>(ranges: readonly Range[]): Range | undefined => {
      const range = rangeAt(ranges, atS);
      if (range === undefined) return undefined;
      untilS = Math.min(
        untilS,
        Math.max(range.fromS > atS ? range.fromS : range.untilS, atS + RESOLUTION * (atS - nowS)),
      );
      return range.fromS > atS ? undefined : range;
    };
    const opened = (fit: OfferFit): OfferFit[] => {
      const window = current(fit.windows);
      return window ? [{ ...fit, isOpen: true, microPerToken: window.microPerToken, windows: [window] }] : [];
    };
    const open = new Map([...new Set(jobs.map(({ fits }) => fits))].map((fits) => [fits, fits.flatMap(opened)]));
    const decisions = placeJobs(
      jobs.map((job) => ({ ...job, fits: current(job.hours) ? open.get(job.fits)! : [] })),
      atS,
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
      start ??= { startsAtS: atS, first: fit };
      for (let hour = Math.floor(atS / HOUR_S); hour * HOUR_S < untilS; hour++) {
        const { chance, gPerKWh } = fit.windows[0]!;
        const seconds = chance * (Math.min(untilS, (hour + 1) * HOUR_S) - Math.max(atS, hour * HOUR_S));
        const wh = (seconds * fit.machine.watts) / HOUR_S;
        total.costMicro += seconds * fit.tokensPerS * fit.microPerToken;
        total.energyWh += wh;
        total.gCO2e += (wh * meanRate(fit, outlookHour(hour - Math.floor(nowS / HOUR_S)))) / 1000;
        total.attributionalG += (wh * gPerKWh) / 1000;
      }
    }
    jobs = jobs
      .filter((job) => endOf(job) > untilS)
      .map((job) => ({
        ...job,
        tokensLeft: job.tokensLeft - (untilS - atS) * speedOf(job),
        holds: islandsOf(job).map(({ machine }) => ({ machine: machine.id, sinceS: atS })),
      }));
    if (!jobs.some(({ isQuoted }) => isQuoted))
      return (
        start && {
          ...total,
          ...start,
          endsAtS: untilS,
          costMicro: Math.round(total.costMicro) || Math.ceil(total.costMicro),
        }
      );
    atS = untilS;
  }
  return undefined;
}
