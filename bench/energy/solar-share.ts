/**
 * The grid share of mode `sun` over a year of real homes, with and without a battery and a meter.
 *
 * The grid share is the import that training adds to the home's, divided by the training energy. It includes solar
 * energy that training takes from the battery's charge, which the household then imports after sunset.
 */
import { balanceInto, emptyFlows, emptyStep, type FlowsBuffer, importWh } from '../../src/energy/home/index.ts';
import { MeterSet } from '../../src/energy/meters/index.ts';
import { decide, newMemory, type SiteNow } from '../../src/energy/policy/index.ts';
import { MeasuredSite } from '../../src/energy/provider/inputs/measured-site.ts';
import { DEFAULT_RESERVE_PERCENT, siteText } from '../../src/energy/provider/setup/site-text.ts';
import { HOUR_MS } from '../../src/energy/series.ts';
import { GridEstimate, type Range } from '../../src/energy/site/grid-estimate.ts';
import { homeOf, reservePercentOf } from '../../src/energy/site/home.ts';
import { minTrainPowerW, parseSite } from '../../src/energy/site/site-file.ts';
import type { Site } from '../../src/energy/site/site-schema.ts';
import { assumedCloudFactor, assumedWeather, modelledPvW, plantOf } from '../../src/energy/site/solar.ts';
import { count } from '../../src/util/format.ts';
import { type CityHome, SETTINGS, type Setting } from '../../test/energy/home/citylearn.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';
import { californiaOf, type Region, sydneyOf } from './solar-homes.ts';

const STEPS_PER_HOUR = 12;
const STEP_MS = HOUR_MS / STEPS_PER_HOUR;
const STEPS = 8_760 * STEPS_PER_HOUR;
const DAY_STEPS = 24 * STEPS_PER_HOUR;
/** The provider's page shows the grid share of the last four weeks. */
const PERIOD_STEPS = 28 * DAY_STEPS;
const PERIODS = Math.floor(STEPS / PERIOD_STEPS);
const TRAIN_W = 450;
const SEASONS = ['winter', 'spring', 'summer', 'autumn'] as const;
const MAX_RISE_POINTS = 5;
const MIN_USED_PERCENT = 50;

export const solarShare: Section = {
  id: 'solar-share',
  figures: async ({ data, short }) => {
    if (data === undefined) {
      console.error('solar-share: requires --data FOLDER containing citylearn2022/; skipped.');
      return [];
    }
    const california = californiaOf(data);
    if (short) return figuresOf({ ...california, homes: california.homes.slice(0, 2) }, SETTINGS[0]!);
    return [california, sydneyOf(data) ?? []]
      .flat()
      .flatMap((region) => SETTINGS.flatMap((setting) => figuresOf(region, setting)));
  },
};

/** The site file that the setup writes: a roof that faces the equator, a 400 W household and 70 % of a clear sky. */
function siteOf({ location }: Region, roofW: number, batteryWh: number): Site {
  const text = siteText({
    name: 'home',
    ...location,
    roofW,
    tiltDeg: 30,
    facingDeg: [location.latitudeDeg < 0 ? 0 : 180],
    batteryWh,
    reservePercent: DEFAULT_RESERVE_PERCENT,
    quiet: [],
    trainW: TRAIN_W,
    mode: 'sun',
    idleOnly: false,
  });
  return parseSite(text, 'site.yaml');
}

/** The training power in a step, W. Steps are asked for in order. */
type Controller = (step: number, readings: () => SiteNow) => number;

function policyOf({ policy, location: { timeZone } }: Site, startMs: number): Controller {
  let memory = newMemory(startMs);
  return (step, readings) => {
    const decision = decide(readings(), {}, { policy, timeZone }, memory, startMs + step * STEP_MS);
    ({ memory } = decision);
    return decision.powerW;
  };
}

interface Schedule {
  readonly control: Controller;
  /** The grid energy that the provider's page estimates for each four weeks. */
  readonly shownWh: readonly Range[];
}

