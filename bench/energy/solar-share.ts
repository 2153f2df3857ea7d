/**
 * The grid share of mode `sun` over a year of real homes, with and without a battery and a meter.
 *
 * The grid share is the import that training adds to the home's, divided by the training energy. It includes solar
 * energy that training takes from the battery's charge, which the household then imports after sunset.
 *
 * Data: the CityLearn Challenge 2022 (github.com/intelligent-environments-lab/CityLearn, MIT), hourly load and solar
 * power of homes in Fontana, California.
 */
import { balanceInto, emptyFlows, emptyStep, type FlowsBuffer, importWh } from '../../src/energy/home/index.ts';
import { decide, newMemory, type SiteNow } from '../../src/energy/policy/index.ts';
import { HOUR_MS } from '../../src/energy/series.ts';
import { homeOf, reservePercentOf } from '../../src/energy/site/home.ts';
import { minTrainPowerW, parseSite } from '../../src/energy/site/site-file.ts';
import type { Site } from '../../src/energy/site/site-schema.ts';
import { assumedWeather, modelledPvW, plantOf } from '../../src/energy/site/solar.ts';
import { MeterSet } from '../../src/meters/index.ts';
import { MeasuredSite } from '../../src/provider/inputs/measured-site.ts';
import { assumedCloudFactor } from '../../src/provider/setup/simulate-site.ts';
import { DEFAULT_RESERVE_PERCENT, siteText } from '../../src/provider/setup/site-text.ts';
import { type CityHome, readCity, SETTINGS, type Setting } from '../../test/energy/home/citylearn.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';

/** The first row is the last hour of July in Pacific Standard Time. */
const START_MS = Date.UTC(2016, 7, 1, 7);
const STEPS_PER_HOUR = 12;
const STEP_MS = HOUR_MS / STEPS_PER_HOUR;
const STEPS = 8_760 * STEPS_PER_HOUR;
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
    const homes = readCity(data).homes.slice(0, short ? 2 : undefined);
    return SETTINGS.slice(0, short ? 1 : undefined).flatMap((setting) => figuresOf(homes, setting));
  },
};

