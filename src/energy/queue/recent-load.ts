import { DAY_HOURS, HOUR_S } from './outlook.ts';

/** Long enough to average over the clean hours of several days, in which all jobs want to train. */
const TIME_CONSTANT_S = 3 * DAY_HOURS * HOUR_S;

/** The share of a fleet's islands that has been in use, as an exponential average. It predicts the jobs to come. */
export class RecentLoad {
  #share: number;
  #atS: number | undefined;

  constructor(share = 0) {
    this.#share = share;
  }

  get share(): number {
    return this.#share;
  }

  record(atS: number, usedIslands: number, islands: number): void {
    // A longer gap is a downtime or a change of the clock, about which this sample says nothing.
    const seconds = Math.min(HOUR_S, Math.max(0, atS - (this.#atS ?? atS)));
    this.#atS = atS;
    if (islands > 0) this.#share += ((Math.min(1, usedIslands / islands) - this.#share) * seconds) / TIME_CONSTANT_S;
  }
}