/** A provider without a meter. Its whole year is decided from the site file, before any measured series is read. */
function unmetered(site: Site, startMs: number): Schedule {
  const plant = plantOf(site)!;
  const weatherAt = assumedWeather(site, assumedCloudFactor(site));
  const view = new MeasuredSite(site, new MeterSet([]), {
    pvW: (atMs) => modelledPvW(plant, weatherAt, atMs),
    forecast: () => ({}),
    intensityGPerKWh: () => undefined,
    pricePerKWh: () => undefined,
    idleSinceMs: () => undefined,
    signals: () => [],
    override: () => null,
    dataThisMonthBytes: () => 0,
  });
  const policy = policyOf(site, startMs);
  const powersW = new Float64Array(STEPS);
  for (let step = 0; step < STEPS; step++) {
    const drawsW = Math.max(site.machine.idleW, powersW[step - 1] ?? 0);
    powersW[step] = policy(step, () => view.now(startMs + step * STEP_MS, drawsW));
  }
  const estimate = new GridEstimate(site);
  const shownWh = Array.from({ length: PERIODS }, (_, period) =>
    estimate.gridWh(
      Array.from({ length: PERIOD_STEPS }, (_, i) => period * PERIOD_STEPS + i).map((step) => ({
        fromMs: startMs + step * STEP_MS,
        wh: powersW[step]! / STEPS_PER_HOUR,
      })),
    ),
  );
  return { control: (step) => powersW[step]!, shownWh };
}

interface Totals {
  trainedWh: number;
  extraImportWh: number;
  /** The part of it that follows a day on which the battery does not fill, even without training. */
  unfilledImportWh: number;
  /** Import at the moment of training, as the energy log attributes it. */
  directWh: number;
  /** Export of the home without training, up to the machine's power, while it reaches the machine's minimum. */
  usableWh: number;
  usedWh: number;
}

interface Year {
  readonly seasons: readonly Totals[];
  readonly periods: readonly Totals[];
}

const newTotals = (): Totals => ({
  trainedWh: 0,
  extraImportWh: 0,
  unfilledImportWh: 0,
  directWh: 0,
  usableWh: 0,
  usedWh: 0,
});

/** A year of one home, beside the same home without training. */
function yearOf(region: Region, site: Site, real: CityHome, panels: number, control: Controller): Year {
  const home = homeOf(site);
  const { capacityWh } = home.battery;
  const machine = { idleW: site.machine.idleW, leastW: minTrainPowerW(site.machine), mostW: TRAIN_W };
  const [actual, idle, probe] = [emptyFlows(capacityWh / 2), emptyFlows(capacityWh / 2), emptyFlows()];
  const step = emptyStep(1 / STEPS_PER_HOUR);
  let powerW = 0;
  const advance = (flows: FlowsBuffer, computeW: number): void => {
    step.computeW = computeW;
    balanceInto(home, step, flows);
  };
  const readings = (): SiteNow => {
    probe.energyWh = actual.energyWh;
    advance(probe, powerW);
    return {
      power: {
        pvW: step.pvW,
        gridW: (importWh(probe) - probe.pvToGridWh) * STEPS_PER_HOUR,
        batteryW: (probe.batteryToLoadWh + probe.batteryToComputeWh - probe.pvToBatteryWh) * STEPS_PER_HOUR,
        computeW: powerW,
      },
      batteryPercent: capacityWh === 0 ? undefined : (100 * actual.energyWh) / capacityWh,
      reservePercent: reservePercentOf(home),
      isGridConnected: true,
      home,
      machine,
      dataThisMonthBytes: 0,
      signals: [],
      override: null,
    };
  };
  const [seasons, periods] = [SEASONS.map(newTotals), Array.from({ length: PERIODS }, newTotals)];
  const { latitudeDeg, longitudeDeg } = region.location;
  // A day runs from 06:00, so that it includes the night in which its battery lacks charge.
  const solarMs = (i: number): number => region.startMs + i * STEP_MS + (longitudeDeg / 15) * HOUR_MS;
  const dayOf = (i: number): number => Math.floor((solarMs(i) - 6 * HOUR_MS) / (24 * HOUR_MS));
  let [day, hasFilled] = [newTotals(), false];
  for (let i = 0; i < STEPS; i++) {
    const row = Math.floor((i * region.rowsPerHour) / STEPS_PER_HOUR);
    step.pvW = real.pvW[row]! * panels;
    step.loadW = real.loadW[row]!;
    powerW = control(i, readings);
    advance(actual, powerW);
    advance(idle, 0);
    hasFilled ||= idle.energyWh > capacityWh - 1;
    day.trainedWh += powerW * step.hours;
    day.extraImportWh += importWh(actual) - importWh(idle);
    day.directWh += actual.gridToComputeWh;
    if (idle.pvToGridWh >= machine.leastW * step.hours) {
      day.usableWh += Math.min(idle.pvToGridWh, TRAIN_W * step.hours);
      day.usedWh += Math.min(idle.pvToGridWh, powerW * step.hours);
    }
    if (dayOf(i + 1) === dayOf(i) && i + 1 < STEPS) continue;
    day.unfilledImportWh = hasFilled ? 0 : day.extraImportWh;
    const noon = Math.max(0, i - 18 * STEPS_PER_HOUR);
    const month = new Date(solarMs(noon)).getUTCMonth() + (latitudeDeg < 0 ? 6 : 0);
    for (const totals of [seasons[Math.floor(((month + 1) % 12) / 3)], periods[Math.floor(noon / PERIOD_STEPS)]])
      for (const key of Object.keys(day) as (keyof Totals)[]) if (totals !== undefined) totals[key] += day[key];
    [day, hasFilled] = [newTotals(), false];
  }
  return { seasons, periods };
}

