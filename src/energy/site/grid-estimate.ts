/**
 * Estimates the grid energy of training in a home without a meter, including the error of the forecast.
 *
 * The forecast that decided on the training cannot also judge it: by that forecast, all of it was solar. So the training
 * is replayed in homes that the site file cannot tell apart, with days from clear to overcast, sunny and dull climates,
 * and larger households. `npm run bench energy -- --only solar-share` checks the result against real homes.
 */
import { CLIMATES, cloudFactorAt } from '../grid/weather.ts';
import { MAX_POWER_W } from '../home/check.ts';
import { balanceInto, emptyFlows, emptyStep, type Home, householdShare, importWh } from '../home/index.ts';
import { localTime } from '../policy/local-time.ts';
import { HOUR_MS } from '../series.ts';
import { homeOf } from './home.ts';
import type { Site } from './site-schema.ts';
import { assumedCloudFactor, assumedWeather, dullShareOf, modelledPvW, plantOf, solarDayStartMs } from './solar.ts';

/** The mean over the possible homes, and the values of the best and the worst of them. */
export interface Range {
  readonly low: number;
  readonly mid: number;
  readonly high: number;
}

/** Training energy in up to half an hour. */
export interface Training {
  readonly fromMs: number;
  readonly wh: number;
}

const SLOT_HOURS = 0.5;
const SLOT_MS = SLOT_HOURS * HOUR_MS;
const SLOTS = 48;
/** Five equally likely days. */
const CLOUD_QUANTILES = [0.1, 0.3, 0.5, 0.7, 0.9];
/** Heating, cooling and cars make homes with panels use more than the default household, and appliances draw in peaks. */
const HOUSEHOLDS = [
  { factor: 1, minW: 0 },
  { factor: 1.25, minW: 1_000 },
  { factor: 2, minW: 2_000 },
];
/** More than the days of a month and of the four weeks before its first. */
const MAX_CACHED_DAYS = 64;

export class GridEstimate {
  readonly #site: Site;
  readonly #home: Home;
  readonly #days = new Map<number, { readonly powersW: readonly number[]; readonly gridWh: readonly number[] }>();

  constructor(site: Site) {
    this.#site = site;
    this.#home = homeOf(site);
  }

  /** The import that the training adds to the home's, Wh. It includes charge that the battery lacks later. */
  gridWh(training: readonly Training[]): Range {
    const byDay = Map.groupBy(
      training.filter(({ wh }) => wh > 0),
      ({ fromMs }) => solarDayStartMs(this.#site, fromMs),
    );
    let homesWh: readonly number[] = [0];
    for (const [dayMs, parts] of byDay) {
      const powersW = new Array<number>(SLOTS).fill(0);
      for (const { fromMs, wh } of parts) powersW[Math.floor((fromMs - dayMs) / SLOT_MS)]! += wh / SLOT_HOURS;
      const known = this.#days.get(dayMs);
      const gridWh = known?.powersW.every((w, i) => w === powersW[i]) ? known.gridWh : this.#replayed(dayMs, powersW);
      if (this.#days.size >= MAX_CACHED_DAYS) this.#days.clear();
      this.#days.set(dayMs, { powersW, gridWh });
      homesWh = gridWh.map((wh, i) => wh + (homesWh[i] ?? 0));
    }
    return { low: Math.min(...homesWh), mid: mean(homesWh), high: Math.max(...homesWh) };
  }

  /** The expected grid energy of one day's training in each of the possible homes. */
  #replayed(dayMs: number, powersW: readonly number[]): readonly number[] {
    const site = this.#site;
    const stated = assumedCloudFactor(site);
    const [plant, weatherAt] = [plantOf(site), assumedWeather(site, stated)];
    const times = powersW.map((_, i) => dayMs + (i + 0.5) * SLOT_MS);
    const pvW = times.map((atMs) => (plant && modelledPvW(plant, weatherAt, atMs)) ?? 0);
    const shape = times.map((atMs) => householdShare(localTime(atMs, site.location.timeZone).minute / 60));
    const climates = [Math.max(stated, CLIMATES.arid.cloudFactor), stated * dullShareOf(site, dayMs)];
    return climates.flatMap((climate) => {
      const days = CLOUD_QUANTILES.map((quantile) => pvW.map((w) => (w * cloudFactorAt(climate, quantile)) / stated));
      return HOUSEHOLDS.map(({ factor, minW }) => {
        const loadW = shape.map((share) => share * Math.max(minW, factor * site.household.averageW));
        return mean(days.map((sunW) => addedImportWh(this.#home, sunW, loadW, powersW)));
      });
    });
  }
}

/**
 * Divides the central estimate among parts of training that arrive in order. Each part gets what it adds to its day's
 * estimate, so the parts of a day add up to the `mid` of {@link GridEstimate.gridWh}.
 */
export class RunningGridEstimate {
  readonly #site: Site;
  readonly #estimate: GridEstimate;
  readonly #earlier: (atMs: number) => readonly Training[];
  #day: { readonly startMs: number; readonly parts: readonly Training[]; readonly gridWh: number } | undefined;

  /** @param earlier the training that other processes did around a time; called once a day */
  constructor(site: Site, earlier: (atMs: number) => readonly Training[] = () => []) {
    this.#site = site;
    this.#estimate = new GridEstimate(site);
    this.#earlier = earlier;
  }

  /** The grid energy of the next part, Wh, without counting that part. */
  peek(part: Training): number {
    if (part.wh === 0) return 0;
    const { parts, gridWh } = this.#dayBefore(part);
    return Math.min(part.wh, Math.max(0, this.#estimate.gridWh([...parts, part]).mid - gridWh));
  }

  /** Counts the next part, and returns its grid energy, Wh. */
  add(part: Training): number {
    if (part.wh === 0) return 0;
    const [day, addedWh] = [this.#dayBefore(part), this.peek(part)];
    this.#day = { ...day, parts: [...day.parts, part], gridWh: day.gridWh + addedWh };
    return addedWh;
  }

  #dayBefore({ fromMs }: Training) {
    const startMs = solarDayStartMs(this.#site, fromMs);
    if (this.#day?.startMs !== startMs) {
      const parts = this.#earlier(fromMs).filter((part) => part.fromMs >= startMs && part.fromMs < fromMs);
      this.#day = { startMs, parts, gridWh: this.#estimate.gridWh(parts).mid };
    }
    return this.#day;
  }
}

/** The day repeats three times: to reach its usual charge, to train, and to use or replace what the battery then lacks. */
function addedImportWh(
  home: Home,
  pvW: readonly number[],
  loadW: readonly number[],
  powersW: readonly number[],
): number {
  const step = emptyStep(SLOT_HOURS);
  const totalWh = (trains: boolean): number => {
    const flows = emptyFlows(home.reserveWh);
    let sum = 0;
    for (let i = 0; i < 3 * SLOTS; i++) {
      step.pvW = Math.min(MAX_POWER_W, pvW[i % SLOTS]!);
      step.loadW = Math.min(MAX_POWER_W, loadW[i % SLOTS]!);
      step.computeW = trains ? Math.min(MAX_POWER_W, powersW[i - SLOTS] ?? 0) : 0;
      balanceInto(home, step, flows);
      sum += importWh(flows);
    }
    return sum - flows.energyWh * home.battery.dischargeEfficiency;
  };
  return Math.max(0, totalWh(true) - totalWh(false));
}

const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;
