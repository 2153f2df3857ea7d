/** The emissions of a kWh of training on one machine, now and as forecast for the next hours. */

export const HOUR_S = 3_600;
export const DAY_HOURS = 24;
/** The hours of an outlook, from the start of the current one. Its last day repeats after that. */
export const OUTLOOK_HOURS = 72;
/** Equally likely futures, one for each of the last days. */
export const SCENARIOS = 14;

export interface Outlook {
  readonly nowGPerKWh: number;
  /** The mean over all hours and scenarios. */
  readonly meanGPerKWh: number;
  /** [OUTLOOK_HOURS, SCENARIOS]. A scenario is the same past day for all machines, so it keeps their correlation. */
  readonly gPerKWh: Float64Array;
}

/** The index in an outlook of any later hour. */
export const outlookHour = (hour: number): number =>
  hour < OUTLOOK_HOURS ? hour : OUTLOOK_HOURS - DAY_HOURS + (hour % DAY_HOURS);

/** The expected rate in an hour of an outlook. */
export function meanRate({ nowGPerKWh, gPerKWh }: Outlook, hour: number): number {
  if (hour === 0) return nowGPerKWh;
  return gPerKWh.subarray(hour * SCENARIOS, (hour + 1) * SCENARIOS).reduce((a, b) => a + b) / SCENARIOS;
}

/** A provider's grid signal. The series are hourly, from the start of the current hour. */
export interface GridSignal {
  readonly nowGPerKWh: number;
  /** A forecast of the grid's rate; null where there is none. */
  readonly forecastGPerKWh?: readonly (number | null)[];
  /** The share of the machine's power that would otherwise be curtailed, and so emits nothing. */
  readonly curtailedShare?: readonly number[];
}

/** The share of today's deviation from a past day that remains after an hour. */
const PERSISTENCE = 0.85;
const KEPT_HOURS = DAY_HOURS * (SCENARIOS + 1);

/**
 * A grid's recent emission rates, as a forecast of its next ones. A mean forecast would hide the hours near zero that
 * are worth waiting for, so each past day is kept as one scenario (an analog ensemble).
 */
export class EmissionsHistory {
  /** Ring buffers, by hour since 1970. */
  readonly #hours = new Float64Array(KEPT_HOURS).fill(-1);
  readonly #means = new Float64Array(KEPT_HOURS);
  readonly #counts = new Float64Array(KEPT_HOURS);

  record(atS: number, gPerKWh: number): void {
    const hour = Math.floor(atS / HOUR_S);
    const at = hour % KEPT_HOURS;
    if (this.#hours[at] !== hour) [this.#hours[at], this.#means[at], this.#counts[at]] = [hour, 0, 0];
    this.#means[at]! += (gPerKWh - this.#means[at]!) / ++this.#counts[at]!;
  }

  /** The hourly means that are still of use, up to the hour of `nowS`; null where none was recorded. */
  save(nowS: number): (number | null)[] {
    const first = Math.floor(nowS / HOUR_S) - KEPT_HOURS + 1;
    return Array.from({ length: KEPT_HOURS }, (_, i) => {
      const at = (first + i) % KEPT_HOURS;
      return this.#hours[at] === first + i ? Math.round(this.#means[at]!) : null;
    });
  }

  /** @param hourly from {@link save} at `savedS` */
  static restore(hourly: readonly (number | null)[], savedS: number): EmissionsHistory {
    const history = new EmissionsHistory();
    for (const [i, gPerKWh] of hourly.entries())
      if (gPerKWh !== null) history.record(savedS - HOUR_S * (hourly.length - 1 - i), gPerKWh);
    return history;
  }

  /** Uses the provider's forecast where it has one, then the past days, and without either the current rate. */
  outlook(nowS: number, signal: GridSignal, persistence = PERSISTENCE): Outlook {
    const { nowGPerKWh, forecastGPerKWh = [], curtailedShare = [] } = signal;
    const first = Math.floor(nowS / HOUR_S);
    const past = this.#pastDays(first);
    const gPerKWh = new Float64Array(OUTLOOK_HOURS * SCENARIOS);
    const shifts = new Float64Array(SCENARIOS).map((_, k) => nowGPerKWh - past[k]! || 0);
    let sum = 0;
    let weight = 1;
    for (let hour = 0; hour < OUTLOOK_HOURS; hour++, weight *= persistence) {
      const isForecast = hour < forecastGPerKWh.length && forecastGPerKWh[hour] !== null;
      const stated = sameTimeOfDay(forecastGPerKWh, hour) ?? nowGPerKWh;
      const paidShare = 1 - (sameTimeOfDay(curtailedShare, hour) ?? 0);
      // A later day continues with the next past day, so that no scenario is one day over and over.
      const row = (hour % DAY_HOURS) * SCENARIOS;
      const day = Math.floor(hour / DAY_HOURS);
      for (let k = 0; k < SCENARIOS; k++) {
        const analog = past[row + (k < day ? k + SCENARIOS : k) - day]!;
        const rate = isForecast || Number.isNaN(analog) ? stated : Math.max(0, analog + weight * shifts[k]!);
        gPerKWh[hour * SCENARIOS + k] = paidShare * rate;
        sum += paidShare * rate;
      }
    }
    return { nowGPerKWh: nowGPerKWh * (1 - (curtailedShare[0] ?? 0)), meanGPerKWh: sum / gPerKWh.length, gPerKWh };
  }

  /** [DAY_HOURS, SCENARIOS]: each of the next hours on the past days. Known days stand in for others; NaN if none is. */
  #pastDays(first: number): Float64Array {
    const past = new Float64Array(DAY_HOURS * SCENARIOS);
    for (let hour = 0; hour < DAY_HOURS; hour++) {
      const row = hour * SCENARIOS;
      let known = 0;
      for (let k = 0; k < SCENARIOS; k++) {
        const then = first + hour - DAY_HOURS * (k + 1);
        const at = (then | 0) % KEPT_HOURS;
        if (this.#hours[at] === then) past[row + known++] = this.#means[at]!;
      }
      for (let k = known; k < SCENARIOS; k++) past[row + k] = known === 0 ? Number.NaN : past[row + k - known]!;
    }
    return past;
  }
}

/** The value at `hour`, or else the latest known one at the same time of day. */
function sameTimeOfDay(hourly: readonly (number | null)[], hour: number): number | undefined {
  for (let at = hour; at >= 0; at -= DAY_HOURS) if (at < hourly.length && hourly[at] !== null) return hourly[at]!;
  return undefined;
}