function figuresOf(region: Region, { id, words, panels, home }: Setting): readonly Figure[] {
  const { homes } = region;
  const { capacityWh } = home.battery;
  const schedules = new Map<string, Schedule>();
  const siteFor = (real: CityHome, batteryWh: number): Site => siteOf(region, real.peakW * panels, batteryWh);
  const scheduleOf = (site: Site): Schedule => {
    const key = JSON.stringify(site);
    if (!schedules.has(key)) schedules.set(key, unmetered(site, region.startMs));
    return schedules.get(key)!;
  };
  /** @param knownWh the battery in the policy's site file */
  const yearsOf = (controllerOf: (site: Site) => Controller, batteryWh: number, knownWh = batteryWh): Year[] =>
    homes.map((real) => yearOf(region, siteFor(real, batteryWh), real, panels, controllerOf(siteFor(real, knownWh))));
  const where = `${count(homes.length, 'home')}, ${words}, a ${TRAIN_W} W machine`;
  const compared = (prefix: string, without: readonly Year[], withBattery: readonly Year[]): readonly Figure[] => [
    ...yearFigures(`${prefix}.no-battery`, without, where),
    ...yearFigures(`${prefix}.battery`, withBattery, where),
    ...SEASONS.map((_, season) => riseFigure(prefix, season, without, withBattery)),
  ];
  const prefix = `${region.id}.${id}`;
  const metered = (site: Site): Controller => policyOf(site, region.startMs);
  const scheduled = (site: Site): Controller => scheduleOf(site).control;
  const [without, withBattery] = [yearsOf(scheduled, 0), yearsOf(scheduled, capacityWh)];
  const shown = (batteryWh: number) => homes.map((real) => scheduleOf(siteFor(real, batteryWh)).shownWh);
  // The policy's margins were searched on the first, third, fifth … home of California.
  const heldOut = <T>(all: readonly T[]): readonly T[] => all.filter((_, i) => i % 2 === 1);
  const unfilled = sumOf(seasonsOf(withBattery), 'unfilledImportWh') / sumOf(seasonsOf(withBattery), 'extraImportWh');
  const withMeter = compared(`${prefix}.metered`, yearsOf(metered, 0), yearsOf(metered, capacityWh));
  const marginless = (site: Site): Controller =>
    scheduled({ ...site, policy: { ...site.policy, unmeteredMarginPercent: 0 } });
  const margin = [
    ...marginFigures(`${prefix}.unmetered.no-battery`, without, yearsOf(marginless, 0)),
    ...marginFigures(`${prefix}.unmetered.battery`, withBattery, yearsOf(marginless, capacityWh)),
  ];
  if (sumOf(seasonsOf([...without, ...withBattery]), 'trainedWh') === 0)
    return [...withMeter, ...margin, ...compared(`${prefix}.unmetered`, without, withBattery)];
  return [
    ...withMeter,
    ...margin,
    ...compared(`${prefix}.unmetered`, without, withBattery),
    ...estimateFigures(`${prefix}.unmetered.no-battery`, without, shown(0)),
    ...estimateFigures(`${prefix}.unmetered.battery`, withBattery, shown(capacityWh)),
    figure(
      `${prefix}.unmetered.battery.unfilled`,
      100 * unfilled,
      'of the added import follows days without a full battery',
    ),
    ...yearFigures(
      `${prefix}.unmetered.battery-ignored`,
      yearsOf(scheduled, capacityWh, 0),
      'baseline: no estimate of the charge',
    ),
    ...(homes.length < 2
      ? []
      : [
          ...SEASONS.map((_, season) =>
            riseFigure(`${prefix}.held-out`, season, heldOut(without), heldOut(withBattery)),
          ),
          ...yearFigures(`${prefix}.held-out.battery`, heldOut(withBattery), 'unmetered, every second home'),
          ...estimateFigures(`${prefix}.held-out.no-battery`, heldOut(without), heldOut(shown(0))),
          ...estimateFigures(`${prefix}.held-out.battery`, heldOut(withBattery), heldOut(shown(capacityWh))),
        ]),
  ];
}