/** The site file that the setup writes: a south roof, a 400 W household and 70 % of a clear sky. */
function siteOf(roofW: number, batteryWh: number): Site {
  const text = siteText({
    name: 'home',
    latitudeDeg: 34.09,
    longitudeDeg: -117.44,
    timeZone: 'America/Los_Angeles',
    roofW,
    tiltDeg: 30,
    facingDeg: [180],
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

function policyOf({ policy, location: { timeZone } }: Site): Controller {
  let memory = newMemory(START_MS);
  return (step, readings) => {
    const decision = decide(readings(), {}, { policy, timeZone }, memory, START_MS + step * STEP_MS);
    ({ memory } = decision);
    return decision.powerW;
  };
}

/** A provider without a meter. Its whole year is decided from the site file, before any measured series is read. */
function unmetered(site: Site): Controller {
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
  const policy = policyOf(site);
  const powersW = new Float64Array(STEPS);
  for (let step = 0; step < STEPS; step++) {
    const drawsW = Math.max(site.machine.idleW, powersW[step - 1] ?? 0);
    powersW[step] = policy(step, () => view.now(START_MS + step * STEP_MS, drawsW));
  }
  return (step) => powersW[step]!;
}

interface Totals {
  trainedWh: number;
  extraImportWh: number;
  /** Import at the moment of training, as the energy log attributes it. */
  directWh: number;
  /** Export of the home without training, up to the machine's power, while it reaches the machine's minimum. */
  usableWh: number;
  usedWh: number;
}

/** Adds a year of one home, beside the same home without training, to the totals of each season. */
function addYear(seasons: readonly Totals[], site: Site, real: CityHome, panels: number, control: Controller): void {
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
  for (let hour = 0; hour < STEPS / STEPS_PER_HOUR; hour++) {
    const month = new Date(START_MS + (hour - 8) * HOUR_MS).getUTCMonth();
    const totals = seasons[Math.floor(((month + 1) % 12) / 3)]!;
    step.pvW = real.pvW[hour]! * panels;
    step.loadW = real.loadW[hour]!;
    for (let i = 0; i < STEPS_PER_HOUR; i++) {
      powerW = control(hour * STEPS_PER_HOUR + i, readings);
      advance(actual, powerW);
      advance(idle, 0);
      totals.trainedWh += powerW * step.hours;
      totals.extraImportWh += importWh(actual) - importWh(idle);
      totals.directWh += actual.gridToComputeWh;
      if (idle.pvToGridWh < machine.leastW * step.hours) continue;
      totals.usableWh += Math.min(idle.pvToGridWh, TRAIN_W * step.hours);
      totals.usedWh += Math.min(idle.pvToGridWh, powerW * step.hours);
    }
  }
}

function figuresOf(homes: readonly CityHome[], { id, words, panels, home }: Setting): readonly Figure[] {
  const { capacityWh } = home.battery;
  const schedules = new Map<string, Controller>();
  const scheduleOf = (site: Site): Controller => {
    const key = JSON.stringify(site);
    if (!schedules.has(key)) schedules.set(key, unmetered(site));
    return schedules.get(key)!;
  };
  /** @param knownWh the battery in the policy's site file */
  const yearOf = (controllerOf: (site: Site) => Controller, batteryWh: number, knownWh = batteryWh): Totals[] => {
    const seasons = SEASONS.map(() => ({ trainedWh: 0, extraImportWh: 0, directWh: 0, usableWh: 0, usedWh: 0 }));
    for (const real of homes) {
      const roofW = real.peakW * panels;
      addYear(seasons, siteOf(roofW, batteryWh), real, panels, controllerOf(siteOf(roofW, knownWh)));
    }
    return seasons;
  };
  const where = `${homes.length} homes, ${words}, a ${TRAIN_W} W machine`;
  const compared = (meter: string, controllerOf: (site: Site) => Controller): readonly Figure[] => {
    const [without, withBattery] = [yearOf(controllerOf, 0), yearOf(controllerOf, capacityWh)];
    const prefix = `energy.solar-share.${id}.${meter}`;
    return [
      ...yearFigures(`${prefix}.no-battery`, without, where),
      ...yearFigures(`${prefix}.battery`, withBattery, where),
      ...SEASONS.map((season, i): Figure => {
        const [before, after] = [gridPercent([without[i]!]), gridPercent([withBattery[i]!])];
        return {
          id: `${prefix}.battery-rise.${season}`,
          value: after - before,
          unit: 'points',
          target: `at most ${MAX_RISE_POINTS} points`,
          met: after - before <= MAX_RISE_POINTS,
          note: `grid share of ${after.toFixed(1)} % with a battery, and ${before.toFixed(1)} % without`,
        };
      }),
    ];
  };
  const ignored = yearOf(scheduleOf, capacityWh, 0);
  return [
    ...compared('metered', policyOf),
    ...compared('unmetered', scheduleOf),
    ...yearFigures(
      `energy.solar-share.${id}.unmetered.battery-ignored`,
      ignored,
      'baseline: no estimate of the charge',
    ),
  ];
}

const sumOf = (seasons: readonly Totals[], key: keyof Totals): number =>
  seasons.reduce((sum, totals) => sum + totals[key], 0);

const gridPercent = (seasons: readonly Totals[]): number =>
  (100 * sumOf(seasons, 'extraImportWh')) / sumOf(seasons, 'trainedWh');

function yearFigures(prefix: string, seasons: readonly Totals[], where: string): readonly Figure[] {
  const kWh = (key: keyof Totals): string => `${(sumOf(seasons, key) / 1000).toFixed(0)} kWh`;
  const usedPercent = (100 * sumOf(seasons, 'usedWh')) / sumOf(seasons, 'usableWh');
  return [
    {
      id: `${prefix}.grid`,
      value: gridPercent(seasons),
      unit: '%',
      target: null,
      met: null,
      note: `${kWh('extraImportWh')} of ${kWh('trainedWh')}; ${kWh('directWh')} imported while training; ${where}`,
    },
    {
      id: `${prefix}.export-used`,
      value: usedPercent,
      unit: '%',
      target: `at least ${MIN_USED_PERCENT} %`,
      met: usedPercent >= MIN_USED_PERCENT,
      note: `of the ${kWh('usableWh')} of export that the machine could have used`,
    },
  ];
}
