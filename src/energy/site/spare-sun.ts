/**
 * Plans how long solar power is spare in a home whose panels and battery no meter reports.
 *
 * If the battery does not end the day full, the household imports at night whatever training took by day. An estimate
 * of the charge cannot see that, so training gets only what even a pessimistic day leaves: one with little sun, which
 * starts with an empty battery. `npm run bench energy -- --only solar-share` measures the result.
 */
import { balanceInto, emptyFlows, emptyStep, type Home } from '../home/index.ts';
import { isWithin, localTime } from '../policy/local-time.ts';
import type { Period } from '../policy/site-now.ts';
import { SPARE_FROM_PERCENT } from '../policy/surplus.ts';
import { HOUR_MS } from '../series.ts';
import { homeOf, modelledLoadW } from './home.ts';
import { minTrainPowerW } from './site-file.ts';
import type { Site } from './site-schema.ts';
import { DAY_AHEAD_ERROR, dullShareOf, solarDayStartMs } from './solar.ts';

const DAY_MS = 24 * HOUR_MS;
const STEP_HOURS = 0.25;
const STEP_MS = STEP_HOURS * HOUR_MS;
/** Today and the two days that a site's forecast reaches into. */
const PLANNED_DAYS = [0, 1, 2];
/** A night empties the battery by at most this many days of the household's stated consumption. */
const MAX_NIGHT_DAYS = 2;
/** Part of the training energy may have come from the battery, so training ends while the sun can replace this share. */
const REFILL_SHARE = 0.5;
/** The pessimistic day's household uses this much more than its owner has stated. */
const LOAD_MARGIN_W = 400;

export class SpareSun {
  readonly #site: Site;
  readonly #home: Home;
  readonly #pvW: (atMs: number) => number | undefined;
  #periods: readonly Period[] = [];
  #plannedMs = Number.NaN;

  /** @param pvW modelled solar power. Where it is unknown, none is spare. */
  constructor(site: Site, pvW: (atMs: number) => number | undefined) {
    this.#site = site;
    this.#home = homeOf(site);
    this.#pvW = pvW;
  }

  /** One period per solar day, from its midnight. It is empty if the battery may need all of that day's surplus. */
  periods(nowMs: number): readonly Period[] {
    // A weather service revises its forecast.
    if (this.#site.weather.kind !== 'clear-sky' && !(Math.abs(nowMs - this.#plannedMs) < STEP_MS)) {
      this.#periods = [];
      this.#plannedMs = nowMs;
    }
    const todayMs = solarDayStartMs(this.#site, nowMs);
    if (this.#periods[0]?.fromMs !== todayMs)
      this.#periods = PLANNED_DAYS.map((day) => todayMs + day * DAY_MS).map(
        (fromMs) => this.#periods.find((known) => known.fromMs === fromMs) ?? { fromMs, untilMs: this.#endMs(fromMs) },
      );
    return this.#periods;
  }

  /** When training that starts with a nearly full battery has used what the pessimistic day can spare. */
  #endMs(dayMs: number): number {
    const { weather, household, machine, policy, location } = this.#site;
    const { capacityWh } = this.#home.battery;
    const day = this.#steps(dayMs, DAY_MS);
    const sunShare = weather.kind === 'clear-sky' ? dullShareOf(this.#site, dayMs) : 1 - DAY_AHEAD_ERROR;
    const marginW = (LOAD_MARGIN_W * policy.unmeteredMarginPercent) / 100;
    const dullDay = day.map((step) => ({ ...step, pvW: sunShare * step.pvW, loadW: step.loadW + marginW }));
    const emptiestWh = Math.max(this.#home.reserveWh, capacityWh - MAX_NIGHT_DAYS * 24 * household.averageW);
    const spareWh = this.#charged(dullDay, emptiestWh).spareWh;
    const morningWh = this.#charged(this.#steps(dayMs - DAY_MS / 2, DAY_MS / 2), capacityWh).storedWh.at(-1)!;
    const { storedWh } = this.#charged(day, morningWh);
    const maxW = Math.min(machine.trainW, policy.powerCapW ?? machine.trainW);
    let [endMs, trainedWh] = [dayMs, 0];
    let laterWh = dullDay.reduce((sum, step) => sum + surplusWOf(step) * STEP_HOURS, 0);
    for (const [i, step] of day.entries()) {
      laterWh -= surplusWOf(dullDay[i]!) * STEP_HOURS;
      if (storedWh[i]! < (capacityWh * SPARE_FROM_PERCENT) / 100 || surplusWOf(step) < minTrainPowerW(machine))
        continue;
      if (policy.quietHours.some((quiet) => isWithin(quiet, localTime(step.atMs, location.timeZone)))) continue;
      trainedWh += Math.min(maxW, surplusWOf(step)) * STEP_HOURS;
      if (trainedWh > spareWh || REFILL_SHARE * trainedWh > laterWh) break;
      endMs = dayMs + (i + 1) * STEP_MS;
    }
    return endMs;
  }

  #steps(fromMs: number, durationMs: number): readonly Step[] {
    return Array.from({ length: durationMs / STEP_MS }, (_, i) => {
      const atMs = fromMs + (i + 0.5) * STEP_MS;
      return { atMs, pvW: this.#pvW(atMs) ?? 0, loadW: modelledLoadW(this.#site, atMs) };
    });
  }

  /** Without training: the battery's energy at the start of each step, and the solar energy that the home cannot use. */
  #charged(steps: readonly Step[], startWh: number): { storedWh: readonly number[]; spareWh: number } {
    const [step, flows] = [emptyStep(STEP_HOURS), emptyFlows(startWh)];
    let spareWh = 0;
    const storedWh = steps.map(({ pvW, loadW }) => {
      const beforeWh = flows.energyWh;
      balanceInto(this.#home, Object.assign(step, { pvW, loadW, computeW: 0 }), flows);
      spareWh += flows.pvToGridWh + flows.curtailedWh;
      return beforeWh;
    });
    return { storedWh, spareWh };
  }
}

interface Step {
  readonly atMs: number;
  readonly pvW: number;
  readonly loadW: number;
}

const surplusWOf = ({ pvW, loadW }: Step): number => Math.max(0, pvW - loadW);