const seasonsOf = (years: readonly Year[]): readonly Totals[] => years.flatMap(({ seasons }) => seasons);

const sumOf = (totals: readonly Totals[], key: keyof Totals): number =>
  totals.reduce((sum, each) => sum + each[key], 0);

const gridPercent = (totals: readonly Totals[]): number =>
  (100 * sumOf(totals, 'extraImportWh')) / sumOf(totals, 'trainedWh') || 0;

const usedPercent = (totals: readonly Totals[]): number => (100 * sumOf(totals, 'usedWh')) / sumOf(totals, 'usableWh');

const kWh = (totals: readonly Totals[], key: keyof Totals): string => `${(sumOf(totals, key) / 1000).toFixed(0)} kWh`;

const figure = (id: string, value: number, note: string): Figure => ({
  id,
  value,
  unit: '%',
  target: null,
  met: null,
  note,
});

/** @param marginless the same homes with `policy.unmeteredMarginPercent: 0` */
function marginFigures(prefix: string, years: readonly Year[], marginless: readonly Year[]): readonly Figure[] {
  const kept = sumOf(seasonsOf(years), 'trainedWh') / sumOf(seasonsOf(marginless), 'trainedWh');
  return [
    figure(`${prefix}.no-margin.grid`, gridPercent(seasonsOf(marginless)), 'the grid share without the margin'),
    figure(`${prefix}.margin-cost`, 100 * (1 - kept), 'of the hours at full power'),
  ];
}

function riseFigure(prefix: string, season: number, without: readonly Year[], withBattery: readonly Year[]): Figure {
  const [plain, stored] = [without, withBattery].map((years) => years.map(({ seasons }) => seasons[season]!));
  const [before, after] = [gridPercent(plain!), gridPercent(stored!)];
  return {
    id: `${prefix}.battery-rise.${SEASONS[season]}`,
    value: after - before,
    unit: 'points',
    target: `at most ${MAX_RISE_POINTS} points`,
    met: after - before <= MAX_RISE_POINTS,
    note: `grid share of ${after.toFixed(1)} % of ${kWh(stored!, 'trainedWh')} with a battery (${usedPercent(stored!).toFixed(0)} % of the export used), and ${before.toFixed(1)} % without`,
  };
}

function yearFigures(prefix: string, years: readonly Year[], where: string): readonly Figure[] {
  const totals = seasonsOf(years);
  return [
    figure(
      `${prefix}.grid`,
      gridPercent(totals),
      `${kWh(totals, 'extraImportWh')} of ${kWh(totals, 'trainedWh')}; ${kWh(totals, 'directWh')} imported while training; ${where}`,
    ),
    {
      id: `${prefix}.export-used`,
      value: usedPercent(totals),
      unit: '%',
      target: `at least ${MIN_USED_PERCENT} %`,
      met: usedPercent(totals) >= MIN_USED_PERCENT,
      note: `of the ${kWh(totals, 'usableWh')} of export that the machine could have used`,
    },
  ];
}

/** Compares the share that the provider's page shows for each four weeks with the simulated one. */
function estimateFigures(
  prefix: string,
  years: readonly Year[],
  shownWh: readonly (readonly Range[])[],
): readonly Figure[] {
  const periods = years
    .flatMap((year, home) => year.periods.map((actual, i) => ({ actual, shown: shownWh[home]![i]! })))
    .filter(({ actual }) => actual.trainedWh > 0);
  const totals = periods.map(({ actual }) => actual);
  const percentAt = (key: keyof Range): number =>
    (100 * periods.reduce((sum, { shown }) => sum + shown[key], 0)) / sumOf(totals, 'trainedWh');
  const above = periods.filter(({ actual, shown }) => actual.extraImportWh > shown.high).length;
  const below = periods.filter(({ actual, shown }) => actual.extraImportWh < shown.low).length;
  return [
    figure(
      `${prefix}.shown`,
      percentAt('mid'),
      `range ${percentAt('low').toFixed(0)} to ${percentAt('high').toFixed(0)} %; simulated ${gridPercent(totals).toFixed(1)} %`,
    ),
    figure(
      `${prefix}.within-range`,
      100 * (1 - (above + below) / periods.length),
      `of ${periods.length} four-week periods; ${above} above the range, ${below} below`,
    ),
  ];
}
