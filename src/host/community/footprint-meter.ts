import { type Footprint, NO_FOOTPRINT, type Sample, withSample } from '../../energy/queue/footprint.ts';
import { jointSpeed } from '../../energy/queue/place-jobs.ts';
import { criticalIslands } from '../../energy/schedule/returns.ts';
import type { Lease, Market } from '../../market/core/model/state.ts';
import type { OfferFit, Supply } from './fleet.ts';
import type { JobRecord } from './job-record.ts';
import { locationBasedRate, waitingBasisOf } from './offer-signal.ts';
import { providersOf } from './placement.ts';
import { requirementsOf, tokensLeftOf } from './queue.ts';

/** A participant's leases that have begun and not ended. */
export const openLeasesOf = (market: Market, key: string, nowS: number): readonly Lease[] =>
  market.leases.of(key).filter(({ life, beganS }) => life.state !== 'closed' && beganS <= nowS);

/** The mean over the rest of the job, during which the critical batch size grows. */
export function criticalIslandsOf(job: JobRecord): number {
  const { tokens, steps } = job.plan!;
  return criticalIslands(tokens - tokensLeftOf(job) / 2, tokens / Math.max(1, steps), job.placeable?.isLora);
}

const mean = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0) / Math.max(1, values.length);

/** Follows the emissions of scheduled jobs between the times when their records are written. */
export class FootprintMeter {
  readonly #jobs = new Map<string, { readonly footprint: Footprint; readonly sample: Sample }>();

  of({ id, footprint = NO_FOOTPRINT }: JobRecord): Footprint {
    return this.#jobs.get(id)?.footprint ?? footprint;
  }

  sample(market: Market, supply: Supply, jobs: readonly JobRecord[], nowS: number): void {
    for (const job of jobs.filter(({ placeable }) => placeable !== undefined)) {
      const sample = sampleOf(job, supply.fitsFor(requirementsOf(job)), openLeasesOf(market, job.account, nowS), nowS);
      const last = this.#jobs.get(job.id)?.sample;
      // Only the fleet's rate is assumed for a time that was not observed.
      const past = last?.fleetGPerKWh === undefined ? { ...sample, leased: [], speedup: 0, tokensPerS: 0 } : last;
      this.#jobs.set(job.id, { footprint: withSample(this.of(job), past, nowS - job.createdMs / 1000), sample });
    }
  }

  /** Stops following a job that has ended. @returns its footprint */
  end(job: JobRecord, nowS: number): Footprint {
    const last = this.#jobs.get(job.id);
    const footprint =
      last === undefined
        ? this.of(job)
        : withSample(last.footprint, { ...last.sample, speedup: 0 }, nowS - job.createdMs / 1000);
    this.#jobs.delete(job.id);
    return footprint;
  }
}

function sampleOf(job: JobRecord, fits: readonly OfferFit[], leases: readonly Lease[], nowS: number): Sample {
  const { minIslands } = job.placeable!;
  const islands = leases.flatMap((lease) => {
    const fit = fits.find(({ machine }) => machine.id === lease.provider);
    return fit === undefined ? [] : new Array<{ fit: OfferFit; lease: Lease }>(lease.islands).fill({ fit, lease });
  });
  // During a move, the island that is not needed is on standby.
  const ready = islands.filter(({ lease }) => lease.health?.state === 'ready');
  const training = ready.slice(0, providersOf(job).length).map(({ fit }) => fit);
  const speeds = training.map(({ tokensPerS }) => tokensPerS);
  const jointPerS = jointSpeed(speeds, { minIslands, criticalIslands: criticalIslandsOf(job) });
  const marginal = fits.filter(({ machine }) => machine.isMarginal);
  // Without a marginal signal, the outlook has only a stand-in to schedule by.
  const rateOf = ({ machine }: OfferFit): number =>
    machine.isMarginal ? machine.outlook.nowGPerKWh : locationBasedRate(machine.offer, nowS);
  const rates = (marginal.length > 0 ? marginal : fits).map(rateOf);
  return {
    fleetGPerKWh: rates.length === 0 ? undefined : mean(rates),
    leased: islands.map(({ fit }) => ({ watts: fit.machine.watts, gPerKWh: rateOf(fit) })),
    speedup: jointPerS === 0 ? 0 : jointPerS / mean(speeds) / minIslands,
    watts: mean(training.map(({ machine }) => machine.watts)),
    tokensPerS: jointPerS,
    isMarginal: marginal.length > 0 && islands.every(({ fit }) => fit.machine.isMarginal),
    hasNoSignal: waitingBasisOf(fits.map(({ machine }) => machine.offer)) === 'none',
  };
}
