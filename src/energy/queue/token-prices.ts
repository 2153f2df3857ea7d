/** The current emissions of a job's tokens on a machine, and how many it can expect to train for less if it waits. */

import {
  addedKWhPerToken,
  BASE_G_PER_KWH,
  cleanerSpeeds,
  type Fit,
  integrateHourlyRate,
  isHeld,
  isSuspect,
  type Machine,
  type QueuedJob,
} from './supply.ts';
import type { Tuning } from './tuning.ts';

/** Halvings of the search for a job's limit. */
const SEARCH_STEPS = 6;

/** Overheads are mostly the network's and the server's, so a machine's clean hour does not make them free. */
export const gramsOf = (wh: number, { outlook }: Machine): number =>
  (wh / 1000) * (outlook.meanGPerKWh + BASE_G_PER_KWH);

/** Prices are in gCO2e per token, and hold for one round of decisions. */
export class TokenPrices {
  readonly #nowS: number;
  readonly #tuning: Tuning;
  readonly #demand: number;
  /** By `fits`, which jobs with equal requirements share. */
  readonly #cleaner = new Map<readonly Fit[], Map<string, readonly number[]>>();

  /** @param demand the islands that all jobs need together */
  constructor(nowS: number, tuning: Tuning, demand: number) {
    this.#nowS = nowS;
    this.#tuning = tuning;
    this.#demand = demand;
  }

  /** Without the download of the base, which waiting would not save. */
  now(job: QueuedJob, fit: Fit): number {
    const startWh = isHeld(job, fit) ? 0 : job.pausedOn === fit.machine.id ? resumeWhOf(job) : job.handOverWh;
    return (fit.machine.outlook.nowGPerKWh + BASE_G_PER_KWH) * addedKWhPerToken(fit) + this.#ofStart(startWh, fit);
  }

  /** The highest emission rate, in g/kWh, at which a start on a machine costs less than a price. */
  rateAt(gPerToken: number, fit: Fit, startWh: number): number {
    // The tolerance keeps rounding errors from making an equal rate look cleaner.
    return (gPerToken * (1 - 1e-6) - this.#ofStart(startWh, fit)) / addedKWhPerToken(fit) - BASE_G_PER_KWH;
  }

  /**
   * The expected tokens per second, in each hour, that cost less than a price, including the start after a wait.
   * @param home the machine with the job's state, if the price is that machine's. A later start elsewhere is a move.
   */
  cleanerThan(job: QueuedJob, fits: readonly Fit[], gPerToken: number, home: Fit | undefined): readonly number[] {
    const grid = home?.machine.grid;
    // Equal machines on its grid are clean when it is, so they only stand in for it.
    const isLikeHome = (fit: Fit): boolean =>
      fit === home ||
      (grid !== undefined && fit.machine.grid === grid && addedKWhPerToken(fit) === addedKWhPerToken(home!));
    const starts = `${job.handOverWh} ${home && [resumeWhOf(job), grid ?? home.machine.id, addedKWhPerToken(home)]}`;
    const key = `${gPerToken} ${starts} ${job.minIslands} ${job.suspects?.size ? job.id : ''}`;
    const known = this.#cleaner.get(fits) ?? new Map<string, readonly number[]>();
    const speeds =
      known.get(key) ??
      cleanerSpeeds(
        fits.filter((fit) => fit.machine.hasNoSignal !== true && !isSuspect(job, fit)),
        (fit) => this.rateAt(gPerToken, fit, isLikeHome(fit) ? resumeWhOf(job) : job.handOverWh),
        job.minIslands + this.#tuning.competition * (this.#demand - job.minIslands),
        this.#tuning.doubt,
      );
    this.#cleaner.set(fits, known.set(key, speeds));
    return speeds;
  }

  /** Whether the job is expected to finish by `byS` at these speeds. */
  covers({ minIslands, tokensLeft }: QueuedJob, speeds: readonly number[], byS: number): boolean {
    return minIslands * integrateHourlyRate(speeds, this.#nowS, byS - this.#tuning.reserveS) >= tokensLeft;
  }

  /** The price above which the job waits, up to that of three times the mean rate. */
  limit(job: QueuedJob, fits: readonly Fit[]): number {
    const byS = Math.min(job.deadlineS!, job.finishByS);
    const usual = (fit: Fit): number => (fit.machine.outlook.meanGPerKWh + BASE_G_PER_KWH) * addedKWhPerToken(fit);
    const home = fits.find((fit) => isHome(job, fit));
    let [low, high] = [0, 3 * Math.max(...fits.map(usual))];
    for (let step = 0; step < SEARCH_STEPS; step++) {
      const middle = (low + high) / 2;
      if (this.covers(job, this.cleanerThan(job, fits, middle, home), byS)) high = middle;
      else low = middle;
    }
    return (low + high) / 2;
  }

  #ofStart(wh: number, { machine, tokensPerS }: Fit): number {
    return gramsOf(wh, machine) / (tokensPerS * this.#tuning.stayS);
  }
}

export const isHome = (job: QueuedJob, fit: Fit): boolean => isHeld(job, fit) || fit.machine.id === job.pausedOn;

export const resumeWhOf = ({ resumeWh, handOverWh }: QueuedJob): number => resumeWh ?? handOverWh;
