/** Fifteen real homes over a year: for the test and for `npm run bench energy -- --only solar-share`. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { accountInterval } from '../../../bench/energy/account-interval.ts';
import {
  type AverageIntensity,
  type EnergyInterval,
  gridStep,
  openAccount,
  reportOf,
} from '../../../src/energy/accounting/index.ts';
import type { EnergyReport } from '../../../src/energy/accounting/report.ts';
import { batteryOf, type Home } from '../../../src/energy/home/index.ts';
import { HOUR_MS } from '../../../src/energy/series.ts';

/** Hourly means. */
export interface CityHome {
  readonly name: string;
  readonly peakW: number;
  readonly pvW: Float64Array;
  readonly loadW: Float64Array;
}

export interface City {
  readonly homes: readonly CityHome[];
  readonly gPerKWh: Float64Array;
}

/**
 * Peak PV power of each home in kW, from schema.json of CityLearn's citylearn_challenge_2022_phase_all. Homes 14 and 15
 * are excluded: their yields of 493 and 29 kWh per kWp and year indicate broken sensors.
 */
const PEAK_KW: Readonly<Record<string, number>> = {
  b1: 4,
  b2: 4,
  b3: 4,
  b4: 5,
  b5: 4,
  b6: 4,
  b7: 4,
  b8: 4,
  b9: 4,
  b10: 5,
  b11: 5,
  b12: 5,
  b13: 5,
  b16: 5,
  b17: 5,
};

/** @param folder the real traces; contains `citylearn2022/`, with its columns regrouped into three files */
export function readCity(folder: string): City {
  const load = columnsOf(path.join(folder, 'citylearn2022/load_kwh.csv'));
  const sun = columnsOf(path.join(folder, 'citylearn2022/solar_w_per_kwp.csv'));
  const grid = columnsOf(path.join(folder, 'citylearn2022/grid_weather.csv'));
  return {
    homes: Object.entries(PEAK_KW).map(([name, peakKW]) => ({
      name,
      peakW: 1000 * peakKW,
      pvW: sun(name).map((wPerKW) => wPerKW * peakKW),
      loadW: load(name).map((kWh) => kWh * 1000),
    })),
    gPerKWh: grid('carbon_kg_per_kwh').map((kg) => kg * 1000),
  };
}

function columnsOf(file: string): (name: string) => Float64Array {
  const [head, ...rows] = readFileSync(file, 'utf8')
    .trim()
    .split('\n')
    .map((line) => line.split(','));
  return (name) => {
    const column = head!.indexOf(name);
    return Float64Array.from(rows, (row) => Number.parseFloat(row[column] ?? ''));
  };
}

export interface Setting {
  readonly id: 'small' | 'large';
  readonly words: string;
  /** PV size as a multiple of that in CityLearn. */
  readonly panels: number;
  readonly home: Home;
}

const homeOf = (capacityWh: number): Home => ({
  battery: batteryOf(capacityWh, 5000, 5000, 0.9),
  reserveWh: 0.2 * capacityWh,
  exportLimitW: Number.POSITIVE_INFINITY,
  importLimitW: Number.POSITIVE_INFINITY,
});

export const SETTINGS: readonly Setting[] = [
  { id: 'small', words: '4-5 kWp, 6.4 kWh', panels: 1, home: homeOf(6400) },
  { id: 'large', words: '8-10 kWp, 13.5 kWh', panels: 2, home: homeOf(13_500) },
];

export const MACHINE_W = 350;
export const RULES = ['always', 'surplus', 'hysteresis'] as const;
export type Rule = (typeof RULES)[number];

/** Whether the machine trains in an hour, given the solar surplus, the state of charge and whether it was training. */
function trains(rule: Rule, surplusW: number, share: number, before: boolean): boolean {
  switch (rule) {
    case 'always':
      return true;
    case 'surplus':
      return surplusW >= MACHINE_W;
    case 'hysteresis':
      return surplusW >= MACHINE_W || share > 0.6 || (before && share >= 0.3);
  }
}

/** Runs the energy accounting for one home over a year, hour by hour. */
export function* yearOf(
  { name, pvW, loadW }: CityHome,
  { panels, home }: Setting,
  gPerKWh: Float64Array,
  rule: Rule,
): Generator<EnergyInterval> {
  const { capacityWh } = home.battery;
  const origin = { quality: 'modelled', method: 'CityLearn 2022' } as const;
  const gridAt = (i: number): AverageIntensity => ({
    kind: 'average',
    scope: 'direct',
    gPerKWh: gPerKWh[i]!,
    zone: 'CityLearn',
    origin,
  });
  let account = openAccount(home.reserveWh, gridAt(0));
  let on = false;
  for (let i = 0; i < pvW.length; i++) {
    const step = { ...gridStep(0), pvW: pvW[i]! * panels, loadW: loadW[i]! };
    on = trains(rule, step.pvW - step.loadW, account.actual.energyWh / capacityWh, on);
    const done = accountInterval(home, account, {
      part: 'island',
      name,
      startMs: i * HOUR_MS,
      endMs: (i + 1) * HOUR_MS,
      tokens: 0,
      step: { ...step, computeW: on ? MACHINE_W : 0 },
      energyOrigin: origin,
      splitOrigin: origin,
      average: gridAt(i),
    });
    account = done.account;
    yield done.record;
  }
}

export interface Outcome {
  readonly report: EnergyReport;
  /** The fraction of hours spent training. */
  readonly duty: number;
  /** Additional grid import, as a fraction of the compute energy. */
  readonly extraImport: number;
  readonly counterfactualGPerKWh: number;
  readonly attributionalGPerKWh: number;
}

/** Simulates all homes of a city under one rule. */
export function outcomeOf({ homes, gPerKWh }: City, setting: Setting, rule: Rule): Outcome {
  const report = reportOf(allOf(homes.map((home) => yearOf(home, setting, gPerKWh, rule))));
  const { totalWh, totalG, counterfactual } = report;
  return {
    report,
    duty: totalWh / (MACHINE_W * report.intervals),
    extraImport: counterfactual.extraImportWh / totalWh,
    counterfactualGPerKWh: (counterfactual.averageG / totalWh) * 1000,
    attributionalGPerKWh: (totalG / totalWh) * 1000,
  };
}

function* allOf<Item>(parts: readonly Iterable<Item>[]): Generator<Item> {
  for (const part of parts) yield* part;
}

/** Results of an independent simulation of the same homes, in %, % and g/kWh. */
export const FOUND_BEFORE: Readonly<Record<Setting['id'], Readonly<Record<Rule, readonly [number, number, number]>>>> =
  {
    small: { always: [100, 81, 124], surplus: [21, 19, 33], hysteresis: [34, 45, 75] },
    large: { always: [100, 57, 83], surplus: [33, 7, 12], hysteresis: [61, 31, 46] },
  };
